//! Maintenance of a working copy: verification, and growth before it is full.
//!
//! DRBD starts a verification or a resize by waiting for the device's pending I/O, under the lock
//! that every other command needs. A connected primary that loses its peer at that moment could
//! never be thawed. So the secondary starts verifications, and devices grow while disconnected.

use std::time::Duration;

use bramble_cluster::{MAX_REPLICATED_SIZE, Mismatch, Replication, ReplicationStep};

use super::{Device, Image, Link, Situation, Step};

/// The time that the primary gets to drop its cache before a verification starts.
const VERIFY_DELAY: Duration = Duration::from_secs(3);
/// A volume grows once this share of its blocks or inodes is used.
const GROWTH_PERCENT: u8 = 80;
/// One ext4 block group, so that each growth also adds inodes.
const MIN_GROWTH: u64 = 128 << 20;
/// How long a grown secondary stays disconnected. DRBD would refuse a primary that is still smaller.
const GROWTH_TIMEOUT: Duration = Duration::from_secs(30);

impl Situation<'_> {
    /// Both nodes request a verification after attaching their image, which follows every boot.
    pub(super) fn prepare_verification(&self) -> Option<Step> {
        let replication = self.replication;
        match replication.integrity.as_ref().filter(|_| self.can_verify())?.requested {
            None => self.memory.is_unverified.then_some(Step::Propose(ReplicationStep::Verify)),
            Some(request) => (self.memory.uncached != Some(request)).then_some(Step::DropCache),
        }
    }

    /// The secondary's part of a verification.
    pub(super) fn compare(&self, device: Device) -> Option<Step> {
        let Self { replication, memory, .. } = *self;
        let integrity = replication.integrity.as_ref().filter(|_| self.can_verify())?;
        let request = integrity.requested.filter(|request| memory.uncached == Some(*request))?;
        if integrity.is_compared || device.is_verifying {
            return None;
        }
        if memory.verifying == Some(request) {
            return Some(Step::Propose(ReplicationStep::Compared));
        }
        (self.observed.now >= memory.uncached_at + VERIFY_DELAY).then_some(Step::Verify)
    }

    /// The primary's part of a verification.
    pub(super) fn report(&self, device: Device) -> Option<Step> {
        let replication = self.replication;
        let integrity = replication.integrity.as_ref().filter(|_| replication.is_redundant())?;
        integrity.requested?;
        // At once, because the next resync would overwrite the blocks that DRBD has marked.
        if device.differing_bytes > 0 && integrity.mismatch.is_none() {
            let found = Mismatch { bytes: device.differing_bytes, files: Vec::new() };
            return Some(Step::Propose(ReplicationStep::Differs(found)));
        }
        (integrity.is_compared && !device.is_verifying).then_some(Step::Report)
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

    /// Grows the device once both images have space. Each node does so before it connects again, so
    /// that the new space needs no resync.
    pub(super) fn grow_device(&self, device: Device) -> Option<Step> {
        let size = self.replication.size;
        // A secondary that fails here still grows when it connects.
        let has_tried = self.memory.last_resize.is_some_and(|(tried, _)| tried == size);
        let is_due = device.bytes < size && self.has_room() && (device.is_primary || !has_tried);
        is_due.then_some(match device.link {
            Link::StandAlone => Step::Resize(size),
            _ => Step::Disconnect,
        })
    }

    /// Whether a grown secondary waits for the primary to grow.
    pub(super) fn awaits_growth(&self) -> bool {
        self.memory.last_resize.is_some_and(|(size, at)| {
            self.replication.usable_size < size && self.observed.now < at + GROWTH_TIMEOUT
        })
    }

    /// The primary reserves its space last, because its peer would have to match it.
    pub(super) fn grow_primary(&self, image: Image, device: Device) -> Option<Step> {
        let Replication { size, usable_size, .. } = *self.replication;
        if self.replication.peer_of(self.node).is_some_and(|(_, peer)| peer.size < size) {
            return None;
        }
        let step = match self.memory.resized == size {
            true => Step::Propose(ReplicationStep::Resized(size)),
            false => Step::Resize(size),
        };
        self.register(image)
            .or_else(|| (usable_size < size && device.bytes >= size).then_some(step))
    }

    /// After a mismatch, a copy that disconnects could no longer be kept.
    fn has_room(&self) -> bool {
        let replication = self.replication;
        replication.copies.values().all(|copy| copy.size >= replication.size)
            && (replication.may_resync() || !replication.is_redundant())
    }

    fn can_verify(&self) -> bool {
        self.replication.is_serving()
            && self.replication.is_redundant()
            && self.observed.device.is_some_and(|device| device.link == Link::InSync)
    }
}
