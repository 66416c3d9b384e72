//! Errors from starting Raft and bootstrapping a cluster.

use super::{log::LogError, propose::ProposeError, snapshot::SnapshotError};

/// Why Raft cannot start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The log is unusable.
    #[error("cannot open the Raft log")]
    Log(#[from] LogError),
    /// The snapshot is unusable.
    #[error("cannot open the Raft snapshot")]
    Snapshot(#[from] SnapshotError),
    /// The log and the snapshot are inconsistent.
    #[error(
        "the Raft log does not match its snapshot: one of them is missing or outdated; remove \
         this node from the cluster and join it again"
    )]
    Inconsistent,
    /// openraft failed to start although the log and snapshot are valid. A retry may succeed.
    #[error("cannot restore the cluster state: {reason}")]
    Restore {
        /// The error from openraft.
        reason: String,
    },
    /// The only manager's log is missing.
    #[error(
        "this node was the cluster's only manager and its Raft log is missing; remove `peering` \
         from the data directory to start as a new node"
    )]
    Lost,
    /// The node is being shut down.
    #[error("the node is shutting down")]
    ShuttingDown,
}

impl StartError {
    /// Whether persisted state is corrupt, so that retrying cannot help.
    pub fn is_corruption(&self) -> bool {
        match self {
            Self::Log(error) => !matches!(error, LogError::File { .. } | LogError::Newer { .. }),
            Self::Snapshot(error) => matches!(error, SnapshotError::Damaged { .. }),
            Self::Inconsistent | Self::Lost => true,
            Self::Restore { .. } | Self::ShuttingDown => false,
        }
    }

    /// Whether newer firmware wrote the data, as happens after an OS rollback.
    pub(super) fn is_newer(&self) -> bool {
        matches!(self, Self::Log(LogError::Newer { .. }) | Self::Snapshot(SnapshotError::Newer))
    }
}

/// Why bootstrapping a cluster failed.
#[derive(Debug, thiserror::Error)]
pub enum BootstrapError {
    /// Raft cannot start.
    #[error("cannot start Raft")]
    Start(#[from] StartError),
    /// This node is in a cluster.
    #[error("this node is already a member of a cluster")]
    AlreadyMember,
    /// This node did not become leader.
    #[error("the bootstrap node did not become leader: {reason}")]
    Leaderless {
        /// The cause.
        reason: String,
    },
    /// The first entry was not accepted.
    #[error("the first log entry was rejected")]
    Propose(#[from] ProposeError),
}
