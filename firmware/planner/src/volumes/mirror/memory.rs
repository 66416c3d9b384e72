//! A daemon's in-memory state for one copy. Losing it is always safe.

use std::time::Duration;

use bramble_cluster::{CopyId, NodeId, Replication, ReplicationStep};

use super::{Link, Observed, Step};

/// An operation is tried this often before it counts as failed: memory may have been short.
const ATTEMPTS: u32 = 3;
/// The pause before a failed copy is tried again. It doubles with each failure.
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// The longest pause is 43 minutes, which gives the leader time to replace the copy.
const RETRY_DOUBLINGS: u32 = 9;
/// The pause before a growth that did not succeed is requested again.
const GROWTH_RETRY_DELAY: Duration = Duration::from_secs(3_600);
/// The failure that a primary records for the other copy, until that node has seen its claim.
pub(super) const UNSEEN_CLAIM: &str = "it has not responded since the primary restarted";
/// The failure that a primary records for the other copy, whose connections DRBD keeps refusing.
pub(super) const REFUSED_HISTORY: &str = "it has to be resynced in full";

/// The outcomes of earlier steps. A new daemon starts with the default.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Memory {
    /// Records before this epoch predate a step of this node.
    pub(super) epoch: u64,
    /// The epoch of a committed claim that no mount has used yet.
    pub(super) claim: Option<u64>,
    /// Whether the last step was a committed `Drop`.
    pub(super) may_resume: bool,
    /// The copy that the device was configured to connect to.
    pub(super) peer: Option<CopyId>,
    /// The connection attempts since one succeeded or was cancelled.
    pub(super) connects: u32,
    /// Whether the primary has reported that it refuses this copy's history.
    pub(super) is_refused: bool,
    /// When the device was attached, unless it has been connected since.
    pub(super) unconnected_since: Option<Duration>,
    /// A failure of the copy that has yet to be reported.
    pub(super) error: Option<String>,
    /// Until when a failed copy stays detached.
    pub(super) retry_at: Duration,
    /// The epoch in which a conversion or growth failed, and why.
    pub(super) abort: Option<(u64, String)>,
    /// The epoch in which the files were exported.
    pub(super) exported: Option<u64>,
    /// The size that the file system was grown to.
    pub(super) resized: u64,
    /// The size and time of the last attempt to grow.
    pub(super) last_resize: Option<(u64, Duration)>,
    /// When the next growth may be requested.
    pub(super) grow_at: Duration,
    /// Whether the image may have been attached since a verification was last prepared.
    pub(super) is_unverified: bool,
    /// The verification request for which the cache was dropped.
    pub(super) uncached: Option<u64>,
    pub(super) uncached_at: Duration,
    /// The request whose verification was started on the current connection.
    pub(super) verifying: Option<u64>,
    /// How often `Distrust` has failed since the last mount.
    pub(super) distrust_failures: u32,
    /// Whether the copy was unmounted cleanly, so that its next resync carries only new writes.
    pub(super) has_released: bool,
    /// The claim under which the copy may be resynced without being preserved first.
    pub(super) followed_claim: Option<u64>,
    /// The latest claim that the other node is certain to see before the copies connect.
    pub(super) announced_claim: u64,
    /// Whether the volume has not been recorded as mounted here since another node was its primary.
    is_successor: bool,
    /// Whether this daemon has observed the copy before.
    has_observed: bool,
    attempts: u32,
    failures: u32,
}

impl Memory {
    /// Records the outcome of a step that was decided from `basis`. A proposal whose outcome is
    /// unknown is an error.
    pub fn record(
        &mut self,
        step: &Step,
        basis: &Replication,
        outcome: Result<(), String>,
        now: Duration,
    ) {
        self.may_resume = false;
        if matches!(step, Step::Mount { .. } | Step::Connect { .. } | Step::Down) {
            self.claim = None;
        }
        if let Step::Resize(size) = step {
            self.last_resize = Some((*size, now));
        }
        self.record_preservation(step, basis, outcome.is_ok());
        match outcome {
            Ok(()) => self.succeeded(step, basis, now),
            Err(reason) => self.failed(step, basis, reason, now),
        }
    }

    /// Has the connection set up again once it is needed, because the peer's address has changed.
    pub const fn forget_peer(&mut self) {
        self.peer = None;
    }

    pub(super) fn observe(&mut self, observed: &Observed) {
        let link = observed.device.unwrap_or_default().link;
        // The previous daemon may have attached the image and stopped before it could record that.
        self.is_unverified |= !self.has_observed && link != Link::InSync;
        self.has_observed = true;
        if matches!(link, Link::Resyncing | Link::InSync) {
            (self.connects, self.unconnected_since) = (0, None);
            self.is_refused = false;
        }
        if link == Link::InSync {
            self.failures = 0;
        } else {
            (self.uncached, self.verifying) = (None, None);
        }
    }

    pub(super) fn observe_record(&mut self, node: NodeId, primary: NodeId, record: &Replication) {
        if let Some(failure) = record.peer_of(primary).and_then(|(_, copy)| copy.failure.as_ref()) {
            // This also covers an announcement whose response was lost.
            self.announced_claim = self.announced_claim.max(record.claimed);
            // The primary may have crashed since the handover.
            self.has_released = false;
            // The primary's report of refusals has committed, whether or not its response arrived.
            if node == primary {
                self.connects = 0;
            } else {
                self.is_refused |= failure.reason == REFUSED_HISTORY;
            }
        }
        // A takeover needs no announcement: the old primary follows only once it has seen the claim.
        if node != primary || record.needs_consent {
            self.is_successor = !record.needs_consent;
        } else if self.is_successor {
            // It also waits for `Mounted`, so the claim may be repeated until then.
            self.announced_claim = record.claimed;
            self.is_successor = !record.is_mounted;
        }
    }

    fn record_preservation(&mut self, step: &Step, basis: &Replication, has_succeeded: bool) {
        match step {
            Step::Propose(ReplicationStep::Distrust) if !has_succeeded => {
                self.distrust_failures += 1;
            }
            Step::Mount { .. } => {
                self.distrust_failures = 0;
                self.has_released = false;
            }
            Step::Release => self.has_released = has_succeeded,
            // The resync waits for another attempt, or for the owner's consent.
            Step::Preserve if !has_succeeded => {}
            Step::Preserve | Step::Connect { .. } => {
                self.followed_claim = Some(basis.claimed);
                self.has_released = false;
            }
            _ => {}
        }
    }

    fn succeeded(&mut self, step: &Step, basis: &Replication, now: Duration) {
        let epoch = basis.epoch;
        match step {
            Step::Propose(proposal) => {
                self.epoch = epoch + 1;
                match proposal {
                    ReplicationStep::Claim(_) => self.claim = Some(self.epoch),
                    ReplicationStep::Drop(_) => self.may_resume = true,
                    ReplicationStep::Fail { reason, .. } if reason == UNSEEN_CLAIM => {
                        self.announced_claim = basis.claimed;
                    }
                    ReplicationStep::Fail { reason, .. } if reason == REFUSED_HISTORY => {
                        self.connects = 0;
                    }
                    ReplicationStep::Fail { .. } if self.error.is_none() => self.back_off(now),
                    ReplicationStep::Fail { .. } => self.error = None,
                    ReplicationStep::Grow(_) => self.grow_at = now + GROWTH_RETRY_DELAY,
                    ReplicationStep::Resized(_) => self.grow_at = now,
                    _ => {}
                }
            }
            Step::Attach => {
                (self.error, self.unconnected_since, self.is_unverified) = (None, Some(now), true)
            }
            Step::DropCache => {
                (self.uncached, self.uncached_at) = (basis.pending_verification(), now);
                self.is_unverified = false;
            }
            Step::Verify => self.verifying = basis.pending_verification(),
            Step::Report | Step::Measure => self.epoch = epoch + 1,
            Step::Connect { peer, .. } => {
                (self.peer, self.attempts) = (Some(*peer), 0);
                self.connects = self.connects.saturating_add(1);
            }
            Step::Disconnect | Step::Resume | Step::Release | Step::Down | Step::Reset => {
                (self.peer, self.connects) = (None, 0);
                self.is_refused &= *step == Step::Disconnect;
            }
            Step::Preserve => self.connects = 0,
            Step::Resize(size) => self.resized = *size,
            Step::Export => self.exported = Some(epoch),
            Step::Import | Step::Create | Step::Mount { .. } | Step::Enlarge(_) => {
                self.attempts = 0
            }
        }
    }

    fn failed(&mut self, step: &Step, basis: &Replication, reason: String, now: Duration) {
        match step {
            Step::Import | Step::Export => self.abort = Some((basis.epoch, reason)),
            Step::Enlarge(_) if basis.usable_size < basis.size => {
                self.abort = Some((basis.epoch, reason));
            }
            Step::Create | Step::Attach | Step::Mount { .. } | Step::Enlarge(_) => {
                self.attempts += 1;
                if self.attempts >= ATTEMPTS {
                    (self.error, self.attempts) = (Some(reason), 0);
                    self.back_off(now);
                }
            }
            // A resize is never aborted: the device may have grown already.
            _ => {}
        }
    }

    fn back_off(&mut self, now: Duration) {
        self.retry_at = now + RETRY_DELAY * 2_u32.pow(self.failures);
        self.failures = RETRY_DOUBLINGS.min(self.failures + 1);
    }
}
