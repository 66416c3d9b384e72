//! The effect of node failures on replicated volumes.

use std::collections::{BTreeMap, BTreeSet};

use bramble_cluster::{ClusterState, NodeId, Volume, VolumeId};

/// The outcome for a replicated volume that has a copy on a lost node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VolumeOutcome {
    /// Whether services can still write to it.
    pub is_available: bool,
    /// One line that continues the volume's name.
    pub text: String,
}

/// The outcomes by volume. `after` is the state after the loss, or `None` without a quorum.
pub(super) fn outcomes(
    before: &ClusterState,
    after: Option<&ClusterState>,
    lost: &BTreeSet<NodeId>,
) -> BTreeMap<VolumeId, VolumeOutcome> {
    let affected = before.volumes().replicated().filter(|(volume, it)| {
        it.is_imported() && !volume.is_superseded && volume.nodes().any(|node| lost.contains(&node))
    });
    affected
        .filter_map(|(volume, _)| Some((volume.copy.id, outcome(volume, after, lost)?)))
        .collect()
}

fn outcome(
    volume: &Volume,
    after: Option<&ClusterState>,
    lost: &BTreeSet<NodeId>,
) -> Option<VolumeOutcome> {
    let stays = format!("stays on {}, without redundancy", volume.hostname);
    let (is_available, text) = match after {
        None if lost.contains(&volume.node) => {
            (false, "cannot fail over without a quorum".to_owned())
        }
        None => match volume.replication.as_ref()?.is_redundant() {
            true => (false, "blocks writes: continuing with one copy needs a quorum".to_owned()),
            false => (true, stays),
        },
        Some(state) => {
            let later = state.volumes().get(volume.copy.id)?;
            match (state.volume_outage(later), later.replication.as_ref()?.peer_of(later.node)) {
                (None, _) if later.node == volume.node => (true, stays),
                (None, _) => (true, format!("fails over to {}", later.hostname)),
                (Some(_), Some((_, copy))) if !copy.is_in_sync => (
                    false,
                    format!("cannot fail over: the copy on {} is not in sync", copy.hostname),
                ),
                (Some(_), Some((_, copy))) if state.failover_node(later).is_some() => (
                    false,
                    format!("cannot fail over: its services cannot run on {}", copy.hostname),
                ),
                (Some(_), _) => (false, "cannot fail over: no usable copy is left".to_owned()),
            }
        }
    };
    Some(VolumeOutcome { is_available, text })
}
