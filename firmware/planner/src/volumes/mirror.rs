//! Plans a node's next step for its copy of a replicated volume.
//!
//! The caller reads the volume's record, *then* observes the device, runs the step and passes the
//! outcome to [`Memory::record`]. The record may be stale. The two steps that let a copy be written
//! alone, `Mount` and `Resume`, therefore each consume a proposal that this daemon saw commit.

mod memory;
mod preservation;
mod refusal;
mod turns;
mod upkeep;

use std::time::Duration;

use bramble_cluster::{
    CopyId, Handover, NodeId, Replica, Replication, ReplicationPhase, ReplicationSecret,
    ReplicationStep, Volume,
};

pub use self::{
    memory::Memory,
    turns::{Demand, Turns},
};
use crate::timing::{DISK_STALL_TIMEOUT, PRIMARY_GRACE};

/// The state of one volume on this node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Observed {
    /// A monotonic time.
    pub now: Duration,
    /// The image, once it is complete.
    pub image: Option<Image>,
    /// The DRBD device, if it is attached.
    pub device: Option<Device>,
    /// Whether a [slow](Step::is_slow) step is still running.
    pub is_busy: bool,
    /// Random bytes, used if this node imports the volume.
    pub secret: ReplicationSecret,
    /// How long the node's disk has had pending requests and completed none.
    pub stall: Duration,
    /// The share of the mounted volume's blocks or inodes that is used, whichever is larger.
    pub used_percent: u8,
}

/// The file that holds a copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Image {
    /// Its random id.
    pub id: CopyId,
    /// The volume size that it has space for.
    pub size: u64,
}

/// An attached DRBD device.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Device {
    /// Whether it has DRBD's primary role.
    pub is_primary: bool,
    /// Whether its file system is mounted.
    pub is_mounted: bool,
    /// Whether I/O waits because the peer was lost.
    pub is_frozen: bool,
    /// Whether DRBD would promote it. A stale copy can be up to date in this sense.
    pub is_up_to_date: bool,
    /// Whether it is blank or partly resynced, and so holds no valid file system.
    pub is_inconsistent: bool,
    /// Whether its disk has returned an error.
    pub has_failed: bool,
    /// The connection to the other copy.
    pub link: Link,
    /// Whether the copies are being compared.
    pub is_verifying: bool,
    /// How much differs although the link is in sync.
    pub differing_bytes: u64,
    /// Its size.
    pub bytes: u64,
}

/// The state of a DRBD connection.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Link {
    /// It neither connects nor accepts a connection.
    #[default]
    StandAlone,
    /// It waits for the peer.
    Connecting,
    /// It is connected, and one copy is behind.
    Resyncing,
    /// It is connected, and both copies are up to date.
    InSync,
}

/// An operation on this node's copy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Propose this in the epoch of the record that it was decided from.
    Propose(ReplicationStep),
    /// Create an image with the files of the plain directory, and leave it detached.
    Import,
    /// Measure the files to import, and propose `Fit`.
    Measure,
    /// Create a blank image.
    Create,
    /// Attach the image as a stand-alone secondary.
    Attach,
    /// Connect to another copy.
    Connect {
        /// That copy.
        peer: CopyId,
        /// Whether this copy loses if both have changed.
        discard: bool,
    },
    /// Cut the connection. A primary with an up-to-date peer freezes.
    Disconnect,
    /// Let a frozen primary continue alone.
    Resume,
    /// Promote and mount.
    Mount {
        /// Whether to override DRBD's objection.
        force: bool,
    },
    /// Unmount cleanly and detach.
    Release,
    /// Kill the volume's users, fail their pending I/O and detach.
    Down,
    /// Detach and forget DRBD's history, which causes a full resync.
    Reset,
    /// Reserve space for this size in the image.
    Enlarge(u64),
    /// Grow the disconnected device, and a primary's file system, to this size.
    Resize(u64),
    /// Copy the files into a plain directory.
    Export,
    /// Evict the image from the page cache.
    DropCache,
    /// Start to compare the copies.
    Verify,
    /// Find the files that differ, and propose `Verified`.
    Report,
    /// Copy the files of this stale, disconnected copy to the trash. It may be detached afterwards.
    Preserve,
}

impl Step {
    /// Whether it can block on a frozen volume, and so must run beside the steps that thaw it.
    pub const fn is_slow(&self) -> bool {
        matches!(self, Self::Release | Self::Export | Self::Report | Self::Preserve)
    }
}

/// The next step for a node's copy; `None` if there is nothing to do until something changes.
pub fn next_step(
    node: NodeId,
    volume: &Volume,
    observed: &Observed,
    memory: &mut Memory,
) -> Option<Step> {
    let down = observed.device.map(|_| Step::Down);
    let Some(replication) = &volume.replication else { return down };
    let Some(copy) = replication.copies.get(&node) else { return down };
    memory.observe(observed);
    memory.observe_record(node, volume.node, replication);
    let is_healthy = |it: Device| it.is_primary && !it.has_failed;
    if memory.may_resume && observed.device.is_some_and(is_healthy) {
        return Some(Step::Resume);
    }
    let is_stuck = observed.device.is_some_and(|it| it.is_frozen || it.has_failed)
        || observed.stall >= DISK_STALL_TIMEOUT;
    if replication.epoch < memory.epoch || (observed.is_busy && !is_stuck) {
        return None;
    }
    let situation = Situation { node, volume, replication, copy, observed, memory };
    if replication.is_imported() { situation.replicate() } else { situation.import() }
}

struct Situation<'a> {
    node: NodeId,
    volume: &'a Volume,
    replication: &'a Replication,
    copy: &'a Replica,
    observed: &'a Observed,
    memory: &'a Memory,
}

impl Situation<'_> {
    fn import(&self) -> Option<Step> {
        if self.replication.phase != ReplicationPhase::Importing || self.volume.node != self.node {
            return None;
        }
        let secret = self.observed.secret;
        self.abort().or(Some(match self.observed.image {
            _ if self.replication.needs_size => Step::Measure,
            Some(image) => Step::Propose(ReplicationStep::Imported { copy: image.id, secret }),
            None => Step::Import,
        }))
    }

    fn replicate(&self) -> Option<Step> {
        let Observed { now, image, device, .. } = *self.observed;
        let down = device.map(|_| Step::Down);
        if device.is_some_and(|it| it.has_failed) {
            return self.fail("disk error").or(down);
        }
        if let Some(report) = self.memory.error.as_ref().and_then(|reason| self.fail(reason)) {
            return Some(report);
        }
        if now < self.memory.retry_at && !self.is_forced() {
            return down;
        }
        let is_needed = self.copy.is_in_sync || self.is_forced();
        if is_needed && image.is_none_or(|it| Some(it.id) != self.copy.id) {
            return self.fail("its image is missing").or(down);
        }
        let Some(image) = image else { return down.or(Some(Step::Create)) };
        let is_released = self.is_releasing() && !device.is_some_and(|it| it.is_primary);
        match device {
            _ if is_released => Some(Step::Propose(ReplicationStep::Released(image.id))),
            None => Some(Step::Attach),
            Some(device) if device.is_primary => self.serve(image, device),
            Some(device) if self.volume.may_claim(self.node) => self.claim(image, device),
            Some(device) => self.follow(image, device),
        }
    }

    fn claim(&self, image: Image, device: Device) -> Option<Step> {
        let force = self.is_forced();
        // The old primary needs this copy for every write, so disconnecting fences it.
        if device.link != Link::StandAlone {
            return Some(Step::Disconnect);
        }
        if device.is_inconsistent || !(device.is_up_to_date || force) {
            return self.fail("its data is incomplete or outdated");
        }
        let is_primary = self.volume.node == self.node;
        if is_primary && self.memory.claim == Some(self.replication.claimed) {
            return Some(Step::Mount { force });
        }
        // After a power cut of both nodes, the previous primary is preferred.
        let is_failover = !is_primary
            && !force
            && self.replication.handover.is_none()
            && self.replication.is_in_sync(self.volume.node);
        let is_early = |since| self.observed.now < since + PRIMARY_GRACE;
        let waits = is_failover && self.memory.unconnected_since.is_some_and(is_early);
        (!waits).then_some(Step::Propose(ReplicationStep::Claim(image.id)))
    }

    fn serve(&self, image: Image, device: Device) -> Option<Step> {
        let Self { node, replication, copy, .. } = *self;
        let is_fenced = self.volume.node != node
            || !copy.is_in_sync
            || copy.failure.is_some()
            || replication.needs_consent
            || replication.nominee == Some(node);
        if is_fenced {
            return Some(Step::Down);
        }
        if device.is_frozen || (replication.is_redundant() && device.link != Link::InSync) {
            return Some(match device.link {
                Link::StandAlone => Step::Propose(ReplicationStep::Drop(image.id)),
                _ => Step::Disconnect,
            });
        }
        // The last current copy keeps waiting, because its disk may only be busy.
        if self.observed.stall >= DISK_STALL_TIMEOUT {
            return self.fail("its disk does not respond").filter(|_| replication.is_redundant());
        }
        if replication.handover == Some(Handover::Releasing) {
            return Some(Step::Release);
        }
        if !device.is_mounted {
            return Some(Step::Down);
        }
        if !replication.is_mounted && replication.nominee.is_none() {
            let mounted = Step::Propose(ReplicationStep::Mounted(image.id));
            return Some(self.distrust().unwrap_or(mounted));
        }
        self.abort()
            .or_else(|| self.export(image))
            .or_else(|| self.report(device))
            .or_else(|| self.grow_device(device))
            .or_else(|| self.restore_redundancy(image, device))
            .or_else(|| self.grow_primary(image, device))
            .or_else(|| self.request_growth())
            .or_else(|| self.prepare_verification())
    }

    fn restore_redundancy(&self, image: Image, device: Device) -> Option<Step> {
        if self.replication.is_redundant() {
            return None;
        }
        let add = Step::Propose(ReplicationStep::Add(image.id));
        self.announce_claim(device)
            .or_else(|| self.report_refusals(device))
            .or_else(|| self.connect(device, false))
            .or_else(|| (device.link == Link::InSync).then_some(add))
    }

    fn follow(&self, image: Image, device: Device) -> Option<Step> {
        if self.replication.needs_consent {
            return (device.link != Link::StandAlone).then_some(Step::Disconnect);
        }
        // `Register` clears the failure, which lets the primary connect.
        if self.copy.failure.is_some() && !self.copy.is_in_sync && device.link != Link::StandAlone {
            return Some(Step::Disconnect);
        }
        let step = self.abort().or_else(|| self.register(image));
        if let Some(step) = step.or_else(|| self.grow_device(device)) {
            return Some(step);
        }
        // An in-sync copy never connects: the primary must drop it first.
        if self.copy.is_in_sync {
            // DRBD would accept a rebooted primary before this node has seen its claim.
            if device.link == Link::Connecting && self.replication.integrity.is_some() {
                return Some(Step::Disconnect);
            }
            return self.prepare_verification().or_else(|| self.compare(device));
        }
        if let Some(step) = self.preserve(device) {
            return Some(step);
        }
        // Between two secondaries, DRBD would resync from a crashed primary even if it is stale.
        if self.volume.node == self.node || !self.replication.is_mounted || self.awaits_growth() {
            return None;
        }
        self.reset(device).or_else(|| self.connect(device, true))
    }

    /// `None` if the connection is known to lead to the recorded peer, or there is neither.
    fn connect(&self, device: Device, discard: bool) -> Option<Step> {
        let peer = self.replication.peer_of(self.node).map(|(_, peer)| peer);
        let peer = peer
            .filter(|it| it.failure.is_none() && self.replication.may_resync())
            .and_then(|it| it.id);
        if device.link == Link::StandAlone {
            return peer.map(|peer| Step::Connect { peer, discard });
        }
        (peer.is_none() || peer != self.memory.peer).then_some(Step::Disconnect)
    }

    fn register(&self, Image { id, size }: Image) -> Option<Step> {
        let Self { node, copy, replication, .. } = *self;
        // After an aborted growth, the primary may be larger than the volume.
        let primary = replication.copies.get(&self.volume.node).map_or(0, |it| it.size);
        let needed = replication.size.max(primary);
        if size < needed {
            return Some(Step::Enlarge(needed));
        }
        let has_recovered = copy.failure.is_some() && !copy.is_in_sync;
        let is_changed = copy.id != Some(id) || copy.size != size || has_recovered;
        is_changed.then_some(Step::Propose(ReplicationStep::Register { node, copy: id, size }))
    }

    fn export(&self, image: Image) -> Option<Step> {
        let step = match self.memory.exported == Some(self.replication.epoch) {
            true => Step::Propose(ReplicationStep::Exported(image.id)),
            false => Step::Export,
        };
        (self.replication.phase == ReplicationPhase::Exporting).then_some(step)
    }

    fn abort(&self) -> Option<Step> {
        let (_, reason) = self.memory.abort.as_ref().filter(|it| it.0 == self.replication.epoch)?;
        Some(Step::Propose(ReplicationStep::Abort(reason.clone())))
    }

    /// `None` if a failure is recorded already, unless a forced promotion has to be ended.
    fn fail(&self, reason: &str) -> Option<Step> {
        let fail = ReplicationStep::Fail { node: self.node, reason: reason.to_owned() };
        (self.copy.failure.is_none() || self.is_forced()).then_some(Step::Propose(fail))
    }

    fn is_forced(&self) -> bool {
        self.replication.forced == Some(self.node)
    }

    fn is_releasing(&self) -> bool {
        let Replication { handover, is_mounted, .. } = *self.replication;
        self.volume.node == self.node && handover == Some(Handover::Releasing) && is_mounted
    }
}

#[cfg(test)]
mod tests;
