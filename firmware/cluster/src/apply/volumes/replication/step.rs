//! The state machine of a replicated volume. Every step checks its own precondition, and none leaves
//! an imported volume without a copy that is in sync.

mod integrity;

use crate::{
    ClusterState, CopyId, Handover, NodeId, Replica, ReplicaFailure, Replication,
    ReplicationPhase as Phase, ReplicationStep as Step, Volume, apply::Stamp, limits,
    volume::replication::options::checked_size,
};

/// The error is the reason for a rejection.
type Checked<T = ()> = Result<T, &'static str>;

const WRONG_PHASE: &str = "it is not ready for this step";
const UNKNOWN_COPY: &str = "the copy does not belong to it";

/// A volume during a step. `volume.replication` is the state before it.
struct Transition<'a> {
    state: &'a ClusterState,
    volume: Volume,
    next: Replication,
    stamp: Stamp,
}

/// The volume after a step. The caller checks and increments the epoch.
pub(super) fn take(
    state: &ClusterState,
    volume: Volume,
    next: Replication,
    step: &Step,
    stamp: Stamp,
) -> Checked<Volume> {
    let mut it = Transition { state, volume, next, stamp };
    match step {
        Step::Claim(copy) => it.claim(*copy)?,
        Step::Drop(copy) => {
            it.check_primary(*copy)?;
            it.leave_primary_alone();
            it.next.fallback = None;
        }
        Step::Add(copy) => it.add(*copy)?,
        Step::Mounted(copy) => it.mounted(*copy)?,
        Step::Released(copy) => {
            it.check_primary(*copy)?;
            it.next.is_mounted = false;
        }
        Step::Register { node, copy, size } => it.register(*node, *copy, *size)?,
        Step::Fail { reason, .. } | Step::Abort(reason) if !it.next.is_imported() => {
            it.abort(reason);
            return Ok(Volume { replication: None, ..it.volume });
        }
        Step::Fail { node, reason } => it.fail(*node, reason)?,
        Step::Abort(reason) => it.abort(reason),
        Step::Imported { copy, secret } => {
            it.imported(*copy)?;
            it.next.secret = *secret;
        }
        Step::Exported(copy) => {
            it.check_primary(*copy)?;
            ensure(it.next.phase == Phase::Exporting, WRONG_PHASE)?;
            return Ok(Volume { replication: None, ..it.volume });
        }
        Step::Resized(size) => it.resized(*size)?,
        Step::Convert => it.convert()?,
        Step::Place(node) => it.place(*node)?,
        Step::Nominate(node) => {
            ensure(node.is_none_or(|node| it.next.is_in_sync(node)), "the copy is stale")?;
            (it.next.nominee, it.next.forced) = (*node, None);
        }
        Step::HandOver(handover) => {
            ensure(
                *handover != Some(Handover::Releasing) || !state.is_volume_open(&it.volume),
                WRONG_PHASE,
            )?;
            (it.next.handover, it.next.nominee) = (*handover, None);
        }
        Step::CancelMove(reason) => {
            it.next.move_to = None;
            it.volume.migration_error = limits::truncated(reason).to_owned();
            it.cancel_repair();
        }
        Step::Verify => it.request_verification()?,
        Step::Compared => it.compared()?,
        Step::Differs(found) => it.differs(found)?,
        Step::Verified(found) => it.verified(found.as_ref())?,
        Step::Keep(node) => it.keep(*node)?,
        Step::Discard => it.discard()?,
        Step::Revert => it.revert()?,
        Step::Grow(size) => it.grow(*size)?,
        Step::Fit(size) => it.fit(*size)?,
        Step::Distrust => it.distrust()?,
        Step::Trust => it.trust()?,
    }
    Ok(Volume { replication: Some(it.next), ..it.volume })
}

impl Transition<'_> {
    fn claim(&mut self, copy: CopyId) -> Checked {
        let node = self.holder(copy)?;
        ensure(self.volume.may_claim(node), "the copy is stale, or another was chosen")?;
        if node != self.volume.node && self.next.phase != Phase::Active {
            self.abort("the primary changed during the conversion");
        }
        let (next, previous) = (&mut self.next, self.volume.node);
        if node != previous {
            let is_reversible = next.integrity.is_some() && next.is_redundant();
            next.fallback = is_reversible.then_some(previous);
        }
        (self.volume.node, self.volume.hostname) = (node, self.state.hostname(node));
        self.replica(node)?.failure = None;
        self.leave_primary_alone();
        let next = &mut self.next;
        next.claimed = next.epoch.saturating_add(1);

        (next.nominee, next.handover) = (None, None);
        (next.is_mounted, next.needs_consent) = (false, false);
        Ok(())
    }

    fn add(&mut self, primary: CopyId) -> Checked {
        self.check_primary(primary)?;
        let (node, _) = self.next.peer_of(self.volume.node).ok_or("it has no second copy")?;
        let copy = self.replica(node)?;
        ensure(copy.id.is_some() && copy.failure.is_none(), "the second copy is not usable")?;
        (copy.is_in_sync, copy.has_data) = (true, true);
        self.next.fallback = None;
        Ok(())
    }

    fn mounted(&mut self, copy: CopyId) -> Checked {
        self.check_primary(copy)?;
        let node = self.volume.node;
        ensure(
            self.next.claimed != 0 && self.replica(node)?.failure.is_none(),
            "it needs a new claim",
        )?;
        (self.next.is_mounted, self.next.fallback) = (true, None);
        self.next.forced.take_if(|forced| *forced == node);
        self.next.move_to.take_if(|to| *to == node);
        Ok(())
    }

    fn register(&mut self, node: NodeId, id: CopyId, size: u64) -> Checked {
        ensure(self.next.is_imported() && self.state.member(node).is_some(), WRONG_PHASE)?;
        if !self.next.copies.contains_key(&node) {
            self.rejoin(node, id)?;
        }
        let copy = self.replica(node)?;
        if copy.id != Some(id) {
            ensure(!copy.is_in_sync, "a new image cannot replace one that is in sync")?;
            (copy.id, copy.has_data) = (Some(id), false);
        }
        copy.size = size;
        if !copy.is_in_sync {
            copy.failure = None;
        }
        if !copy.has_data {
            self.next.fallback.take_if(|previous| *previous == node);
            self.withdraw(node);
        }
        Ok(())
    }

    /// Gives the copy of a removed node to the node that now has its disk.
    fn rejoin(&mut self, node: NodeId, id: CopyId) -> Checked {
        let mut copies = self.next.copies.iter();
        let found =
            copies.find(|(former, it)| it.id == Some(id) && self.state.member(**former).is_none());
        let (former, copy) = found.map(|(former, it)| (*former, it.clone())).ok_or(UNKNOWN_COPY)?;
        let hostname = self.state.hostname(node);
        if self.volume.node == former {
            (self.volume.node, self.volume.hostname) = (node, hostname.clone());
            self.next.is_mounted = false;
        }
        self.withdraw(former);
        self.next.fallback = None;
        self.cancel_repair();
        self.next.copies.remove(&former);
        self.next.copies.insert(node, Replica { hostname, ..copy });
        Ok(())
    }

    fn fail(&mut self, node: NodeId, reason: &str) -> Checked {
        let is_last = self.next.peer_of(node).is_none_or(|(_, other)| !other.is_in_sync);
        let now = self.stamp.at;
        let copy = self.replica(node)?;
        let at = copy.failure.as_ref().map_or(now, |failure| failure.at);
        copy.failure = Some(ReplicaFailure { at, reason: limits::truncated(reason).to_owned() });
        copy.is_in_sync &= is_last;
        self.next.is_mounted &= node != self.volume.node;
        self.withdraw(node);
        Ok(())
    }

    fn abort(&mut self, reason: &str) {
        if self.next.phase == Phase::Active {
            self.next.size = self.next.usable_size;
        }
        self.next.phase = Phase::Active;
        self.volume.replication_error = limits::truncated(reason).to_owned();
    }

    fn imported(&mut self, id: CopyId) -> Checked {
        ensure(self.next.phase == Phase::Importing, WRONG_PHASE)?;
        let size = self.next.size;
        let copy = self.replica(self.volume.node)?;
        (copy.id, copy.size, copy.is_in_sync, copy.has_data) = (Some(id), size, true, true);
        (self.next.phase, self.next.usable_size) = (Phase::Active, size);
        // An adopted directory is left behind.
        (self.next.source, self.volume.copy.is_mount) = (None, false);
        Ok(())
    }

    fn grow(&mut self, size: u64) -> Checked {
        let size = checked_size(size).map_err(|_| "that size is invalid")?;
        ensure(self.next.is_serving() && size > self.next.size, WRONG_PHASE)?;
        (self.next.size, self.volume.replication_error) = (size, String::new());
        Ok(())
    }

    fn fit(&mut self, size: u64) -> Checked {
        ensure(self.next.phase == Phase::Importing && self.next.needs_size, WRONG_PHASE)?;
        let size = checked_size(size).map_err(|_| "that size is invalid")?;
        (self.next.size, self.next.needs_size) = (size.max(self.next.size), false);
        Ok(())
    }

    fn resized(&mut self, size: u64) -> Checked {
        ensure(
            (self.next.usable_size..=self.next.size).contains(&size),
            "that size was not requested",
        )?;
        self.next.usable_size = size;
        Ok(())
    }

    fn convert(&mut self) -> Checked {
        ensure(!self.state.is_volume_open(&self.volume), "its tasks have not stopped")?;
        self.next.phase = match self.next.phase {
            Phase::StoppingForImport => Phase::Importing,
            Phase::StoppingForExport => Phase::Exporting,
            _ => return Err(WRONG_PHASE),
        };
        Ok(())
    }

    fn place(&mut self, node: NodeId) -> Checked {
        let state = self.state;
        let is_taken = self.next.copies.contains_key(&node)
            || state.volumes.survey.is_retiring(node, self.volume.copy.id);
        self.retire_second_copy()?;
        ensure(state.member(node).is_some() && !is_taken, "the node cannot take a new copy")?;
        self.next.copies.insert(node, state.new_replica(node, self.stamp));
        Ok(())
    }

    /// Retires the second copy, but only while the primary is known to work.
    fn retire_second_copy(&mut self) -> Checked {
        ensure(
            self.next.is_serving()
                && self.next.nominee.is_none()
                && self.state.volume_outage(&self.volume).is_none(),
            WRONG_PHASE,
        )?;
        self.next.copies.retain(|holder, _| *holder == self.volume.node);
        if let Some(integrity) = &mut self.next.integrity {
            (integrity.mismatch, integrity.keep) = (None, None);
        }
        Ok(())
    }

    fn leave_primary_alone(&mut self) {
        self.cancel_repair();
        if let Some(integrity) = &mut self.next.integrity {
            integrity.is_compared = false;
        }
        for (node, copy) in &mut self.next.copies {
            copy.is_in_sync = *node == self.volume.node;
        }
        // The primary is alive and moves on, which also voids a consent to abandon it.
        if let Some((other, _)) = self.next.peer_of(self.volume.node) {
            self.withdraw(other);
        }
    }

    /// Ends a node's nomination.
    fn withdraw(&mut self, node: NodeId) {
        self.next.nominee.take_if(|nominee| *nominee == node);
        self.next.forced.take_if(|forced| *forced == node);
    }

    fn check_primary(&self, copy: CopyId) -> Checked {
        let node = self.holder(copy)?;
        ensure(
            node == self.volume.node && self.next.is_in_sync(node),
            "the copy is not its primary",
        )?;
        ensure(!self.next.needs_consent, "a copy must be promoted first")
    }

    /// The member that has a copy.
    fn holder(&self, copy: CopyId) -> Checked<NodeId> {
        let found = self.next.copies.iter().find(|(_, it)| it.id == Some(copy));
        found.and_then(|(node, _)| Some(self.state.member(*node)?.id)).ok_or(UNKNOWN_COPY)
    }

    fn replica(&mut self, node: NodeId) -> Checked<&mut Replica> {
        self.next.copies.get_mut(&node).ok_or(UNKNOWN_COPY)
    }
}

const fn ensure(condition: bool, reason: &'static str) -> Checked {
    if condition { Ok(()) } else { Err(reason) }
}
