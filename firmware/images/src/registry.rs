//! The registry client (OCI distribution specification 1.1).
//!
//! [`Registries`] holds the connection settings. A [`Session`] accesses one repository,
//! authenticates on demand, and reuses its connection and token. Callers build the requests and
//! interpret the responses; for example, [`RegistrySource`] downloads blobs.
//!
//! Every question about an image's name goes through a [`Lookup`]. A failed one is unknown, unless
//! [`RegistryError::is_answer`].
//!
//! Registries are untrusted. Responses have size and time limits, redirects never downgrade from
//! TLS, and credentials go only to the registry and its token service.

mod backoff;
mod challenge;
mod documents;
mod error;
mod lookup;
mod server;
mod session;
mod source;
mod tags;
mod token;

use std::{
    fmt,
    path::{Path, PathBuf},
    sync::Arc,
};

use bramble_cluster::ImageName;
use bramble_http::{Client, Connector, Origin, Redirects};
pub use bramble_http::{DownloadError, ParseProxyError, Proxies};
use rustls::pki_types::{
    CertificateDer,
    pem::{self, PemObject},
};
use serde::{Deserialize, Serialize};

pub(crate) use self::{backoff::Backoff, documents::Documents};
pub use self::{
    error::{PullRefused, RegistryError},
    lookup::{Lookup, Resolved},
    session::{Call, Content, RegistryResponse, Session},
    source::RegistrySource,
};
use self::{server::Servers, tags::Listings};

/// The default registry's name and its actual host.
const DOCKER_HUB: (&str, &str) = ("docker.io", "registry-1.docker.io");

/// The user's registry settings.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RegistryOptions {
    /// Registries that may use unverified TLS or HTTP, as `host` or `host:port`. Loopback always
    /// may.
    pub insecure: Vec<String>,
    /// Docker Hub mirrors as `https://host[:port]`, tried before Docker Hub.
    pub mirrors: Vec<String>,
    /// CAs to trust in addition to the public roots.
    pub authorities: Vec<CertificateDer<'static>>,
    /// Proxies for networks without direct internet access.
    pub proxies: Proxies,
}

/// A CA file cannot be read.
#[derive(Debug, thiserror::Error)]
#[error("no valid certificate found in {}", path.display())]
pub struct ReadAuthorityError {
    /// The file.
    pub path: PathBuf,
    /// The cause, or `None` if the file has no certificates.
    #[source]
    source: Option<pem::Error>,
}

impl RegistryOptions {
    /// Adds the CAs in a PEM file.
    pub fn add_authorities(&mut self, path: &Path) -> Result<(), ReadAuthorityError> {
        let error = |source| ReadAuthorityError { path: path.to_owned(), source };
        let read = CertificateDer::pem_file_iter(path).and_then(Iterator::collect);
        let certificates: Vec<_> = read.map_err(|source| error(Some(source)))?;
        if certificates.is_empty() {
            return Err(error(None));
        }
        self.authorities.extend(certificates);
        Ok(())
    }
}

/// Connection settings for registries. Cheap to clone.
#[derive(Clone, Default)]
pub struct Registries(Arc<Inner>);

#[derive(Default)]
struct Inner {
    options: RegistryOptions,
    connector: Connector,
    documents: Documents,
    servers: Servers,
    listings: Listings,
}

impl fmt::Debug for Registries {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("Registries").field(&self.0.options).finish()
    }
}

/// Registry credentials. Redacted in debug output.
#[derive(Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Credentials {
    /// The user's name.
    pub username: String,
    /// The password, or a token that serves as one.
    pub password: String,
    /// A refresh token from the registry, which replaces the user name and password.
    #[serde(rename = "identitytoken")]
    pub identity_token: String,
    /// The only registry that may receive the credentials. Empty means the registry of the image
    /// that they were supplied with.
    #[serde(rename = "serveraddress", skip_serializing_if = "String::is_empty")]
    pub server_address: String,
}

impl Credentials {
    /// Parses Docker's JSON format. Returns `None` if it is invalid or anonymous.
    pub fn read(json: &[u8]) -> Option<Self> {
        serde_json::from_slice(json).ok().filter(|read: &Self| !read.is_anonymous())
    }

    /// Whether the credentials are empty.
    pub fn is_anonymous(&self) -> bool {
        self.username.is_empty() && self.identity_token.is_empty()
    }

    /// Whether the credentials may be sent to a registry, as [`ImageName::registry`] names it.
    pub fn is_for(&self, registry: &str) -> bool {
        self.server_address.is_empty()
            || ImageName::registry_of_login(&self.server_address) == registry
    }

    /// Encodes the credentials for [`Self::read`].
    pub fn write(&self) -> Vec<u8> {
        serde_json::to_vec(self).unwrap_or_default()
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Credentials(..)")
    }
}

/// The permissions that a session requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// Read access.
    Pull,
    /// Read and write access.
    Push,
}

impl Registries {
    /// Applies the user's settings.
    pub fn new(options: RegistryOptions) -> Self {
        let connector = Connector::new(options.proxies.clone(), &options.authorities);
        Self(Arc::new(Inner { options, connector, ..Inner::default() }))
    }

    /// See [`RegistryOptions::insecure`].
    pub fn insecure(&self) -> &[String] {
        &self.0.options.insecure
    }

    /// The registries' proxies and CAs, for other outgoing requests.
    pub fn connector(&self) -> &Connector {
        &self.0.connector
    }

    pub(crate) fn documents(&self) -> &Documents {
        &self.0.documents
    }

    /// Requests the file at a URL, with the registries' proxies and CAs but no credentials.
    pub async fn download(&self, address: &str) -> Result<RegistryResponse, DownloadError> {
        let (server, response) =
            Client::new(self.0.connector.clone()).download(address, Redirects::Any).await?;
        Ok(RegistryResponse::new(server.to_string(), response))
    }

    /// Creates a session for the repository of `name`, without connecting.
    pub fn session(
        &self,
        name: &ImageName,
        credentials: Option<Credentials>,
        access: Access,
    ) -> Session {
        let (registry, path) = split(name);
        let host = if registry == DOCKER_HUB.0 { DOCKER_HUB.1 } else { registry };
        let origin = self.origin(host);
        let credentials = credentials.filter(|it| it.is_for(&name.registry()));
        Session::new(self.clone(), registry, path, origin, credentials, access)
    }

    /// Creates pull sessions for `name`: mirrors first, then the registry.
    pub fn sessions(&self, name: &ImageName, credentials: Option<Credentials>) -> Vec<Session> {
        let mut sessions = self.mirrors(name);
        sessions.push(self.session(name, credentials, Access::Pull));
        sessions
    }

    /// Sessions for the mirrors that apply to `name`. They get no credentials.
    fn mirrors(&self, name: &ImageName) -> Vec<Session> {
        let (registry, path) = split(name);
        let mirrors = self.0.options.mirrors.iter().filter(|_| registry == DOCKER_HUB.0);
        let mirrors = mirrors.filter_map(|mirror| {
            let host = mirror.trim_end_matches('/');
            let host = host.strip_prefix("https://").or_else(|| host.strip_prefix("http://"))?;
            let origin = Origin::parse(host, mirror.starts_with("https://"))?;
            Some(
                Session::new(self.clone(), host, path, Some(origin), None, Access::Pull)
                    .into_mirror(),
            )
        });
        mirrors.collect()
    }

    /// Creates a session without a repository, for checking credentials.
    pub fn login(&self, registry: &str, credentials: Credentials) -> Session {
        let registry = &*ImageName::registry_of_login(registry);
        let host = if registry == DOCKER_HUB.0 { DOCKER_HUB.1 } else { registry };
        Session::new(self.clone(), registry, "", self.origin(host), Some(credentials), Access::Pull)
    }

    fn origin(&self, host: &str) -> Option<Origin> {
        Origin::parse(host, !self.allows_http(host))
    }

    /// Whether a registry may be used without TLS.
    fn allows_http(&self, host: &str) -> bool {
        Origin::parse(host, true)
            .is_some_and(|origin| origin.is_loopback() || origin.is_among(&self.0.options.insecure))
    }

    fn client(&self) -> Client {
        Client::new(self.0.connector.clone().with_insecure(&self.0.options.insecure))
    }
}

/// The registry and the repository's path there.
fn split(name: &ImageName) -> (&str, &str) {
    name.repository().split_once('/').unwrap_or_else(|| (DOCKER_HUB.0, name.repository()))
}

#[cfg(test)]
mod tests;
