//! Finds the backups that stay unencrypted while encryption is on, because they are archives.

use std::collections::{BTreeMap, BTreeSet};

use bramble_cluster::{BackupFormat, BackupRule, BackupTarget, ClusterState, Labels, Volume};

use super::{
    capture::Group,
    policy::format_for,
    rules::{effective_labels, service_rules},
};

/// The applications with a schedule that writes archives, and such volumes outside any application.
pub fn archived_applications(state: &ClusterState) -> BTreeSet<String> {
    let volumes = state.volumes().all().values().map(|volume| &**volume);
    let volumes = volumes.filter(|volume| !volume.is_superseded);
    let mut names = BTreeSet::new();
    for volume in archived(state, volumes, |labels| Some(BackupRule::of(labels).ok()??.target)) {
        let users = state.services_using(volume);
        names.extend(users.iter().map(|user| user.spec.application().to_owned()));
        names.extend(users.is_empty().then(|| volume.copy.name.clone()));
    }
    names
}

/// The volumes that a backup of a group to `target` saves as archives.
pub fn archived_volumes(
    state: &ClusterState,
    group: &Group<'_>,
    target: &BackupTarget,
) -> Vec<String> {
    let volumes = archived(state, group.volumes.iter().copied(), |_| Some(target.clone()));
    volumes.into_iter().map(|volume| volume.copy.name.clone()).collect()
}

fn archived<'a>(
    state: &ClusterState,
    volumes: impl Iterator<Item = &'a Volume>,
    target_of: impl Fn(&Labels) -> Option<BackupTarget>,
) -> Vec<&'a Volume> {
    let mut rules = BTreeMap::new();
    let archived = volumes.filter(|volume| {
        let rules = rules.entry(volume.node).or_insert_with(|| service_rules(state, volume.node));
        let labels = effective_labels(rules, &volume.copy.name, &volume.copy.labels);
        target_of(&labels)
            .is_some_and(|target| format_for(&labels, &target) == BackupFormat::Archive)
    });
    archived.collect()
}
