//! Commands that change replicated volumes. Variants are only ever appended.

use serde::{Deserialize, Serialize};

use super::{Handover, ReplicationSecret, RetiredCopy};
use crate::{Command, CopyId, NodeId, Version, VolumeCommand, VolumeId};

/// A change to replicated volumes. See [`crate::Feature::Replication`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplicationCommand {
    /// Starts to convert a plain volume, or grows a replicated one.
    Enable {
        /// The volume.
        id: VolumeId,
        /// The version that this was planned against; 0 means any.
        version: Version,
        /// The size in bytes.
        size: u64,
    },
    /// Starts to convert a volume back, or cancels its import.
    Disable {
        /// The volume.
        id: VolumeId,
    },
    /// Lets a copy claim although it may be stale. Requires a person's consent to the loss.
    Promote {
        /// The volume.
        id: VolumeId,
        /// The node that has the copy.
        node: NodeId,
    },
    /// Stops all replicated volumes until a person promotes a copy of each, because committed
    /// entries may have been lost.
    RequireConsent,
    /// A node has deleted an image, or never had it.
    Deleted(RetiredCopy),
    /// A step of the protocol.
    Step {
        /// The volume.
        id: VolumeId,
        /// The epoch that the step was decided in. It is rejected as stale in any other.
        epoch: u64,
        /// The step.
        step: ReplicationStep,
    },
}

/// A step of the protocol. A `CopyId` is that of the image on the proposer's own disk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplicationStep {
    /// The copy becomes the primary, and is alone in sync. See [`crate::Volume::may_claim`].
    Claim(CopyId),
    /// The primary is alone in sync. Valid if it already is, which cancels an `Add` in flight.
    Drop(CopyId),
    /// The primary has resynchronized the other copy, and both are in sync.
    Add(CopyId),
    /// The primary has mounted the volume, and tasks may start.
    Mounted(CopyId),
    /// The primary has unmounted the volume.
    Released(CopyId),
    /// A node has an image for a copy that is not in sync, or has enlarged its image, or has
    /// rejoined under a new node id with the image of a removed node.
    Register {
        /// The node.
        node: NodeId,
        /// The image.
        copy: CopyId,
        /// The volume size that it has room for.
        size: u64,
    },
    /// A copy cannot be used. It is no longer in sync, unless it is the last that is.
    Fail {
        /// Its node.
        node: NodeId,
        /// The error.
        reason: String,
    },
    /// The primary has flushed an image with all files of the plain directory.
    Imported {
        /// The image.
        copy: CopyId,
        /// Drawn by the primary.
        secret: ReplicationSecret,
    },
    /// The primary has flushed a plain directory with all files. Both images are retired.
    Exported(CopyId),
    /// The primary has grown the file system to this size.
    Resized(u64),
    /// The import, export or growth in progress ends for this reason, and loses nothing.
    Abort(String),
    /// Leader: the tasks have stopped, so the import or export may begin.
    Convert,
    /// Leader: the second copy belongs on this node. The previous one is retired.
    Place(NodeId),
    /// Leader: this in-sync copy may claim; `None` returns that right to the primary.
    Nominate(Option<NodeId>),
    /// Leader: starts, advances or cancels a handover.
    HandOver(Option<Handover>),
    /// Leader: the requested move ends for this reason.
    CancelMove(String),
}

impl ReplicationStep {
    /// The command that takes this step in an epoch.
    pub const fn at(self, id: VolumeId, epoch: u64) -> VolumeCommand {
        VolumeCommand::Replication(ReplicationCommand::Step { id, epoch, step: self })
    }
}

impl From<ReplicationCommand> for Command {
    fn from(command: ReplicationCommand) -> Self {
        Self::Volume(VolumeCommand::Replication(command))
    }
}
