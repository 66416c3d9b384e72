//! What the agent reaches other boards through. Tests hand over their own.

use std::{fmt, sync::Arc};

use bramble_peering::{BoxedStream, Dial, DiskKey};

use crate::session::{Describe, Managers};

/// Opens a session with this board's own leader, without a network.
pub type OwnSession = Arc<dyn Fn() -> std::io::Result<BoxedStream> + Send + Sync>;

/// What the agent reaches other boards through.
#[derive(Clone)]
pub struct Surroundings {
    /// Opens a connection for a session.
    pub sessions: Dial,
    /// Opens a connection for blobs.
    pub blobs: Dial,
    /// Says what this board is now.
    pub describe: Describe,
    /// Whom to ask for the leader, to begin with.
    pub managers: Managers,
    /// Encrypts the cold start record.
    pub disk_key: DiskKey,
}

impl fmt::Debug for Surroundings {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("Surroundings")
            .field("managers", &self.managers)
            .finish_non_exhaustive()
    }
}
