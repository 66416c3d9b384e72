//! Keeps a stack's restore away from the data of other applications.

use std::collections::{BTreeMap, BTreeSet};

use bramble_cluster::{ClusterState, STACK_LABEL, Volume, is_within};

use super::{parts::current, request::VolumeToRestore};
use crate::data::{Access, accesses, other_writers};

/// Removes the available volumes that `stack` only reads, or that another application writes or
/// owns, unless they are `named`. Returns a warning for each, by the volume's current name. `state`
/// has the restored definition.
///
/// # Errors
/// If a name is not among the volumes.
pub fn keep_shared_data(
    state: &ClusterState,
    stack: &str,
    named: &[String],
    volumes: &mut Vec<VolumeToRestore>,
) -> Result<BTreeMap<String, String>, String> {
    let saved = BTreeSet::from_iter(volumes.iter().map(|volume| volume.name.as_str()));
    if let Some(name) = named.iter().find(|name| !saved.contains(name.as_str())) {
        return Err(format!(
            "invalid --replace `{name}`: expected one of the backup's volumes ({}); nothing was changed",
            Vec::from_iter(saved).join(", ")
        ));
    }
    let mut warnings = BTreeMap::new();
    volumes.retain(|requested| {
        let name = &requested.name;
        if named.iter().any(|root| is_within(name, root)) {
            return true;
        }
        let Some(volume) = overwritten(state, requested) else { return true };
        let Some(reason) = reason_to_keep(state, stack, volume) else { return true };
        let warning = format!(
            "volume {name} keeps its data, because {reason}; to restore it too, pass --overwrite --replace {name}"
        );
        warnings.insert(volume.copy.name.clone(), warning);
        false
    });
    Ok(warnings)
}

/// How the restore of a volume concerns other applications.
#[derive(Debug)]
pub struct Sharing {
    /// Why [`keep_shared_data`] leaves it alone unless it is named.
    pub reason_to_keep: Option<String>,
    /// The other applications that read or write it.
    pub applications: BTreeSet<String>,
}

/// Describes an available volume that does not belong to `stack` alone. `state` has the restored
/// definition.
pub fn sharing(state: &ClusterState, stack: &str, requested: &VolumeToRestore) -> Option<Sharing> {
    let volume = overwritten(state, requested)?;
    let all = accesses(state, &volume.copy.name, volume.node);
    let others = all.iter().filter(|access| !access.is_from(stack));
    let applications = BTreeSet::from_iter(others.map(|access| access.application().to_owned()));
    let reason_to_keep = reason_to_keep(state, stack, volume);
    let is_shared = reason_to_keep.is_some() || !applications.is_empty();
    is_shared.then_some(Sharing { reason_to_keep, applications })
}

/// The available volume that would get the data. The restore's plan refuses an ambiguous name.
fn overwritten<'a>(state: &'a ClusterState, requested: &VolumeToRestore) -> Option<&'a Volume> {
    let converted = state.volume_for_path(&requested.name);
    let name = converted.map_or(&requested.name, |volume| &volume.copy.name);
    let volume = current(state, name, requested.saved).ok()??;
    state.volume_outage(volume).is_none().then_some(volume)
}

fn reason_to_keep(state: &ClusterState, stack: &str, volume: &Volume) -> Option<String> {
    let name = &volume.copy.name;
    let mut shared_folders = state.shared_folders();
    if shared_folders
        .any(|shared| shared.path == *name && shared.holder.spec.application() == stack)
    {
        return None;
    }
    let writers = other_writers(state, name, volume.node, stack);
    let writers = BTreeSet::from_iter(writers.iter().map(Access::application));
    if !writers.is_empty() {
        return Some(format!("{} can write to it", Vec::from_iter(writers).join(", ")));
    }
    let all = accesses(state, name, volume.node);
    if let Some(owner) = volume.copy.labels.get(STACK_LABEL).filter(|owner| *owner != stack)
        && all.iter().any(|access| access.is_from(owner))
    {
        return Some(format!("it belongs to stack {owner}"));
    }
    // Writing to a subdirectory gives a stack no claim to the rest.
    let own = Vec::from_iter(
        all.iter().filter(|access| access.is_from(stack) && is_within(name, &access.source.name)),
    );
    // A deployment writes a stack's files also to a volume that is mounted read-only.
    let is_written = own
        .iter()
        .any(|access| access.is_writable() || access.source.mount.content_image().is_some());
    // A read-only bind mount is no data source once its last writer has been removed.
    let is_read = !own.is_empty() || volume.copy.is_path();
    (is_read && !is_written).then(|| format!("stack {stack} only reads it"))
}
