//! Replicated volumes: which copy may be written, and which copies are current.
//!
//! DRBD carries the data. The primary is [`Volume::node`]. The protocol is described in
//! `docs/design/replication.md`.

pub(crate) mod command;
pub(crate) mod integrity;
pub(crate) mod options;

use std::{collections::BTreeMap, fmt};

use serde::{Deserialize, Serialize};

use super::Volume;
use crate::{CopyId, Integrity, Mismatch, NodeId, Timestamp, Version, VolumeId};

/// The engine label with a node's capability: [`REPLICATION_AVAILABLE`], or why it has none.
/// It is a label because every release can store one.
pub const REPLICATION_LABEL: &str = "board.replication";

/// The value of [`REPLICATION_LABEL`] on a node that can hold copies.
pub const REPLICATION_AVAILABLE: &str = "available";

/// The port of minor 0.
const FIRST_PORT: u16 = 7788;

/// The replication state of a volume.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replication {
    /// Every step names the epoch that it expects, and increments it.
    pub epoch: u64,
    /// The epoch that the latest claim produced; 0 before the first.
    pub claimed: u64,
    /// Whether the volume is being converted.
    pub phase: ReplicationPhase,
    /// The requested size in bytes, a multiple of 1 MiB.
    pub size: u64,
    /// The size that the file system has reached.
    pub usable_size: u64,
    /// The DRBD minor, unique in the cluster.
    pub minor: u16,
    /// Authenticates the DRBD connection. Set when the import ends.
    pub secret: ReplicationSecret,
    /// The primary's copy and at most one other.
    pub copies: BTreeMap<NodeId, Replica>,
    /// Whether the primary has mounted the volume under the latest claim.
    pub is_mounted: bool,
    /// The node that may claim in place of the primary.
    pub nominee: Option<NodeId>,
    /// A planned change of primary.
    pub handover: Option<Handover>,
    /// The node whose copy a user chose although it may be stale, until it has mounted it.
    pub forced: Option<NodeId>,
    /// Whether this record may be outdated, because the cluster was recovered without a quorum.
    pub needs_consent: bool,
    /// The node that a user wants to become the primary.
    pub move_to: Option<NodeId>,
    /// `None` until the first verification, which needs [`crate::Feature::Verification`]. Only then
    /// are `fallback` and the steps after `Verify` used.
    pub integrity: Option<Integrity>,
    /// The previous primary, while its copy is current because the new one has served no write.
    pub fallback: Option<NodeId>,
    /// Whether a policy converted it.
    pub is_managed: bool,
    /// Whether its node has yet to choose a size that suits the files.
    pub needs_size: bool,
    /// The bind source that its import copies, in place of the volume's own files.
    pub source: Option<String>,
}

/// The progress of a conversion. Tasks run only in [`Self::Active`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplicationPhase {
    /// The data is in the plain directory, and its tasks are stopping.
    #[default]
    StoppingForImport,
    /// The data is in the plain directory, and the primary copies it into an image.
    Importing,
    /// The data is in the images.
    Active,
    /// The data is in the images, and its tasks are stopping.
    StoppingForExport,
    /// The data is in the images, and the primary copies it into a plain directory.
    Exporting,
}

/// The progress of a planned change of primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Handover {
    /// The tasks are stopping.
    Stopping,
    /// No task uses the volume, and the primary unmounts it.
    Releasing,
}

/// One node's copy of a replicated volume.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replica {
    /// The entry that placed the copy on this node. The node stores it with the image.
    pub placed: Version,
    /// The node's host name, kept for messages after its removal.
    pub hostname: String,
    /// The random id of the image; `None` until the node has created it.
    pub id: Option<CopyId>,
    /// The volume size that the image has space for.
    pub size: u64,
    /// Whether it has every acknowledged write.
    pub is_in_sync: bool,
    /// Whether it has ever been in sync.
    pub has_data: bool,
    /// Why it cannot be used.
    pub failure: Option<ReplicaFailure>,
}

/// A disk error, a missing image or a lack of space.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaFailure {
    /// When it was recorded.
    pub at: Timestamp,
    /// The node's message.
    pub reason: String,
}

/// An order to delete an image. A node never deletes one merely because the catalog omits it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RetiredCopy {
    /// The node that may have the image.
    pub node: NodeId,
    /// The volume, which may no longer exist.
    pub volume: VolumeId,
    /// The copy's [`Replica::placed`].
    pub placed: Version,
    /// The DRBD minor, which stays reserved until the image is deleted.
    pub minor: u16,
}

/// The shared secret of a DRBD connection. In hexadecimal it fits DRBD's 63 characters.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicationSecret(pub [u8; 16]);

impl fmt::Debug for ReplicationSecret {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("ReplicationSecret(..)")
    }
}

impl Replication {
    /// The UDP port of the volume's WireGuard tunnel, on both nodes.
    pub const fn port(&self) -> u16 {
        FIRST_PORT.saturating_add(self.minor)
    }

    /// The copy that is not on `node`.
    pub fn peer_of(&self, node: NodeId) -> Option<(NodeId, &Replica)> {
        self.copies.iter().find(|(other, _)| **other != node).map(|(other, copy)| (*other, copy))
    }

    /// Whether a node's copy has every acknowledged write.
    pub fn is_in_sync(&self, node: NodeId) -> bool {
        self.copies.get(&node).is_some_and(|copy| copy.is_in_sync)
    }

    /// Whether two copies are in sync.
    pub fn is_redundant(&self) -> bool {
        !self.needs_consent && self.copies.values().filter(|copy| copy.is_in_sync).count() > 1
    }

    /// The epoch in which an unfinished verification was requested.
    pub fn pending_verification(&self) -> Option<u64> {
        self.integrity.as_ref()?.requested
    }

    /// Whether the primary has claimed while a verification was due, and none has finished since.
    pub fn is_claim_unverified(&self) -> bool {
        self.pending_verification().is_some_and(|requested| requested <= self.claimed)
    }

    /// The unresolved difference between the copies.
    pub fn mismatch(&self) -> Option<&Mismatch> {
        self.integrity.as_ref()?.mismatch.as_ref()
    }

    /// The node whose copy is about to replace the other.
    pub fn kept(&self) -> Option<NodeId> {
        self.integrity.as_ref()?.keep
    }

    /// Whether a stale copy may be updated from the primary.
    pub fn may_resync(&self) -> bool {
        self.mismatch().is_none() && self.kept().is_none()
    }

    /// Whether the data is in the images rather than in the plain directory.
    pub const fn is_imported(&self) -> bool {
        !matches!(self.phase, ReplicationPhase::StoppingForImport | ReplicationPhase::Importing)
    }

    /// Whether tasks may run on the primary.
    pub fn is_serving(&self) -> bool {
        self.phase == ReplicationPhase::Active
            && self.is_mounted
            && self.handover.is_none()
            && !self.needs_consent
    }
}

impl Volume {
    /// Whether a claim by this node would be accepted now.
    pub fn may_claim(&self, node: NodeId) -> bool {
        let Some(replication) = self.replication.as_ref().filter(|it| it.is_imported()) else {
            return false;
        };
        let is_chosen = match replication.nominee {
            Some(nominee) => nominee == node,
            None => self.node == node && replication.handover != Some(Handover::Releasing),
        };
        let is_current = replication.is_in_sync(node) && !replication.needs_consent;
        is_chosen && (is_current || replication.forced == Some(node))
    }
}
