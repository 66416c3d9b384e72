//! Client credentials.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The files of a client credential, with certificates and key in PEM. The cluster does not store
/// them.
#[derive(Default, Serialize, Deserialize)]
pub struct Bundle {
    /// The cluster's CA certificate.
    pub ca: String,
    /// The client certificate.
    pub certificate: String,
    /// Its private key.
    pub key: String,
    /// The bearer token and registry password, for clients without a certificate.
    #[serde(default)]
    pub token: String,
}

impl Bundle {
    /// The files of a credential directory: three with the names that `docker` expects, those under
    /// `registry` for pushing and pulling with `docker`, `podman` and `skopeo`, and the token.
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

/// The body of `POST /bramble/accesses`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewCredential {
    /// The credential's name.
    pub name: String,
    /// Whether it grants read-only access.
    pub is_read_only: bool,
    /// Its validity in days.
    pub days: u32,
}

/// The body of `POST /bramble/metrics/credentials`. It has its own route because an older leader
/// would ignore a new field in [`NewCredential`] and issue broader credentials.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewMetricsCredential {
    /// The credential's name.
    pub name: String,
    /// Its validity in days.
    pub days: u32,
}

/// An entry of `GET /bramble/accesses`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(default)]
pub struct ListedCredential {
    /// The credential's ID.
    pub id: String,
    /// Its name.
    pub name: String,
    /// Whether it grants read-only access.
    pub is_read_only: bool,
    /// Whether it can read only metrics.
    pub is_metrics_only: bool,
    /// When it was issued.
    pub created_at: String,
    /// When it expires.
    pub expires_at: String,
    /// Whether it has expired by the cluster's clock.
    pub has_expired: bool,
    /// Set if it was issued to a browser that signed in to the dashboard.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session: Option<BrowserSession>,
}

/// The details of a signed-in browser.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(default)]
pub struct BrowserSession {
    /// The browser, such as `Firefox`.
    pub browser: Option<String>,
    /// The operating system, such as `Android`.
    pub system: Option<String>,
    /// The address from which it signed in.
    pub address: Option<String>,
}
