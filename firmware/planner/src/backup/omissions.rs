//! The data that a stack backup leaves out, although the administrator may expect it there.

use std::collections::BTreeSet;

use bramble_cluster::{
    ClusterState, MountClass,
    shared_folder::{SHARED_FOLDER_LABEL, SharedPath},
};

use super::capture::stack_group;
use crate::data::{self, DataMount};

/// Checks that a backup of a stack would serve its purpose.
///
/// # Errors
/// If the stack holds a shared folder, but its backup would have none of the files.
pub fn check_stack(state: &ClusterState, stack: &str) -> Result<(), String> {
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
            continue;
        };
        return Err(format!("the backup would have none of the files of {name}, because {reason}"));
    }
    Ok(())
}

/// A warning for each shared folder and excluded mount that a backup of a stack lacks.
pub fn warnings(state: &ClusterState, stack: &str) -> BTreeSet<String> {
    let saved = stack_group(state, stack).volumes;
    let is_saved = |name: &str| saved.iter().any(|volume| volume.copy.name == name);
    let mounts = data::of(state, stack);
    mounts.iter().filter(|mount| !is_saved(&mount.name)).filter_map(warning).collect()
}

fn warning(mount: &DataMount<'_>) -> Option<String> {
    if mount.class != MountClass::Data || !mount.is_excluded() || mount.is_cache() {
        return None;
    }
    if !mount.is_borrowed() {
        return Some(format!("this backup leaves out {}, which is excluded", mount.name));
    }
    let path = mount.mount.bound_path()?;
    let omitted = match SharedPath::parse(&path)?.name {
        Some(name) => format!("the shared folder {name}"),
        None => "the shared folders".to_owned(),
    };
    Some(format!("this backup leaves out {omitted}, whose backups are separate"))
}
