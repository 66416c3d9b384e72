//! What a node does for a working copy: verification, and growth before it is full.

use std::time::Duration;

use bramble_cluster::{MAX_REPLICATED_SIZE, Mismatch, ReplicationStep};

use super::{Device, Link, Situation, Step};

/// The time that the other node gets to drop its cache before a verification starts.
const VERIFY_DELAY: Duration = Duration::from_secs(3);
/// A volume grows once this share of its blocks or inodes is used.
const GROWTH_PERCENT: u8 = 80;
/// One ext4 block group, so that each growth also adds inodes.
const MIN_GROWTH: u64 = 128 << 20;

impl Situation<'_> {
    /// Both nodes request a verification after attaching their image, which follows every boot.
    pub(super) fn prepare_verification(&self) -> Option<Step> {
        let replication = self.replication;
        let is_ready = replication.is_serving()
            && replication.is_redundant()
            && self.observed.device?.link == Link::InSync;
        match replication.integrity.as_ref().filter(|_| is_ready)?.requested {
            None => self.memory.is_unverified.then_some(Step::Propose(ReplicationStep::Verify)),
            Some(request) => (self.memory.uncached != Some(request)).then_some(Step::DropCache),
        }
    }

    /// The primary's part.
    pub(super) fn verify(&self, device: Device) -> Option<Step> {
        let Self { replication, memory, .. } = *self;
        let request = replication.pending_verification().filter(|_| replication.is_redundant())?;
        // At once, because the next resync would overwrite the blocks that DRBD has marked.
        if device.differing_bytes > 0 && replication.mismatch().is_none() {
            let found = Mismatch { bytes: device.differing_bytes, files: Vec::new() };
            return Some(Step::Propose(ReplicationStep::Differs(found)));
        }
        let is_growing = replication.usable_size < replication.size;
        if device.is_verifying || is_growing || memory.uncached != Some(request) {
            return None;
        }
        match memory.verifying == Some(request) {
            true => Some(Step::Report),
            false => {
                (self.observed.now >= memory.uncached_at + VERIFY_DELAY).then_some(Step::Verify)
            }
        }
    }

    pub(super) fn request_growth(&self) -> Option<Step> {
        let Self { replication, observed, .. } = *self;
        let size = replication.size;
        let is_due = observed.used_percent >= GROWTH_PERCENT
            && observed.now >= self.memory.grow_at
            && replication.integrity.is_some()
            && replication.is_serving()
            && replication.usable_size == size;
        let larger = MAX_REPLICATED_SIZE.min(size + MIN_GROWTH.max(size / 2));
        (is_due && larger > size).then_some(Step::Propose(ReplicationStep::Grow(larger)))
    }
}
