//! What a restore has left to do for a volume. It follows from the catalog alone, so a restore
//! that was interrupted at any point can be repeated.

use std::{path::Path, sync::Arc};

use bramble_cluster::{ClusterContent, ClusterState, NodeId, Volume, VolumeId};

use crate::{backup::selection::Lineage, volumes::best_node_for};

/// The next step for one volume of a backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Placement {
    /// It is available, replaced or discarded.
    Done,
    /// It is replicated, and a member still has a copy that may be newer than the backup.
    HasCopy,
    /// Its data is in this volume, and its services have yet to switch.
    Switch(VolumeId),
    /// It is a path inside a directory that was restored on this node.
    Inside(NodeId),
    /// Its data must be written, on this node if one is suitable.
    Write(Option<NodeId>),
}

/// Decides the next step for a volume. Restore directories before the paths inside them.
/// `overwrite` consents to giving up a surviving copy.
pub fn placement(state: &ClusterState, id: VolumeId, overwrite: bool) -> Placement {
    let Some(lost) = lost_volume(state, id) else { return Placement::Done };
    let mut copies = lost.replication.iter().flat_map(|it| &it.copies);
    if !overwrite && copies.any(|(node, copy)| copy.has_data && state.member(*node).is_some()) {
        return Placement::HasCopy;
    }
    match current_volume(state, lost.copy.id) {
        Some(_) if lost.users.is_empty() => return Placement::Done,
        Some(restored) => return Placement::Switch(restored.copy.id),
        None => {}
    }
    let parents = Path::new(&lost.copy.name).ancestors().skip(1).filter_map(Path::to_str);
    let mut parents = parents.map(|path| VolumeId::derive(lost.node, path, 0));
    match parents.find_map(|parent| successor(state, parent)) {
        Some(parent) => Placement::Inside(parent.node),
        None => Placement::Write(best_node_for(state, lost)),
    }
}

/// Whether a backup's state was imported. A volume's ID alone is no evidence, because a disk that
/// survived brings it into a blank cluster.
pub fn is_imported(state: &ClusterState, content: &ClusterContent) -> bool {
    let was_installed =
        |it: &Volume| state.volumes().get(it.copy.id).is_some_and(|it| state.awaits_restore(it));
    content.services.iter().any(|it| state.service(it.id).is_some())
        || content.documents.iter().any(|it| state.documents().contains_key(&it.id))
        || content
            .networks
            .iter()
            .any(|it| !it.spec.is_ingress && state.networks().contains_key(&it.id))
        || (!state.services().is_empty() && content.volumes.iter().any(was_installed))
}

/// Whether a volume has this ID or was restored in its place.
pub fn descends_from(volume: &Volume, id: VolumeId) -> bool {
    volume.copy.id == id || Lineage::of(&volume.copy.labels).includes(id)
}

/// The unavailable volume that has this ID or was restored in its place.
pub fn lost_volume(state: &ClusterState, id: VolumeId) -> Option<&Volume> {
    let all = state.volumes().all().values().map(Arc::as_ref);
    all.filter(|it| descends_from(it, id) && !it.is_superseded && state.volume_outage(it).is_some())
        .max_by_key(|it| (it.users.len(), it.copy.id != id))
}

/// The available volume that has this ID or was restored in its place.
pub fn current_volume(state: &ClusterState, id: VolumeId) -> Option<&Volume> {
    state.volumes().get(id).filter(|it| is_available(state, it)).or_else(|| successor(state, id))
}

fn successor(state: &ClusterState, id: VolumeId) -> Option<&Volume> {
    let all = state.volumes().all().values().map(Arc::as_ref);
    all.filter(|it| Lineage::of(&it.copy.labels).includes(id) && is_available(state, it))
        .max_by_key(|it| it.users.len())
}

fn is_available(state: &ClusterState, volume: &Volume) -> bool {
    volume.is_usable() && !volume.is_superseded && state.volume_outage(volume).is_none()
}
