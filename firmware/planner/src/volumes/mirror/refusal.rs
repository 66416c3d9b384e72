//! Gives up the history of a stale copy that DRBD refuses to resync.
//!
//! If the copies have no common history, both nodes refuse the connection. If the stale copy seems to
//! be the newer one, only the primary does, so it has to tell the other node.

use bramble_cluster::ReplicationStep;

use super::{Device, Link, Situation, Step, memory::REFUSED_HISTORY};

/// After this many refused connections in a row, the copies have no usable history.
const REFUSALS: u32 = 3;

impl Situation<'_> {
    /// The primary's part. It first gives the other node time to notice the refusals itself.
    pub(super) fn report_refusals(&self, device: Device) -> Option<Step> {
        let (node, peer) = self.replication.peer_of(self.node)?;
        let is_due = device.link == Link::StandAlone
            && self.memory.connects >= 2 * REFUSALS
            && self.replication.may_resync()
            && peer.failure.is_none();
        let reason = REFUSED_HISTORY.to_owned();
        is_due.then_some(Step::Propose(ReplicationStep::Fail { node, reason }))
    }

    /// The stale copy's part. One that is inconsistent already yields to any primary.
    pub(super) fn reset(&self, device: Device) -> Option<Step> {
        let is_refused =
            self.memory.connects >= REFUSALS || (self.memory.is_refused && !device.is_inconsistent);
        let is_due = is_refused && device.link == Link::StandAlone && self.replication.may_resync();
        is_due.then_some(Step::Reset)
    }
}
