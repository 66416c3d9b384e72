//! `[images]`: registry access.

use std::{fmt, path::PathBuf};

use serde::{Deserialize, Deserializer, de::Error};

use super::validation::{mirrors, proxy, registries};

/// `[images]`
#[derive(Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ImagesConfig {
    /// Registries that may use unverified TLS or HTTP, `host` or `host:port` each.
    #[serde(deserialize_with = "registries")]
    pub insecure_registries: Vec<String>,
    /// Mirrors that are tried before Docker Hub: `https://host[:port]` each.
    #[serde(deserialize_with = "mirrors")]
    pub mirrors: Vec<String>,
    /// The PEM file of a CA to trust for registries, in addition to the public CAs.
    pub ca: Option<PathBuf>,
    /// The proxy for registries and build downloads, on a LAN without direct internet access:
    /// `http://[user:password@]host:port`.
    #[serde(deserialize_with = "proxy")]
    pub proxy: Option<String>,
    /// Hosts that bypass the proxy: names, `.domains`, addresses, subnets.
    pub no_proxy: Vec<String>,
    /// The limit for the unpacked layers of one image, in bytes.
    #[serde(deserialize_with = "size")]
    pub max_unpacked_size: Option<u64>,
}

fn size<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<u64>, D::Error> {
    match bramble_units::parse_size(&String::deserialize(deserializer)?) {
        Some(bytes) if bytes >= 1 << 20 => Ok(Some(bytes)),
        _ => Err(D::Error::custom("invalid size: expected at least 1MiB, such as \"16GiB\"")),
    }
}

/// Omits the proxy, whose URL may contain a password.
impl fmt::Debug for ImagesConfig {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("ImagesConfig")
            .field("insecure_registries", &self.insecure_registries)
            .field("mirrors", &self.mirrors)
            .field("ca", &self.ca)
            .field("no_proxy", &self.no_proxy)
            .field("max_unpacked_size", &self.max_unpacked_size)
            .finish_non_exhaustive()
    }
}
