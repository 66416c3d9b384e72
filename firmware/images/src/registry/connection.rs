//! Connections to registries, and to those whom they send us to.

use std::{io, time::Duration};

use bytes::Bytes;
use http_body_util::combinators::UnsyncBoxBody;
use hyper::{Request, Response, body::Incoming, client::conn::http1::SendRequest, header};
use hyper_util::rt::TokioIo;
use rustls::pki_types::ServerName;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
    time::timeout,
};
use tokio_rustls::TlsConnector;

use super::{Registries, origin::Origin, proxy::Proxy};

/// How long it may take to reach a server.
const CONNECT_TIME: Duration = Duration::from_secs(15);
/// How long a server may take to begin its answer.
const ANSWER_TIME: Duration = Duration::from_secs(60);
/// Connections that are kept for the next request: a registry's, and that of whoever has its blobs.
const KEPT: usize = 2;

/// What a request carries.
pub(super) type Body = UnsyncBoxBody<Bytes, io::Error>;

/// Connections, kept from one request to the next.
#[derive(Debug, Default)]
pub(super) struct Connections {
    idle: Vec<(Origin, SendRequest<Body>)>,
}

/// A request got no answer.
#[derive(Debug)]
pub(super) struct Unanswered {
    pub(super) source: io::Error,
    /// Whether it went by a connection that was kept, and may have been closed long ago.
    pub(super) was_kept: bool,
}

impl Connections {
    /// Sends a request and waits for the beginning of the answer.
    pub(super) async fn send(
        &mut self,
        registries: &Registries,
        origin: &Origin,
        request: Request<Body>,
    ) -> Result<Response<Incoming>, Unanswered> {
        let (mut sender, was_kept) = match self.kept(origin).await {
            Some(sender) => (sender, true),
            None => {
                let connected = timeout(CONNECT_TIME, connect(registries, origin)).await;
                let connected = connected.unwrap_or_else(|_| Err(late("connection timed out")));
                (connected.map_err(|source| Unanswered { source, was_kept: false })?, false)
            }
        };
        let request = match registries.proxies().way_to(origin) {
            Some(proxy) if !origin.is_secure => through(request, origin, proxy),
            _ => request,
        };
        let answered = timeout(ANSWER_TIME, sender.send_request(request)).await;
        let answer = match answered {
            Ok(answer) => answer.map_err(io::Error::other),
            Err(_) => Err(late("no response")),
        };
        let answer = answer.map_err(|source| Unanswered { source, was_kept })?;
        if self.idle.len() == KEPT {
            self.idle.remove(0);
        }
        self.idle.push((origin.clone(), sender));
        Ok(answer)
    }

    /// A connection that is free for the next request. One whose last answer was not read to its end
    /// is none.
    async fn kept(&mut self, origin: &Origin) -> Option<SendRequest<Body>> {
        const FREE_TIME: Duration = Duration::from_millis(100);
        let place = self.idle.iter().position(|(kept, _)| kept == origin)?;
        let (_, mut sender) = self.idle.remove(place);
        let is_free = matches!(timeout(FREE_TIME, sender.ready()).await, Ok(Ok(())));
        is_free.then_some(sender)
    }
}

/// What bytes go through.
trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

async fn connect(registries: &Registries, origin: &Origin) -> io::Result<SendRequest<Body>> {
    let proxy = registries.proxies().way_to(origin);
    let first = proxy.map_or(origin, |proxy| &proxy.origin);
    let reached = TcpStream::connect((first.host.as_str(), first.port)).await;
    let plain = reached.map_err(|error| match proxy {
        Some(proxy) => io::Error::new(error.kind(), format!("the proxy {}: {error}", proxy.origin)),
        None => error,
    })?;
    plain.set_nodelay(true)?;
    let mut stream = secure(registries, first, Box::new(plain)).await?;
    if let Some(proxy) = proxy.filter(|_| origin.is_secure) {
        proxy.open(&mut stream, origin).await?;
        stream = secure(registries, origin, stream).await?;
    }
    let handshake = hyper::client::conn::http1::handshake(TokioIo::new(stream));
    let (sender, connection) = handshake.await.map_err(io::Error::other)?;
    // It ends with its sender. What goes wrong on it, whoever waits for an answer hears.
    bramble_threads::spawn(connection);
    Ok(sender)
}

/// Speaks TLS with a server, if it does.
async fn secure(
    registries: &Registries,
    server: &Origin,
    stream: Box<dyn Stream>,
) -> io::Result<Box<dyn Stream>> {
    if !server.is_secure {
        return Ok(stream);
    }
    let name = ServerName::try_from(server.host.clone()).map_err(io::Error::other)?;
    Ok(Box::new(TlsConnector::from(registries.tls()).connect(name, stream).await?))
}

/// A request for a server without TLS, as its proxy wants it: with the whole address.
fn through(mut request: Request<Body>, server: &Origin, proxy: &Proxy) -> Request<Body> {
    if let Ok(address) = format!("{server}{}", request.uri()).parse() {
        *request.uri_mut() = address;
    }
    if let Some(authorization) = &proxy.authorization {
        request.headers_mut().insert(header::PROXY_AUTHORIZATION, authorization.clone());
    }
    request
}

fn late(what: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, what)
}
