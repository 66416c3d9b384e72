//! Client credentials for the cluster's API.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{CredentialId, Digest, Kind, Named, Timestamp, Version, limits};

/// All client credentials, by ID.
pub type ClientCredentials = BTreeMap<CredentialId, ClientCredential>;

/// The credentials of an API client. Its certificate only identifies them; the permissions are
/// stored here.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Access")]
pub struct ClientCredential {
    /// The credentials' ID.
    pub id: CredentialId,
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

impl ClientCredential {
    /// Whether the credentials have expired.
    pub fn has_expired(&self, now: Timestamp) -> bool {
        now >= self.expires_at
    }
}

impl Named for ClientCredential {
    type Id = CredentialId;

    const KIND: Kind = Kind::Credential;
    const LIMIT: usize = limits::CLIENT_CREDENTIALS;

    fn id(&self) -> CredentialId {
        self.id
    }

    fn version(&self) -> Version {
        self.version
    }

    fn name(&self) -> &str {
        &self.name
    }
}
