//! When the administrator may change a volume's files.
//!
//! The volume's node checks this while it holds the volume's lock. Moves, conversions, restores and
//! checkpoints are recorded before they take that lock, so each either refuses a change or sees it.

use bramble_cluster::{ClusterState, NodeId, Volume, VolumeId};

/// Why a change to a node's copy could be lost, if it could.
pub fn obstacle(state: &ClusterState, node: NodeId, id: VolumeId, name: &str) -> Option<String> {
    match state.check_volume_unlocked(name) {
        Ok(()) => copy_obstacle(state.volumes().get(id)?, node),
        Err(locked) => Some(locked.to_string()),
    }
}

/// The part of [`obstacle`] that a volume's record shows.
pub fn copy_obstacle(volume: &Volume, node: NodeId) -> Option<String> {
    let reason = if volume.node != node {
        format!("is now on {}: open it there", volume.hostname)
    } else if volume.migration.is_some() {
        "is being moved: try again when that has finished".to_owned()
    } else if volume.replication.as_ref().is_some_and(|it| !it.is_serving()) {
        "is being converted or is changing its primary: try again when it is ready".to_owned()
    } else {
        return None;
    };
    Some(format!("volume {} {reason}", volume.copy.name))
}

#[cfg(test)]
mod tests {
    use bramble_cluster::{Migration, MigrationPhase, Version};

    use super::*;

    #[test]
    fn no_copy_is_writable_during_a_move_and_only_the_current_one_otherwise() {
        let (from, to) = (NodeId::from_random(1), NodeId::from_random(2));
        let writable = |it: &Volume| [from, to].map(|node| copy_obstacle(it, node).is_none());
        let mut volume = Volume { node: from, ..Volume::default() };
        assert_eq!(writable(&volume), [true, false]);
        for phase in [MigrationPhase::Stopping, MigrationPhase::Copying, MigrationPhase::Copied] {
            volume.migration = Some(Migration { started: Version(1), to, phase });
            assert_eq!(writable(&volume), [false, false]);
        }
    }
}
