//! What the API needs of the board's operating system.

use async_trait::async_trait;
use bramble_api_types::os::{OsProgress, OsStatus};
use tokio::sync::mpsc;

use crate::board::{Archive, BoardError};

/// The operating system that a board runs.
#[async_trait]
pub trait OperatingSystem: Send + Sync + 'static {
    /// What runs, is tried, and lies ready.
    async fn status(&self) -> OsStatus;

    /// Writes an update into the slot that does not run, and tells how it goes. Returns its version.
    async fn install(
        &self,
        file: Archive,
        progress: mpsc::Sender<OsProgress>,
    ) -> Result<String, BoardError>;

    /// Reboots into the slot that an update was written to, once.
    async fn try_once(&self) -> Result<(), BoardError>;

    /// Keeps what runs on trial.
    async fn commit(&self) -> Result<(), BoardError>;

    /// Ends the board in order, once this has been answered: replacements elsewhere first, then its
    /// containers, then itself.
    fn end(&self, power: Power) -> Result<(), BoardError>;
}

/// What becomes of a board that ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Power {
    /// It starts again.
    Reboot,
    /// It stays off.
    Off,
}
