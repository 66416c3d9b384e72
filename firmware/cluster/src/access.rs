//! Client credentials for the cluster's API.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{AccessId, Digest, Kind, Named, Timestamp, Version, limits};

/// All client credentials, by ID.
pub type Accesses = BTreeMap<AccessId, Access>;

/// The credentials of an API client. Its certificate only identifies them; the permissions are
/// stored here.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Access {
    /// The credentials' ID.
    pub id: AccessId,
    /// The entry that last changed it.
    pub version: Version,
    /// The display name.
    pub name: String,
    /// The time of issue.
    pub created_at: Timestamp,
    /// The expiry time.
    pub expires_at: Timestamp,
    /// Whether the client has read-only access.
    pub is_read_only: bool,
    /// The SHA-256 of the client's public key (SubjectPublicKeyInfo).
    pub key: Digest,
    /// The SHA-256 of the token with which clients without a certificate log in to the registry.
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
    /// Whether the credentials have expired.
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
