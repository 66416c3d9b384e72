//! Why a node takes no part in the consensus.

use super::{log::LogError, propose::ProposeError, snapshot::SnapshotError};

/// Why the consensus cannot begin.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The log is unusable.
    #[error("cannot open the Raft log")]
    Log(#[from] LogError),
    /// The snapshot is unusable.
    #[error("cannot open the Raft snapshot")]
    Snapshot(#[from] SnapshotError),
    /// Log and snapshot do not fit together.
    #[error(
        "the Raft log does not match its snapshot: one of them is missing or outdated; remove \
         this node from the cluster and join it again"
    )]
    Apart,
    /// openraft does not start. Log and snapshot were read and are sound, so it may the next time.
    #[error("cannot restore the cluster state: {reason}")]
    Restore {
        /// What openraft says.
        reason: String,
    },
    /// There is no log, and nobody else could have one.
    #[error(
        "this node was the cluster's only manager and its Raft log is missing; remove `peering` \
         from the data directory to start as a new node"
    )]
    Lost,
    /// The node is being shut down.
    #[error("the node is shutting down")]
    Closing,
}

impl StartError {
    /// Whether what this board kept is no longer what it wrote: trying again fails the same way.
    pub fn is_damage(&self) -> bool {
        match self {
            Self::Log(error) => !matches!(error, LogError::File { .. } | LogError::Newer { .. }),
            Self::Snapshot(error) => matches!(error, SnapshotError::Damaged { .. }),
            Self::Apart | Self::Lost => true,
            Self::Restore { .. } | Self::Closing => false,
        }
    }

    /// Whether a newer firmware wrote what this one cannot read: this board went back to an older
    /// system.
    pub(super) fn is_newer(&self) -> bool {
        matches!(self, Self::Log(LogError::Newer { .. }) | Self::Snapshot(SnapshotError::Newer))
    }
}

/// Why a cluster cannot be founded here.
#[derive(Debug, thiserror::Error)]
pub enum FoundError {
    /// The consensus cannot begin.
    #[error("cannot start Raft")]
    Start(#[from] StartError),
    /// This node is in a cluster.
    #[error("this node is already a member of a cluster")]
    AlreadyMember,
    /// The founder could not make itself leader.
    #[error("the bootstrap node did not become leader: {reason}")]
    Leaderless {
        /// Why.
        reason: String,
    },
    /// The first entry was not accepted.
    #[error("the first log entry was rejected")]
    Propose(#[from] ProposeError),
}
