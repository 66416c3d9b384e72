//! The remaining restore work for a volume. It follows from the catalog alone, so a restore that
//! was interrupted at any point can be repeated.

use std::sync::Arc;

use bramble_cluster::{ClusterContent, ClusterState, Volume, VolumeId};

use crate::backup::selection::Lineage;

/// What one volume of a backup needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Need {
    /// It is available, or was restored.
    Nothing,
    /// It is lost.
    Restore,
    /// It is replicated, and a member still has a copy that may be newer than the backup.
    Consent,
    /// It was removed or discarded, so it returns only if the administrator names it.
    Request,
}

/// Decides whether a restore of the lost volumes includes the one that was saved with this ID.
pub fn need(state: &ClusterState, id: VolumeId) -> Need {
    let Some(lost) = lost_volume(state, id) else {
        let mut all = state.volumes().all().values();
        let exists = all.any(|volume| descends_from(volume, id) && !volume.is_superseded);
        return if exists { Need::Nothing } else { Need::Request };
    };
    if has_copy(state, lost) {
        Need::Consent
    } else if lost.users.is_empty() && current_volume(state, lost.copy.id).is_some() {
        Need::Nothing
    } else {
        Need::Restore
    }
}

/// Whether a member has a copy of a replicated volume.
pub(crate) fn has_copy(state: &ClusterState, volume: &Volume) -> bool {
    let mut copies = volume.replication.iter().flat_map(|replication| &replication.copies);
    copies.any(|(node, copy)| copy.has_data && state.member(*node).is_some())
}

/// Whether a backup's state was imported. A volume's ID alone is no evidence, because a disk that
/// survived brings it into a blank cluster.
pub fn is_imported(state: &ClusterState, content: &ClusterContent) -> bool {
    let was_installed =
        |it: &Volume| state.volumes().get(it.copy.id).is_some_and(|it| state.awaits_restore(it));
    content.services.iter().any(|it| state.service(it.id).is_some())
        || content
            .secrets_and_configs
            .iter()
            .any(|it| state.secrets_and_configs().contains_key(&it.id))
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
