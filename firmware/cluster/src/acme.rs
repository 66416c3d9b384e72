//! Certificates of ingress routes, and everything that a new leader needs to continue an order.
//!
//! Times here are wall-clock times, because the CA and browsers validate certificates against them.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    sync::Arc,
};

use serde::{Deserialize, Serialize};

use crate::{Content, Timestamp};

/// The replicated state of the ACME client.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Acme {
    /// The administrator's settings.
    pub settings: AcmeSettings,
    /// Counts the changes of the settings.
    pub generation: u64,
    /// The account at the configured CA.
    pub account: Option<AcmeAccount>,
    /// By certificate name: a host name or `*.domain`. An entry outlives its route.
    pub entries: BTreeMap<String, Arc<AcmeEntry>>,
    /// The issuer for `.local` names, which no ACME server signs.
    pub local_ca: Option<Arc<LocalCa>>,
}

/// The CA that the administrator installs on devices. It is unrelated to the one that nodes trust.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocalCa {
    /// Counts the writes.
    pub revision: u64,
    /// Whether it issues certificates. A disabled CA has none.
    pub is_enabled: bool,
    /// The certificate that devices install, as PEM. Its key is not kept.
    pub root: String,
    /// The intermediate that signs.
    pub issuer: Certificate,
    /// By host name: the names and addresses that a certificate covers, and the certificate.
    pub certificates: BTreeMap<String, (BTreeSet<String>, Certificate)>,
}

/// Where and how certificates are ordered.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcmeSettings {
    /// Whether the leader orders and renews certificates.
    pub is_enabled: bool,
    /// The URL of the CA's directory.
    pub directory: String,
    /// Additional trusted CA certificates for outgoing requests, as PEM.
    pub ca_certificates: String,
    /// The account's contact address, or empty.
    pub email: String,
    /// Selects DNS-01 instead of HTTP-01.
    pub dns: Option<AcmeDns>,
    /// Domains whose direct subdomains share one certificate.
    pub wildcards: BTreeSet<String>,
}

/// Access to a DNS provider.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcmeDns {
    /// The provider.
    pub provider: DnsProvider,
    /// Its API token.
    pub token: Content,
    /// The base URL of its API, or empty for the provider's own.
    pub api: String,
    /// Replaces the leader's resolvers.
    pub resolvers: Vec<SocketAddr>,
}

/// A supported DNS provider.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum DnsProvider {
    /// Cloudflare.
    Cloudflare,
    /// deSEC.
    Desec,
    /// DuckDNS.
    DuckDns,
}

/// An account at a CA.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcmeAccount {
    /// Its URL.
    pub url: String,
    /// Its private key, as PKCS #8.
    pub key: Content,
    /// The contact address that the CA has.
    pub email: String,
}

/// The state of one certificate name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcmeEntry {
    /// Counts the writes; 0 before the first.
    pub revision: u64,
    /// The latest certificate.
    pub certificate: Option<Certificate>,
    /// The unfinished order.
    pub order: Option<AcmeOrder>,
    /// The challenge response that may be published.
    pub challenge: Option<AcmeChallenge>,
    /// Why the last attempt failed.
    pub failure: Option<AcmeFailure>,
    /// Whether the administrator requested a renewal.
    pub is_requested: bool,
    /// When the configured CA issued the last few certificates, oldest first.
    pub issued: Vec<Timestamp>,
}

/// A certificate with its key.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Certificate {
    /// The certificate and its intermediates, as PEM.
    pub chain: String,
    /// The private key, as PEM.
    pub key: Content,
    /// The start of its validity.
    pub not_before: Timestamp,
    /// The end of its validity.
    pub not_after: Timestamp,
    /// The directory of the CA that issued it.
    pub directory: String,
    /// When the CA suggests renewing it (ARI, RFC 9773).
    pub window: Option<(Timestamp, Timestamp)>,
}

/// An order. It is stored before it is finalized, so any leader can collect the certificate.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcmeOrder {
    /// Its URL.
    pub url: String,
    /// The private key of the future certificate, as PEM.
    pub key: Content,
}

/// The response to a challenge.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AcmeChallenge {
    /// A file that every proxy serves.
    Http {
        /// The file's name.
        token: String,
        /// Its content.
        key_authorization: String,
    },
    /// A TXT record. It is stored before it is created, so any leader can remove it.
    Dns {
        /// The record's name, after following CNAME records.
        name: String,
        /// Its value.
        value: String,
        /// The provider that has it, even if the settings have changed since.
        dns: AcmeDns,
    },
}

/// A failed attempt.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcmeFailure {
    /// When it failed.
    pub at: Timestamp,
    /// The number of consecutive failures.
    pub count: u32,
    /// The cause and the next step.
    pub message: String,
    /// The time that a server named in `Retry-After`.
    pub retry_after: Option<Timestamp>,
}

/// A change, with the generation of the settings that it was planned against.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcmeCommand {
    /// The expected [`Acme::generation`].
    pub generation: u64,
    /// The change.
    pub change: AcmeChange,
}

/// A change of the [`Acme`] state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AcmeChange {
    /// Replaces the settings.
    Configure(AcmeSettings),
    /// Replaces the account.
    SetAccount {
        /// The expected URL of the current account.
        previous: Option<String>,
        /// The new account.
        account: Option<AcmeAccount>,
    },
    /// Replaces an entry, if it still has the revision of `entry`.
    Put {
        /// The certificate name.
        name: String,
        /// The new content.
        entry: Box<AcmeEntry>,
    },
    /// Removes an entry.
    Forget {
        /// The certificate name.
        name: String,
        /// The expected revision.
        revision: u64,
    },
    /// Requests a certificate now.
    Renew(String),
    /// Replaces or removes the local CA, if it still has this revision; 0 if there is none.
    SetLocalCa(u64, Option<Arc<LocalCa>>),
}

impl Acme {
    /// The certificate to serve for a host name. After a change of the wildcards, the previous
    /// certificate serves until there is a later one.
    pub fn certificate_for(&self, host: &str) -> Option<&Certificate> {
        let wildcard = host.split_once('.').map(|(_, domain)| format!("*.{domain}"));
        let entries = [self.entries.get(host), wildcard.and_then(|name| self.entries.get(&name))];
        let certificates = entries.into_iter().filter_map(|entry| entry?.certificate.as_ref());
        certificates.max_by_key(|it| (it.directory == self.settings.directory, it.not_after))
    }
}

impl LocalCa {
    /// The name of the dashboard's certificate. No route can have it.
    pub const DASHBOARD: &str = "bramble.local";

    /// The certificate of a route or the dashboard.
    pub fn certificate(&self, name: &str) -> Option<&Certificate> {
        self.certificates.get(name).map(|(_, certificate)| certificate)
    }
}

impl AcmeSettings {
    /// The name of the certificate that is ordered for a host name.
    pub fn certificate_name(&self, host: &str) -> String {
        match host.split_once('.') {
            Some((_, domain)) if self.wildcards.contains(domain) => format!("*.{domain}"),
            _ => host.to_owned(),
        }
    }
}

impl DnsProvider {
    /// All providers.
    pub const ALL: [Self; 3] = [Self::Cloudflare, Self::Desec, Self::DuckDns];

    /// The name in the API and on the command line.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Cloudflare => "cloudflare",
            Self::Desec => "desec",
            Self::DuckDns => "duckdns",
        }
    }
}
