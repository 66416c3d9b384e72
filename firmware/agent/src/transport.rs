//! The agent's transport to other nodes, which tests replace.

use std::{fmt, sync::Arc};

use bramble_peering::{BoxedStream, Dial, DiskKey};
use tokio::sync::watch;

use crate::session::{Describe, Managers};

/// Opens an in-process session when this node is the leader.
pub type LocalSession = Arc<dyn Fn() -> std::io::Result<BoxedStream> + Send + Sync>;

/// The agent's transport to other nodes.
#[derive(Clone)]
pub struct Transport {
    /// Opens a connection for a session.
    pub sessions: Dial,
    /// Opens a connection for blobs.
    pub blobs: Dial,
    /// Returns this node's current description.
    pub describe: Describe,
    /// Signals new schema capabilities in the description. The leader needs them at once, because
    /// it refuses new features until it has them.
    pub capability_changes: watch::Receiver<()>,
    /// The initial managers for leader discovery.
    pub managers: Managers,
    /// Encrypts the cold start record.
    pub disk_key: DiskKey,
}

impl fmt::Debug for Transport {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("Transport")
            .field("managers", &self.managers)
            .finish_non_exhaustive()
    }
}
