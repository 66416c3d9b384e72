//! Accesses, as they are asked for and given.

use std::fmt;

use serde::{Deserialize, Serialize};

/// What a computer needs to use the cluster; certificates and key as PEM. It is not kept anywhere.
#[derive(Default, Serialize, Deserialize)]
pub struct Bundle {
    /// The certificate of the cluster's authority.
    pub ca: String,
    /// The computer's certificate.
    pub certificate: String,
    /// Its private key.
    pub key: String,
    /// The password for programs that log in to the cluster's registry and show no certificate.
    #[serde(default)]
    pub token: String,
}

impl Bundle {
    /// The files of a folder that gives a computer the access: the first three under the names that
    /// `docker` looks for to use the cluster, those below `registry` as `docker`, `podman` and `skopeo`
    /// want them to push and pull, and the token for what shows no certificate.
    pub fn files(&self) -> [(&'static str, &str); 7] {
        let Self { ca, certificate, key, token } = self;
        [
            ("ca.pem", ca),
            ("cert.pem", certificate),
            ("key.pem", key),
            ("registry/ca.crt", ca),
            ("registry/client.cert", certificate),
            ("registry/client.key", key),
            ("token", token),
        ]
    }
}

impl fmt::Debug for Bundle {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Bundle(..)")
    }
}

/// What a person wants.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewAccess {
    /// What the access is called.
    pub name: String,
    /// Whether it may look and change nothing.
    pub is_read_only: bool,
    /// How long it lasts.
    pub days: u32,
}

/// An entry of `GET /bramble/accesses`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ListedAccess {
    /// The credential's ID.
    pub id: String,
    /// Its name.
    pub name: String,
    /// Whether it grants read-only access.
    pub is_read_only: bool,
    /// When it was issued.
    pub created_at: String,
    /// When it expires.
    pub expires_at: String,
    /// Whether it has expired by the cluster's clock.
    pub has_expired: bool,
}
