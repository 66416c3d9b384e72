//! Which volumes an off-site backup contains.

use std::collections::BTreeSet;

use bramble_cluster::{BackupTarget, ClusterState, Slot, Volume};

use crate::{
    backup::{
        capture::{Group, groups, has_data, is_readable},
        rules::targets,
    },
    data::{of_volume, treatment::is_same},
};

/// Selects and groups the volumes to back up, including those that cannot be read now.
pub fn contents<'a>(state: &'a ClusterState, excluded: &BTreeSet<String>) -> Vec<Group<'a>> {
    let targets: Vec<_> =
        targets(state).iter().filter_map(|target| BackupTarget::parse(target)).collect();
    let is_desired = |volume: &&Volume| {
        let name = &volume.copy.name;
        let is_target = |target: &BackupTarget| matches!(target, BackupTarget::Volume { name: to, .. } if to == name);
        let is_included = match of_volume(state, volume).next() {
            None => !volume.copy.is_path() && !targets.iter().any(is_target),
            Some(_) => of_volume(state, volume).any(|data| !data.is_excluded()),
        };
        is_included && has_data(state, volume) && !excluded.iter().any(|entry| is_same(entry, name))
    };
    // An application keeps running without a global service's node, so its backups must continue.
    let is_dispensable = |volume: &&Volume| {
        !is_readable(state, volume)
            && of_volume(state, volume)
                .all(|data| matches!(data.slot, Slot::Node(_)) || data.mount.is_read_only)
    };
    let volumes = state.volumes().all().values().map(|volume| &**volume).filter(is_desired);
    let (dispensable, others): (Vec<_>, Vec<_>) = volumes.partition(is_dispensable);
    groups(state, others).into_iter().chain(groups(state, dispensable)).collect()
}
