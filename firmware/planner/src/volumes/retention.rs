//! The volumes that a prune must keep.

use std::collections::BTreeSet;

use bramble_cluster::{BackupRule, BackupTarget, ClusterState, Labels, MountKind};

/// The names, possibly with templates, that services mount or would mount after a rollback, that
/// receive backups, or that are replicated or being moved.
pub fn needed_names(state: &ClusterState) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for service in state.services().values() {
        for spec in [&service.spec].into_iter().chain(service.previous_spec.as_deref()) {
            names.extend(backup_target(&spec.labels));
            for mount in &spec.task.container.mounts {
                if let MountKind::Volume { name, labels, .. } = &mount.kind {
                    names.extend([name.clone()].into_iter().chain(backup_target(labels)));
                }
            }
        }
    }
    for volume in state.volumes().all().values() {
        names.extend(backup_target(&volume.copy.labels));
        if volume.migration.is_some() || volume.replication.is_some() {
            names.insert(volume.copy.name.clone());
        }
    }
    names
}

/// Whether a name is among the [`needed_names`]. A template matches any text.
pub fn is_needed(needed: &BTreeSet<String>, name: &str) -> bool {
    needed.iter().any(|pattern| {
        let Some((start, rest)) = pattern.split_once("{{") else { return pattern == name };
        let end = rest.rsplit_once("}}").map_or("", |(_, end)| end);
        name.strip_prefix(start).is_some_and(|rest| rest.ends_with(end))
    })
}

fn backup_target(labels: &Labels) -> Option<String> {
    match BackupRule::of(labels).ok()??.target {
        BackupTarget::Volume { name, .. } => Some(name),
        BackupTarget::Folder(_) => None,
    }
}
