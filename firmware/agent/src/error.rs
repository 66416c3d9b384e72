//! The agent's startup and fatal errors.

use crate::clock::LoadClockError;

/// The agent failed to start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The node clock could not be initialized.
    #[error("failed to initialize the node's clock")]
    Clock(#[from] LoadClockError),
}

/// A fatal agent error, on which the daemon exits.
#[derive(Debug, thiserror::Error)]
pub enum AgentError {
    /// The supervisor has exited, and its containers with it.
    #[error("lost the connection to the supervisor")]
    SupervisorGone,
    /// A component exited unexpectedly.
    #[error("an agent component exited unexpectedly")]
    ComponentExited,
    /// A component panicked.
    #[error("an agent component failed")]
    Failed(#[from] tokio::task::JoinError),
}
