//! Keeps the files that a resync from an unverified copy would replace.
//!
//! After a primary's crash, DRBD also resyncs the blocks around its recent writes. If a power cut has
//! damaged those on the source, both copies end up equal and wrong, and no verification can tell.

use bramble_cluster::ReplicationStep;

use super::{Device, Link, Situation, Step, memory::UNSEEN_CLAIM};

/// The leader refuses `Distrust` while a member runs an earlier release, and tasks wait for it.
const DISTRUST_ATTEMPTS: u32 = 3;

impl Situation<'_> {
    /// The primary's part. It precedes `Mounted`, for which the other copy waits.
    pub(super) fn distrust(&self) -> Option<Step> {
        let is_due = (self.memory.is_unverified || self.is_forced())
            && self.replication.integrity.is_some()
            && !self.replication.is_claim_unverified()
            && self.memory.distrust_failures < DISTRUST_ATTEMPTS;
        is_due.then_some(Step::Propose(ReplicationStep::Distrust))
    }

    /// The other node's kernel may still be connecting under an earlier claim, and would resync
    /// without its daemon. The primary does not connect to a failed copy, and a daemon of any release
    /// clears the failure only from a current record.
    pub(super) fn announce_claim(&self, device: Device) -> Option<Step> {
        let replication = self.replication;
        let (node, peer) = replication.peer_of(self.node)?;
        let is_due = replication.is_claim_unverified()
            && replication.may_resync()
            && peer.has_data
            && device.link == Link::StandAlone
            && self.memory.announced_claim < replication.claimed;
        is_due
            .then(|| Step::Propose(ReplicationStep::Fail { node, reason: UNSEEN_CLAIM.to_owned() }))
    }

    /// The stale copy's part. Only the first resync under a claim replaces more than was written.
    pub(super) fn preserve(&self, device: Device) -> Option<Step> {
        let replication = self.replication;
        let is_at_risk = replication.is_claim_unverified()
            && replication.may_resync()
            && self.volume.node != self.node
            && self.copy.has_data
            && !device.is_inconsistent
            && !self.memory.has_released
            && self.memory.followed_claim != Some(replication.claimed);
        match device.link {
            Link::Connecting if is_at_risk => Some(Step::Disconnect),
            // Until `Mounted`, this copy may get the volume back.
            Link::StandAlone if is_at_risk && replication.is_mounted => Some(Step::Preserve),
            _ => None,
        }
    }
}
