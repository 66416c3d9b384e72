//! The interface to the node's operating system.

use async_trait::async_trait;
use bramble_api_types::{
    os::{OsProgress, OsStatus},
    self_test::SelfTest,
};
use tokio::{io::AsyncRead, sync::mpsc};

use crate::NodeError;

/// An incoming file.
pub type Archive = Box<dyn AsyncRead + Send + Unpin + 'static>;

/// The operating system that a node runs.
#[async_trait]
pub trait OperatingSystem: Send + Sync + 'static {
    /// The active, trial and staged versions.
    async fn status(&self) -> OsStatus;

    /// Writes an update to the inactive slot and reports progress. Returns its version.
    async fn install(
        &self,
        file: Archive,
        progress: mpsc::Sender<OsProgress>,
    ) -> Result<String, NodeError>;

    /// Reboots into the slot that an update was written to, once.
    async fn start_trial_boot(&self) -> Result<(), NodeError>;

    /// Commits the trial boot.
    async fn commit(&self) -> Result<(), NodeError>;

    /// The latest self-test.
    async fn self_test(&self) -> Result<SelfTest, NodeError>;

    /// Starts a self-test, which continues across its reboots.
    async fn start_self_test(&self) -> Result<(), NodeError>;

    /// Starts an orderly shutdown: tasks are replaced on other nodes, then containers stop.
    fn shut_down(&self, power: Power) -> Result<(), NodeError>;
}

/// The action after a shutdown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Power {
    /// The node reboots.
    Reboot,
    /// The node powers off.
    Off,
}
