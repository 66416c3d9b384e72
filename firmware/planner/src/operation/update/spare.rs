//! When a checkpoint that no rollback can use stays as a *spare*, for a later update to refresh.

use bramble_cluster::{
    NetworkMap, NodeId, Timestamp, VolumeId,
    operation::{PartAction, RestorePart, Update},
};

/// A large disk keeps its spares while it has this much free.
const HEADROOM_BYTES: u64 = 8 << 30;

/// Whether a part that is due for deletion becomes a spare. `is_superseded` says that its stack has
/// a newer checkpoint. Without one, only a discard clears the time of expiry.
pub fn is_kept(work: &Update, part: &RestorePart, is_superseded: bool) -> bool {
    let was_tried = work.taken_at != Timestamp::default();
    let is_unused = part.is_copied() && part.done == Some(PartAction::Load);
    was_tried && is_unused && (is_superseded || work.kept_until.is_some())
}

/// The free bytes below which a file system gives up its spares. That happens before it counts as
/// nearly full, and before a replicated volume grows.
pub fn headroom(total_bytes: u64, is_replicated: bool) -> u64 {
    let quarter = total_bytes / 4;
    if is_replicated { quarter } else { quarter.min(HEADROOM_BYTES) }
}

/// Whether a plain volume is known to have been removed, moved, replaced or converted.
pub fn is_orphaned(map: &NetworkMap, node: NodeId, id: VolumeId) -> bool {
    let is_here = map.volumes.get(&id).is_some_and(|volume| {
        volume.node == node && !volume.is_superseded && volume.replication.is_none()
    });
    map.survey.is_some() && !is_here
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_expired_or_superseded_checkpoint_is_kept() {
        let time = Timestamp::from_millis(1);
        let sealed = RestorePart { done: Some(PartAction::Load), ..RestorePart::default() };
        let reverted = RestorePart { done: Some(PartAction::Switch), ..RestorePart::default() };
        let released = Update { taken_at: time, ..Update::default() };
        let expired = Update { kept_until: Some(time), ..released.clone() };
        assert!(is_kept(&expired, &sealed, false));
        assert!(is_kept(&released, &sealed, true));
        assert!(!is_kept(&released, &sealed, false), "it was discarded");
        assert!(!is_kept(&expired, &reverted, true), "it holds displaced files");
        assert!(!is_kept(&Update::default(), &sealed, true), "its update was cancelled");
    }
}
