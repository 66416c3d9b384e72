//! Finds the backups that stay unencrypted while encryption is on, because they are archives.

use std::collections::{BTreeMap, BTreeSet};

use bramble_cluster::{BACKUP_LABEL, BackupFormat, ClusterState, Labels, Volume};

use super::{
    capture::Group,
    rules::{effective_labels, service_rules},
};

/// The applications with a schedule that writes archives, and such volumes outside any application.
pub fn archived_applications(state: &ClusterState) -> BTreeSet<String> {
    let volumes = state.volumes().all().values().map(|volume| &**volume);
    let volumes = volumes.filter(|volume| !volume.is_superseded);
    let mut names = BTreeSet::new();
    for volume in archived(state, volumes, |labels| labels.contains_key(BACKUP_LABEL)) {
        let users = state.services_using(volume);
        names.extend(users.iter().map(|user| user.spec.application().to_owned()));
        names.extend(users.is_empty().then(|| volume.copy.name.clone()));
    }
    names
}

/// The volumes that a backup of a group saves as archives, with or without a schedule.
pub fn archived_volumes(state: &ClusterState, group: &Group<'_>) -> Vec<String> {
    let volumes = archived(state, group.volumes.iter().copied(), |_| true);
    volumes.into_iter().map(|volume| volume.copy.name.clone()).collect()
}

fn archived<'a>(
    state: &ClusterState,
    volumes: impl Iterator<Item = &'a Volume>,
    is_saved: impl Fn(&Labels) -> bool,
) -> Vec<&'a Volume> {
    let mut rules = BTreeMap::new();
    let archived = volumes.filter(|volume| {
        let rules = rules.entry(volume.node).or_insert_with(|| service_rules(state, volume.node));
        let labels = effective_labels(rules, &volume.copy.name, &volume.copy.labels);
        is_saved(&labels)
            && !matches!(BackupFormat::of(&labels), Ok(Some(BackupFormat::Repository)))
    });
    archived.collect()
}
