//! Opens connections: directly, through a `CONNECT` tunnel, or to a forwarding proxy.

use std::{
    error::Error,
    io, iter,
    pin::Pin,
    sync::{Arc, OnceLock},
    task::{Context, Poll},
    time::Duration,
};

use hyper::{
    Uri,
    rt::{Read, ReadBufCursor, Write},
};
use hyper_rustls::HttpsConnector;
use hyper_util::client::legacy::connect::{Connected, Connection, proxy::Tunnel};
use rustls::{ClientConfig, pki_types::CertificateDer};
use tokio::time::timeout;
use tower::{BoxError, Service, ServiceExt};

use crate::{Origin, Proxies, tcp::TcpConnector, tls};

/// Covers name resolution, the proxy and the TLS handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);

/// The proxies and trusted CAs of a [`Client`](crate::Client). Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Connector {
    pub(crate) proxies: Arc<Proxies>,
    authorities: Arc<[CertificateDer<'static>]>,
    /// Built on first use, because most nodes rarely connect.
    tls: Arc<OnceLock<Arc<ClientConfig>>>,
    /// Servers whose certificates are not verified; `None` verifies loopback servers too.
    insecure: Option<Arc<[String]>>,
}

/// An open connection.
pub struct Stream {
    io: Box<dyn Io>,
    /// Whether requests need an absolute URL, because a proxy forwards them.
    is_forwarded: bool,
}

trait Io: Read + Write + Send + Unpin {}
impl<T: Read + Write + Send + Unpin> Io for T {}

impl Connector {
    /// Trusts `authorities` in addition to the CAs that browsers trust.
    pub fn new(proxies: Proxies, authorities: &[CertificateDer<'static>]) -> Self {
        Self {
            proxies: Arc::new(proxies),
            authorities: authorities.into(),
            tls: Arc::default(),
            insecure: None,
        }
    }

    /// A connector with the same proxies that also trusts `authorities`.
    #[must_use]
    pub fn with_authorities(&self, authorities: &[CertificateDer<'static>]) -> Self {
        let authorities = self.authorities.iter().chain(authorities).cloned().collect();
        Self { authorities, tls: Arc::default(), ..self.clone() }
    }

    /// Accepts any certificate from loopback and from `hosts`, each `host` or `host:port`.
    #[must_use]
    pub fn with_insecure(self, hosts: &[String]) -> Self {
        Self { insecure: Some(hosts.into()), ..self }
    }

    /// Whether a connection to a server can be opened. It sends no request.
    pub async fn reaches(&self, server: Uri) -> bool {
        self.clone().call(server).await.is_ok()
    }

    async fn connect(self, server: Uri) -> Result<Stream, BoxError> {
        let origin = Origin::of(&server).ok_or("invalid URL")?;
        let is_insecure = self
            .insecure
            .as_ref()
            .is_some_and(|hosts| origin.is_loopback() || origin.is_among(hosts));
        let tls = if is_insecure { Arc::new(tls::unverified_config()?) } else { self.tls() };
        let Some(proxy) = self.proxies.select(&origin) else {
            let direct = HttpsConnector::from((TcpConnector, tls));
            return Ok(Stream { io: Box::new(direct.oneshot(server).await?), is_forwarded: false });
        };
        let direct = HttpsConnector::from((TcpConnector, self.tls()));
        let address = proxy.origin.to_string();
        let proxy_uri: Uri = address.parse()?;
        let name_proxy = move |error: BoxError| {
            let cause = root_cause(&*error);
            io::Error::new(cause.kind(), format!("the proxy {address}: {cause}"))
        };
        if !origin.is_secure {
            let io = direct.oneshot(proxy_uri).await.map_err(name_proxy)?;
            return Ok(Stream { io: Box::new(io), is_forwarded: true });
        }
        let mut tunnel = Tunnel::new(proxy_uri, direct);
        if let Some(authorization) = proxy.authorization.clone() {
            tunnel = tunnel.with_auth(authorization);
        }
        let tunnel = tunnel.map_err(move |error| name_proxy(error.into()));
        let io = HttpsConnector::from((tunnel, tls)).oneshot(server).await?;
        Ok(Stream { io: Box::new(io), is_forwarded: false })
    }

    /// The TLS configuration, for protocols other than HTTP.
    pub fn tls(&self) -> Arc<ClientConfig> {
        Arc::clone(self.tls.get_or_init(|| {
            let known = webpki_root_certs::TLS_SERVER_ROOT_CERTS.iter();
            let roots = known.chain(&*self.authorities).cloned().collect();
            Arc::new(tls::tls_config(roots).expect("the built-in CAs are valid"))
        }))
    }
}

impl Service<Uri> for Connector {
    type Response = Stream;
    type Error = BoxError;
    type Future = Pin<Box<dyn Future<Output = Result<Stream, BoxError>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, server: Uri) -> Self::Future {
        let connecting = timeout(CONNECT_TIMEOUT, self.clone().connect(server));
        let timed_out = |_| io::Error::new(io::ErrorKind::TimedOut, "connection timed out");
        Box::pin(async move { connecting.await.map_err(timed_out)? })
    }
}

impl std::fmt::Debug for Stream {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Stream(..)")
    }
}

impl Connection for Stream {
    fn connected(&self) -> Connected {
        Connected::new().proxy(self.is_forwarded)
    }
}

impl Read for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(context, buffer)
    }
}

impl Write for Stream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(context)
    }
}

/// The innermost error. The outer ones only name hyper's layers, such as `client error (Connect)`.
pub(crate) fn root_cause(error: &(dyn Error + 'static)) -> io::Error {
    let cause = iter::successors(Some(error), |error| (*error).source()).last().unwrap_or(error);
    let kind = cause.downcast_ref().map_or(io::ErrorKind::Other, io::Error::kind);
    io::Error::new(kind, cause.to_string())
}
