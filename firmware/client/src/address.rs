//! API endpoints: a local Unix socket, or TLS to any node.

use std::{
    fmt, io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use anyhow::{Context, Result, bail};
use rustls::{
    ClientConfig, RootCertStore,
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, pem::PemObject},
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    time::timeout,
};
use tokio_rustls::TlsConnector;

/// Used unless the command line or environment sets a host.
const DEFAULT_SOCKET: &str = "/run/bramble/bramble.sock";
/// Docker's port for TLS.
const PORT: u16 = 2376;
/// Connection timeout.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// A connection.
pub(crate) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// A node's API endpoint.
#[derive(Debug, Clone)]
pub(crate) enum Address {
    /// A local Unix socket.
    Socket(PathBuf),
    /// TLS with a client certificate.
    Node {
        /// The node's hostname or address.
        host: String,
        /// The TCP port.
        port: u16,
        /// The trusted CA and the client certificate.
        config: Arc<ClientConfig>,
    },
}

impl Address {
    /// Parses `-H` or `DOCKER_HOST`: `unix:///path`, `/path` or `[tcp://]host[:port]`. Defaults to
    /// the local socket. `certificates` is the directory written by `bramble cluster credential add`.
    pub(crate) fn parse(host: Option<&str>, certificates: Option<&Path>) -> Result<Self> {
        let host = host.filter(|host| !host.is_empty()).unwrap_or(DEFAULT_SOCKET);
        let bare = (!host.contains('/')).then_some(host);
        if let Some(node) = host.strip_prefix("tcp://").or(bare) {
            let (host, port) = split(node.trim_end_matches('/'))
                .with_context(|| format!("invalid host `{host}`: expected tcp://HOST:{PORT}"))?;
            let default = || std::env::home_dir().map(|home| home.join(".docker"));
            let directory = certificates.map(Path::to_owned).or_else(default).unwrap_or_default();
            let config = Arc::new(read_certificates(&directory)?);
            return Ok(Self::Node { host, port, config });
        }
        match host.strip_prefix("unix://") {
            Some(path) => Ok(Self::Socket(path.into())),
            None if host.starts_with('/') => Ok(Self::Socket(host.into())),
            None => bail!("invalid host `{host}`: expected unix:///path or tcp://HOST:{PORT}"),
        }
    }

    /// Opens a connection.
    pub(crate) async fn connect(&self) -> Result<Box<dyn Stream>> {
        match self {
            #[cfg(unix)]
            Self::Socket(path) => {
                let stream = tokio::net::UnixStream::connect(path).await;
                Ok(Box::new(stream.map_err(|error| self.socket_error(&error))?))
            }
            #[cfg(not(unix))]
            Self::Socket(_) => {
                bail!("{self} is not supported on this platform: use --host tcp://HOST:{PORT}")
            }
            Self::Node { host, port, config } => {
                let error_context = || format!("cannot connect to the node at {self}");
                let name = ServerName::try_from(host.clone()).with_context(error_context)?;
                let open = async {
                    let stream = bramble_http::connect(host, *port).await?;
                    TlsConnector::from(Arc::clone(config)).connect(name, stream).await
                };
                let timed_out = |_| io::Error::from(io::ErrorKind::TimedOut);
                let result = timeout(CONNECT_TIMEOUT, open).await.map_err(timed_out).flatten();
                Ok(Box::new(result.with_context(error_context)?))
            }
        }
    }

    /// Describes a failure to connect to the local socket, with the next step.
    #[cfg(unix)]
    fn socket_error(&self, error: &io::Error) -> anyhow::Error {
        let advice = if error.kind() == io::ErrorKind::PermissionDenied {
            "use sudo, or connect with --host and a credential from `bramble cluster credential add`"
        } else {
            "is `bramble daemon` running?"
        };
        anyhow::anyhow!("cannot connect to the node at {self}: {error}; {advice}")
    }
}

impl fmt::Display for Address {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Socket(path) => write!(formatter, "unix://{}", path.display()),
            Self::Node { host, port, .. } => write!(formatter, "tcp://{host}:{port}"),
        }
    }
}

/// Splits `host:port`, `host` or `[address]:port` into host and port.
fn split(node: &str) -> Option<(String, u16)> {
    let (host, port) = match node.rsplit_once(':') {
        // The colons of an IPv6 address are inside brackets.
        Some((host, port)) if !port.ends_with(']') => (host, port.parse().ok()?),
        _ => (node, PORT),
    };
    let host = host.trim_matches(['[', ']']);
    (!host.is_empty()).then(|| (host.to_owned(), port))
}

/// Reads `ca.pem`, `cert.pem` and `key.pem`, as `docker` does.
fn read_certificates(directory: &Path) -> Result<ClientConfig> {
    let advice = |name: &str| {
        let path = directory.join(name);
        format!(
            "cannot load {}: create credentials with `bramble cluster credential add` and pass their \
             directory with --cert-path",
            path.display()
        )
    };
    let mut roots = RootCertStore::empty();
    let ca = CertificateDer::from_pem_file(directory.join("ca.pem"));
    roots.add(ca.with_context(|| advice("ca.pem"))?)?;
    let certificate = CertificateDer::from_pem_file(directory.join("cert.pem"));
    let certificate = certificate.with_context(|| advice("cert.pem"))?;
    let key = PrivateKeyDer::from_pem_file(directory.join("key.pem"));
    let key = key.with_context(|| advice("key.pem"))?;
    let provider = Arc::new(bramble_http::crypto_provider());
    Ok(ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_client_auth_cert(vec![certificate], key)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn socket_and_tcp_hosts_are_parsed() {
        for host in ["unix:///run/x.sock", "/run/x.sock"] {
            let address = Address::parse(Some(host), None).expect("parse the address");
            assert_eq!(address.to_string(), "unix:///run/x.sock");
        }
        for host in [None, Some("")] {
            let address = Address::parse(host, None).expect("the default socket");
            assert_eq!(address.to_string(), format!("unix://{DEFAULT_SOCKET}"));
        }
        assert!(Address::parse(Some("ssh://pi"), None).is_err());
        let result =
            Address::parse(Some("tcp://10.0.0.1:2376"), Some(Path::new("/proc/self/missing")));
        let error = result.expect_err("missing certificates").to_string();
        assert!(error.contains("/proc/self/missing/ca.pem"), "{error}");
    }

    #[test]
    fn a_socket_permission_error_suggests_sudo() {
        let address = Address::Socket("/x.sock".into());
        let message = |kind: io::ErrorKind| address.socket_error(&kind.into()).to_string();
        let denied = message(io::ErrorKind::PermissionDenied);
        assert!(denied.contains("use sudo") && !denied.contains("daemon"), "{denied}");
        let missing = message(io::ErrorKind::NotFound);
        assert!(missing.ends_with("is `bramble daemon` running?"), "{missing}");
    }

    #[test]
    fn the_port_defaults_to_dockers() {
        let node = |host: &str, port| Some((host.to_owned(), port));
        assert_eq!(split("bramble.local"), node("bramble.local", 2376));
        assert_eq!(split("10.0.0.1:99"), node("10.0.0.1", 99));
        assert_eq!(split("[fd00::1]"), node("fd00::1", 2376));
        assert_eq!(split("[fd00::1]:99"), node("fd00::1", 99));
        assert_eq!((split(""), split("pi:"), split(":99")), (None, None, None));
    }

    #[test]
    fn a_bare_host_uses_tls() {
        let parsed = Address::parse(Some("10.67.0.1"), Some(Path::new("/proc/self/missing")));
        let error = parsed.expect_err("missing certificates").to_string();
        assert!(error.contains("ca.pem"), "{error}");
    }
}
