//! Cluster backups.

use serde::{Deserialize, Serialize};

/// The request header that carries the recovery key, which must not appear in a URL.
pub const RECOVERY_KEY_HEADER: &str = "bramble-recovery-key";

/// The result of a restore.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Restored {
    /// When the backup was taken (RFC 3339).
    pub taken_at: String,
    /// The number of services.
    pub services: usize,
    /// The number of stored stacks.
    pub stacks: usize,
    /// The number of images.
    pub images: usize,
    /// The names of the volumes and bind mounts whose data has yet to be restored.
    pub waiting_volumes: Vec<String>,
    /// What was not restored, or needs attention.
    pub warnings: Vec<String>,
}
