//! Why the agent does not begin, or cannot go on.

use crate::clock::LoadClockError;

/// The agent could not begin.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The board clock.
    #[error("failed to initialize the node's clock")]
    Clock(#[from] LoadClockError),
}

/// The agent cannot go on. The daemon ends then too.
#[derive(Debug, thiserror::Error)]
pub enum AgentError {
    /// The keeper is gone, and the containers with it.
    #[error("lost the connection to the supervisor")]
    KeeperGone,
    /// A part of the agent has ended, which none should.
    #[error("an agent component exited unexpectedly")]
    Ended,
    /// A part of the agent has panicked.
    #[error("an agent component failed")]
    Failed(#[from] tokio::task::JoinError),
}
