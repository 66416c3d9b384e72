//! Registries: where images come from and go to (OCI distribution specification 1.1).
//!
//! [`Registries`] knows how each of them is reached. A [`Session`] speaks with one about one
//! repository: it logs in when asked to, and keeps its connection and its token. What is asked, and
//! what is made of the answer, is whoever holds the session's: [`RegistrySource`] gives blobs.
//!
//! A registry is a stranger. Its answers are bounded in size and time, its redirections never lead
//! from TLS to none, and credentials go to nobody but itself and whom it names for logging in.

mod backoff;
mod challenge;
mod inspect;
mod refusal;
mod resolve;
mod session;
mod source;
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

pub(crate) use self::backoff::Backoff;
pub use self::{
    refusal::{PullRefused, RegistryError},
    resolve::Resolved,
    session::{Answer, Call, Content, Session},
    source::RegistrySource,
};

/// The registry that names without one mean, and where it really is.
const DOCKER_HUB: (&str, &str) = ("docker.io", "registry-1.docker.io");

/// What a person says of registries.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RegistryOptions {
    /// Registries that may use unverified TLS or HTTP, as `host` or `host:port`. Loopback always may.
    pub insecure: Vec<String>,
    /// `https://host[:port]` each: asked before Docker Hub for what is Docker Hub's.
    pub mirrors: Vec<String>,
    /// Authorities that sign registries' certificates, beside those that browsers trust.
    pub authorities: Vec<CertificateDer<'static>>,
    /// Who leads to them, where the home has no way out of its own.
    pub proxies: Proxies,
}

/// The certificates of an authority cannot be read.
#[derive(Debug, thiserror::Error)]
#[error("no valid certificate found in {}", path.display())]
pub struct ReadAuthorityError {
    /// From which file.
    pub path: PathBuf,
    /// Why not; `None` if it holds none.
    #[source]
    source: Option<pem::Error>,
}

impl RegistryOptions {
    /// Trusts the authorities of a PEM file, too.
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

/// How registries are reached. Cheap to clone.
#[derive(Clone, Default)]
pub struct Registries(Arc<Inner>);

#[derive(Default)]
struct Inner {
    options: RegistryOptions,
    connector: Connector,
}

impl fmt::Debug for Registries {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("Registries").field(&self.0.options).finish()
    }
}

/// Who logs in to a registry. Never printed.
#[derive(Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Credentials {
    /// The user's name.
    pub username: String,
    /// The password, or a token that serves as one.
    pub password: String,
    /// A token that a registry gave at log-in; it takes the place of both.
    #[serde(rename = "identitytoken")]
    pub identity_token: String,
}

impl Credentials {
    /// Reads them from JSON, as Docker writes it; `None` if they are nobody's.
    pub fn read(json: &[u8]) -> Option<Self> {
        serde_json::from_slice(json).ok().filter(|read: &Self| !read.is_nobody())
    }

    /// Whether they say nothing.
    pub fn is_nobody(&self) -> bool {
        self.username.is_empty() && self.identity_token.is_empty()
    }

    /// Writes them for [`Self::read`].
    pub fn write(&self) -> Vec<u8> {
        serde_json::to_vec(self).unwrap_or_default()
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Credentials(..)")
    }
}

/// What a session is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// Reading.
    Pull,
    /// Reading and writing.
    Push,
}

impl Registries {
    /// Registries as a person wants them reached.
    pub fn new(options: RegistryOptions) -> Self {
        let connector = Connector::new(options.proxies.clone(), &options.authorities);
        Self(Arc::new(Inner { options, connector }))
    }

    /// The registries' proxies and CAs, for other outgoing requests.
    pub fn connector(&self) -> &Connector {
        &self.0.connector
    }

    /// Requests the file at a URL, with the registries' proxies and CAs but no credentials.
    pub async fn download(&self, address: &str) -> Result<Answer, DownloadError> {
        let (server, response) =
            Client::new(self.0.connector.clone()).download(address, Redirects::Any).await?;
        Ok(Answer::new(server.to_string(), response))
    }

    /// A conversation about the repository of `name`. Nobody is asked yet.
    pub fn session(
        &self,
        name: &ImageName,
        credentials: Option<Credentials>,
        access: Access,
    ) -> Session {
        let (registry, path) = split(name);
        let host = if registry == DOCKER_HUB.0 { DOCKER_HUB.1 } else { registry };
        let origin = self.origin(host);
        Session::new(self.clone(), registry, path, origin, credentials, access)
    }

    /// Conversations with all who may have what `name` means: mirrors first, the registry last.
    pub fn sessions(&self, name: &ImageName, credentials: Option<Credentials>) -> Vec<Session> {
        let mut sessions = self.mirrors(name);
        sessions.push(self.session(name, credentials, Access::Pull));
        sessions
    }

    /// The mirrors that may have what `name` means. They get no credentials.
    fn mirrors(&self, name: &ImageName) -> Vec<Session> {
        let (registry, path) = split(name);
        let mirrors = self.0.options.mirrors.iter().filter(|_| registry == DOCKER_HUB.0);
        let mirrors = mirrors.filter_map(|mirror| {
            let host = mirror.trim_end_matches('/');
            let host = host.strip_prefix("https://").or_else(|| host.strip_prefix("http://"))?;
            let origin = Origin::parse(host, mirror.starts_with("https://"))?;
            Some(Session::new(self.clone(), host, path, Some(origin), None, Access::Pull))
        });
        mirrors.collect()
    }

    /// A conversation about no repository: to see whether credentials are right.
    pub fn login(&self, registry: &str, credentials: Credentials) -> Session {
        let registry = registry_of_login(registry);
        let host = if registry == DOCKER_HUB.0 { DOCKER_HUB.1 } else { registry };
        Session::new(self.clone(), registry, "", self.origin(host), Some(credentials), Access::Pull)
    }

    fn origin(&self, host: &str) -> Option<Origin> {
        Origin::parse(host, !self.may_be_plain(host))
    }

    /// Whether a registry may be spoken to without TLS.
    fn may_be_plain(&self, host: &str) -> bool {
        Origin::parse(host, true)
            .is_some_and(|origin| origin.is_loopback() || origin.is_among(&self.0.options.insecure))
    }

    fn client(&self) -> Client {
        Client::new(self.0.connector.clone().with_insecure(&self.0.options.insecure))
    }
}

/// The registry that `docker login` means by an address, as names of images have it. Docker Hub has several.
pub fn registry_of_login(address: &str) -> &str {
    let address = address.strip_prefix("https://").unwrap_or(address);
    let address = address.strip_prefix("http://").unwrap_or(address);
    match address.split('/').next().unwrap_or_default() {
        "" | "index.docker.io" | "registry-1.docker.io" => DOCKER_HUB.0,
        other => other,
    }
}

/// The registry and the repository's path there.
fn split(name: &ImageName) -> (&str, &str) {
    name.repository().split_once('/').unwrap_or_else(|| (DOCKER_HUB.0, name.repository()))
}

#[cfg(test)]
mod tests;
