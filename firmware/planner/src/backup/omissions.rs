//! The data that a stack backup leaves out, although the administrator may expect it there.

use std::collections::BTreeSet;

use bramble_cluster::{
    ClusterState, MountClass, is_within,
    shared_folder::{SHARED_FOLDER_LABEL, SharedPath},
};

use super::capture::Group;
use crate::data::{self, DataMount};

/// Checks that a backup of a stack would serve its purpose. `group` has the volumes that it saves.
///
/// # Errors
/// If the stack holds a shared folder, but its backup would have none of the files.
pub fn check_stack(state: &ClusterState, stack: &str, group: &Group<'_>) -> Result<(), String> {
    if !group.volumes.is_empty() {
        return Ok(());
    }
    for mount in data::of(state, stack) {
        let Some(name) = mount.service.spec.labels.get(SHARED_FOLDER_LABEL) else { continue };
        let reason = if mount.is_share() {
            "it is on a network share: back it up on its server".to_owned()
        } else if mount.is_excluded() {
            format!(
                "its backups are off: turn them on in its menu on the Files page, or with \
                 `bramble folder backup {name}`"
            )
        } else {
            "no node has its directory: see `bramble folder ls`".to_owned()
        };
        return Err(format!("the backup would have none of the files of {name}, because {reason}"));
    }
    Ok(())
}

/// A warning for each mount of a stack whose files are not among the volumes in `group`.
pub fn warnings(state: &ClusterState, stack: &str, group: &Group<'_>) -> BTreeSet<String> {
    let mounts = data::of(state, stack);
    let omitted = mounts.iter().filter(|mount| !is_saved(mount, group)).filter_map(omission);
    omitted.map(|what| format!("this backup leaves out {what}")).collect()
}

/// Whether a saved volume is the mount's own, or contains the path that it reads.
fn is_saved(mount: &DataMount<'_>, group: &Group<'_>) -> bool {
    let is_view = mount.class == MountClass::View && !mount.is_share();
    group.volumes.iter().any(|volume| {
        let tree = volume.path().unwrap_or(&volume.copy.name);
        volume.copy.name == mount.name || (is_view && is_within(&mount.name, tree))
    })
}

/// Names a mount and the reason. There is none for a mount without lasting files, such as a tmpfs
/// or a volume that has not been created yet.
fn omission(mount: &DataMount<'_>) -> Option<String> {
    if mount.is_borrowed() {
        let path = mount.mount.bound_path()?;
        let omitted = match SharedPath::parse(&path)?.name {
            Some(name) => format!("the shared folder {name}"),
            None => "the shared folders".to_owned(),
        };
        return Some(format!("{omitted}, whose backups are separate"));
    }
    let reason = match mount.class {
        MountClass::System | MountClass::Temporary => return None,
        _ if mount.is_share() => "is on a network share",
        MountClass::View | MountClass::Input => "the stack only reads",
        _ if mount.is_cache() => "is a cache",
        _ if mount.is_excluded() => "is excluded",
        _ if mount.volume()?.copy.is_shared => "is not on a node's disk",
        _ => return None,
    };
    Some(format!("{}, which {reason}", mount.name))
}
