//! The admin password, which grants access from any client.

use std::{fmt, time::Duration};

use serde::{Deserialize, Serialize};

use crate::{ClusterState, Timestamp};

/// How long after bootstrap a visitor may set the first admin password.
pub const FIRST_VISIT: Duration = Duration::from_secs(3_600);

/// A password hash: PBKDF2 with HMAC-SHA-256.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PasswordHash {
    /// The iteration count, which slows brute-force attacks.
    pub rounds: u32,
    /// Random, so that equal passwords have different hashes.
    pub salt: [u8; 16],
    /// The result.
    pub hash: [u8; 32],
}

impl fmt::Debug for PasswordHash {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("PasswordHash(..)")
    }
}

impl ClusterState {
    /// The admin password's hash, if one is set.
    pub const fn owner_password(&self) -> Option<&PasswordHash> {
        self.owner_password.as_ref()
    }

    /// Whether a visitor may set the admin password: none is set and the cluster is new.
    pub fn is_first_visit(&self, now: Timestamp) -> bool {
        let founded_at = self.cluster().map(|cluster| cluster.created_at);
        self.owner_password.is_none()
            && founded_at.is_some_and(|founded_at| now.since(founded_at) < FIRST_VISIT)
    }
}
