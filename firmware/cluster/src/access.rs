//! Accesses: the computers that are no boards and may use the cluster's API.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{AccessId, Digest, Kind, Named, Timestamp, Version, limits};

/// The accesses that there are.
pub type Accesses = BTreeMap<AccessId, Access>;

/// The right of a computer that is no board to use the cluster's API. The computer shows a
/// certificate that names the access; what it may do stands here alone.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Access {
    /// Which access this is.
    pub id: AccessId,
    /// The entry that last changed it.
    pub version: Version,
    /// What people call it.
    pub name: String,
    /// When it was given.
    pub created_at: Timestamp,
    /// When it runs out.
    pub expires_at: Timestamp,
    /// Whether it may look and change nothing.
    pub is_read_only: bool,
    /// The SHA-256 of the public key (SubjectPublicKeyInfo) that the computer has.
    pub key: Digest,
    /// The SHA-256 of the token by which programs log in to the cluster's registry that show no
    /// certificate.
    pub token: Option<Digest>,
    /// Set if the credentials can read only metrics. `key` and `token` then match nothing, so code that
    /// does not know this field rejects the credentials instead of granting more.
    pub metrics_only: Option<MetricsDigests>,
}

/// Identifies the holder of metrics-only credentials.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct MetricsDigests {
    /// The SHA-256 of the public key.
    pub key: Digest,
    /// The SHA-256 of the bearer token.
    pub token: Digest,
}

impl Access {
    /// Whether it has run out.
    pub fn has_expired(&self, now: Timestamp) -> bool {
        now >= self.expires_at
    }
}

impl Named for Access {
    type Id = AccessId;

    const KIND: Kind = Kind::Access;
    const LIMIT: usize = limits::ACCESSES;

    fn id(&self) -> AccessId {
        self.id
    }

    fn version(&self) -> Version {
        self.version
    }

    fn name(&self) -> &str {
        &self.name
    }
}
