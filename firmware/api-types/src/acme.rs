//! Certificates of ingress routes: `/bramble/ingress/acme`.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::open_enum::open_enum;

/// The settings and the certificates.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct AcmeStatus {
    /// The settings.
    pub settings: AcmeConfig,
    /// The certificates that the routes need.
    pub certificates: Vec<CertificateStatus>,
}

/// The settings, without the DNS token.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct AcmeConfig {
    /// Whether certificates are ordered and renewed.
    pub enabled: bool,
    /// The URL of the CA's directory.
    pub directory: String,
    /// Additional trusted CA certificates, as PEM.
    pub ca_certificates: String,
    /// The account's contact address.
    pub email: String,
    /// `cloudflare`, `desec` or `duckdns`; empty for HTTP-01.
    pub dns_provider: String,
    /// Replaces the base URL of the provider's API.
    pub dns_api: String,
    /// Replaces the leader's resolvers.
    pub dns_resolvers: Vec<String>,
    /// Domains with a wildcard certificate.
    pub wildcards: Vec<String>,
}

/// A change of the [`AcmeConfig`]. An absent field keeps its value, and an empty one is reset.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
pub struct AcmeUpdate {
    /// Enabling accepts the CA's terms of service.
    pub enabled: Option<bool>,
    /// A URL, `letsencrypt` or `letsencrypt-staging`.
    pub directory: Option<String>,
    /// Additional trusted CA certificates, as PEM.
    pub ca_certificates: Option<String>,
    /// The account's contact address.
    pub email: Option<String>,
    /// The DNS provider.
    pub dns_provider: Option<String>,
    /// Required when the provider or its URL changes. An empty token keeps the stored one.
    pub dns_token: Option<String>,
    /// The base URL of the provider's API.
    pub dns_api: Option<String>,
    /// IP addresses, with an optional port.
    pub dns_resolvers: Option<Vec<String>>,
    /// Domains, with or without `*.`.
    pub wildcards: Option<Vec<String>>,
}

/// One certificate.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct CertificateStatus {
    /// A host name or `*.domain`.
    pub name: String,
    /// Its state.
    pub state: CertificateState,
    /// When it expires (RFC 3339).
    pub expires: Option<String>,
    /// When the next renewal or retry starts (RFC 3339).
    pub renews: Option<String>,
    /// Whether an order is due or in progress.
    pub ordering: bool,
    /// The error and its remedy, or empty.
    pub message: String,
}

open_enum! {
    /// The state of a certificate.
    pub enum CertificateState {
        Valid = "valid",
        Pending = "pending",
        Failed = "failed",
        Expired = "expired",
        Off = "off",
    }
}

/// The request to renew or remove a certificate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct CertificateRequest {
    /// A routed host name, or a certificate's name.
    pub name: String,
}

/// The local CA: `/bramble/ingress/ca`. All fields are empty if there is none.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct LocalCaStatus {
    /// Whether `.local` routes and the dashboard use it.
    pub enabled: bool,
    /// The certificate that devices install, as PEM.
    pub certificate: String,
    /// That certificate's SHA-256, as browsers show it.
    pub fingerprint: String,
    /// The domain and the subnets for which it is valid.
    pub permitted: Vec<String>,
}

/// A change of the local CA.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
pub struct LocalCaUpdate {
    /// Whether to use it. Unless this is false, a missing CA is created.
    pub enabled: Option<bool>,
}

impl fmt::Debug for AcmeUpdate {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("AcmeUpdate").finish_non_exhaustive()
    }
}
