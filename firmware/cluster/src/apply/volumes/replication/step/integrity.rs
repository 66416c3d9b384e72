//! The steps that find a damaged copy and replace it.

use super::{Checked, Transition, WRONG_PHASE, ensure};
use crate::{Integrity, Mismatch, NodeId, limits};

impl Transition<'_> {
    pub(super) fn request_verification(&mut self) -> Checked {
        let is_ready = self.next.is_serving() && self.next.is_redundant();
        ensure(is_ready, "it can be verified only while both copies are in sync")?;
        let integrity = self.next.integrity.get_or_insert_default();
        (integrity.requested, integrity.is_compared) = (Some(self.next.epoch), false);
        Ok(())
    }

    pub(super) fn distrust(&mut self) -> Checked {
        ensure(!self.next.is_mounted, WRONG_PHASE)?;
        let claimed = self.next.claimed;
        self.integrity()?.requested = Some(claimed);
        Ok(())
    }

    /// The verification stays due, but no longer dates from the claim.
    pub(super) fn trust(&mut self) -> Checked {
        ensure(self.next.is_serving(), "it is not mounted; try again afterwards")?;
        let after_claim = self.next.claimed.saturating_add(1);
        self.integrity()?.requested = Some(after_claim);
        Ok(())
    }

    pub(super) fn compared(&mut self) -> Checked {
        ensure(
            self.next.is_redundant() && self.next.pending_verification().is_some(),
            WRONG_PHASE,
        )?;
        self.integrity()?.is_compared = true;
        Ok(())
    }

    pub(super) fn differs(&mut self, found: &Mismatch) -> Checked {
        let files = found.files.iter().take(Mismatch::FILES);
        let files = files.map(|path| limits::truncated(path).to_owned()).collect();
        self.integrity()?.mismatch = Some(Mismatch { bytes: found.bytes, files });
        Ok(())
    }

    pub(super) fn verified(&mut self, found: Option<&Mismatch>) -> Checked {
        let now = self.stamp.at;
        let integrity = self.integrity()?;
        ensure(std::mem::take(&mut integrity.is_compared), WRONG_PHASE)?;
        (integrity.requested, integrity.verified_at) = (None, Some(now));
        found.map_or(Ok(()), |found| self.differs(found))
    }

    pub(super) fn keep(&mut self, node: NodeId) -> Checked {
        ensure(self.next.mismatch().is_some(), "no verification has found a difference")?;
        ensure(
            self.next.is_in_sync(node),
            "that copy has missed later writes: keep the primary's copy, and restore the damaged \
             files from a backup",
        )?;
        ensure(self.next.is_serving(), "it is not mounted; try again afterwards")?;
        self.next.move_to = Some(node).filter(|node| *node != self.volume.node);
        self.integrity()?.keep = Some(node);
        Ok(())
    }

    pub(super) fn discard(&mut self) -> Checked {
        ensure(self.next.kept() == Some(self.volume.node), WRONG_PHASE)?;
        self.retire_second_copy()
    }

    /// No write is served before `Mounted`, so both copies are still current and may change roles.
    pub(super) fn revert(&mut self) -> Checked {
        let (node, claimer) = (self.next.fallback.ok_or(WRONG_PHASE)?, self.volume.node);
        ensure(self.state.member(node).is_some() && self.next.forced.is_none(), WRONG_PHASE)?;
        let has_failed = self.replica(claimer)?.failure.is_some();
        (self.volume.node, self.volume.hostname) = (node, self.state.hostname(node));
        self.leave_primary_alone();
        let next = &mut self.next;
        (next.fallback, next.nominee, next.handover) = (Some(claimer), None, None);
        // Voids the claims that either daemon remembers.
        next.claimed = next.epoch.saturating_add(1);
        next.move_to.take_if(|to| *to == claimer);
        // A resync copies only the changed blocks, and would leave the damage in place.
        if has_failed && next.mismatch().is_none() {
            self.integrity()?.keep = Some(node);
        }
        Ok(())
    }

    /// Ends the choice of a second copy that can no longer become the primary without loss.
    pub(super) fn cancel_repair(&mut self) {
        let Some(integrity) = &mut self.next.integrity else { return };
        if integrity.keep.take_if(|node| *node != self.volume.node).is_some() {
            self.next.move_to = None;
        }
    }

    fn integrity(&mut self) -> Checked<&mut Integrity> {
        self.next.integrity.as_mut().ok_or(WRONG_PHASE)
    }
}
