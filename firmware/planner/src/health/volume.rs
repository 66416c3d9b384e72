//! The condition of a replicated volume.

use bramble_cluster::{ClusterState, NodeId, NodeState, Replication, ReplicationPhase, Volume};

use crate::why::text::cause_suffix;

/// The current state of a replicated volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Condition {
    /// Two reachable copies are in sync.
    Healthy,
    /// Its files are being copied into an image.
    Converting,
    /// Its files are being copied back into a plain directory.
    Reverting,
    /// Its primary has yet to mount it.
    Mounting,
    /// It is usable, and the second copy is catching up.
    Syncing,
    /// It is usable, and has no working second copy.
    Degraded,
    /// Another node is becoming its primary.
    FailingOver,
    /// No copy can serve it.
    Unavailable,
}

impl Condition {
    /// The condition and a line that continues the volume's name; `None` for a plain volume.
    pub fn of(state: &ClusterState, volume: &Volume) -> Option<(Self, String)> {
        let replication = volume.replication.as_ref()?;
        let primary = &volume.hostname;
        // The last current copy stays nominated while it is down or failed.
        let nominee = replication.nominee.filter(|node| works(state, *node));
        if let Some(copy) = nominee.and_then(|node| replication.copies.get(&node))
            && copy.failure.is_none()
        {
            return Some((Self::FailingOver, format!("is failing over to {}", copy.hostname)));
        }
        if let Some(outage) = state.volume_outage(volume) {
            // The text before the colon names the volume.
            let cause = outage.split_once(": ").map_or(&*outage, |(_, cause)| cause);
            return Some((Self::Unavailable, format!("is unavailable{}", cause_suffix(cause))));
        }
        Some(if !replication.is_imported() {
            (Self::Converting, format!("is being converted to a replicated volume on {primary}"))
        } else if replication.phase != ReplicationPhase::Active {
            (Self::Reverting, format!("is being converted to a plain volume on {primary}"))
        } else if replication.handover.is_some() {
            (Self::FailingOver, format!("is being handed over from {primary}"))
        } else if !replication.is_mounted {
            (Self::Mounting, format!("is being mounted on {primary}"))
        } else {
            Self::of_mounted(state, volume, replication)
        })
    }

    fn of_mounted(
        state: &ClusterState,
        volume: &Volume,
        replication: &Replication,
    ) -> (Self, String) {
        let primary = &volume.hostname;
        match (replication.peer_of(volume.node), state.redundancy_gap(volume)) {
            (Some((_, copy)), None) => {
                (Self::Healthy, format!("is in sync on {primary} (primary) and {}", copy.hostname))
            }
            (Some((node, copy)), _)
                if works(state, node)
                    && !copy.is_in_sync
                    && copy.failure.is_none()
                    && replication.may_resync() =>
            {
                (Self::Syncing, format!("is syncing from {primary} to {}", copy.hostname))
            }
            (_, gap) => (
                Self::Degraded,
                format!("has no redundancy{}", cause_suffix(&gap.unwrap_or_default())),
            ),
        }
    }
}

fn works(state: &ClusterState, node: NodeId) -> bool {
    state
        .member(node)
        .is_some_and(|it| it.status.state != NodeState::Down && it.replication_obstacle().is_none())
}

#[cfg(test)]
mod tests;
