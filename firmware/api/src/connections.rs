//! Serves HTTP connections with fair limits.
//!
//! Each listener (the local socket, peer nodes, remote TLS) has its own [`Connections`], so none
//! can exhaust another's capacity.

mod hold;
mod quotes;
mod table;
mod tracked;
mod upload;

use std::{
    fmt,
    future::{pending, ready},
    io,
    net::{IpAddr, Ipv6Addr},
    pin::pin,
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

use axum::{
    Router,
    body::Body,
    extract::Request,
    http::{HeaderValue, header},
    response::{IntoResponse, Response},
};
use bramble_cluster::{CredentialId, NodeId};
use bramble_control::ControlError;
use bramble_peering::BoxedStream;
use futures_util::{FutureExt, future::BoxFuture};
use hyper::{body::Incoming, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    sync::{Semaphore, oneshot},
    time::sleep,
};
use tokio_util::sync::CancellationToken;
use tower::ServiceExt;

use self::{
    quotes::QuoteEscaper,
    table::{Activity, ConnectionId, ConnectionTable, LimitReached},
    tracked::TrackedBody,
};
use crate::{error::ApiError, parameters::Parameters, prefix};

pub(crate) use self::hold::GuardedStream;
pub use self::{hold::ConnectionGuard, upload::Upload};

/// Timeout for a connection's first request.
const FIRST_REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Keep-alive timeout. Idle connections may be evicted earlier.
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(5 * 60);
/// How long the sender of an upload has to read its refusal.
const UPLOAD_DRAIN_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum concurrent over-limit responses. Further connections are closed silently.
const MAX_REJECTIONS: usize = 16;

/// Type-erased, because each instantiation of the HTTP server adds 40 kB.
type Handshake = BoxFuture<'static, io::Result<OpenConnection>>;

/// Limits on concurrent connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Total connections.
    pub connections: usize,
    /// Connections per client.
    pub per_client: usize,
    /// Total streams, such as events or followed logs. The remainder is reserved for short
    /// requests.
    pub streams: usize,
    /// Streams per client.
    pub streams_per_client: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self { connections: 640, per_client: 320, streams: 512, streams_per_client: 256 }
    }
}

/// A connection's client, available in every request's extensions.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Client {
    /// A local process by PID; 0 if it is not visible from this namespace.
    Process(i32),
    /// Another node that forwards requests.
    Node(NodeId),
    /// The holder of these client credentials.
    Credential(CredentialId),
    /// A remote host, by IPv4 address or by IPv6 /64, within which hosts choose addresses freely.
    Address(IpAddr),
}

impl Client {
    /// Identifies a client by its address.
    pub fn at(address: IpAddr) -> Self {
        Self::Address(match address.to_canonical() {
            IpAddr::V6(address) => {
                let network = address.to_bits() & !u128::from(u64::MAX);
                IpAddr::V6(Ipv6Addr::from_bits(network))
            }
            address => address,
        })
    }
}

/// An established connection.
pub struct OpenConnection {
    /// The transport.
    pub stream: BoxedStream,
    /// The client, as identified by the handshake.
    pub client: Client,
    /// The request handler.
    pub router: Router,
    /// Completes when the client's authorization ends.
    pub revoked: BoxFuture<'static, ()>,
}

impl fmt::Debug for OpenConnection {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("OpenConnection")
            .field("client", &self.client)
            .finish_non_exhaustive()
    }
}

/// Serves connections within limits. Clones share them.
#[derive(Debug, Clone)]
pub struct Connections {
    table: Arc<Mutex<ConnectionTable>>,
    rejections: Arc<Semaphore>,
    /// Triggers a graceful shutdown of every connection.
    stop_token: CancellationToken,
}

impl Default for Connections {
    fn default() -> Self {
        Self::new(Limits::default())
    }
}

impl Connections {
    /// Creates an empty set with these limits.
    pub fn new(limits: Limits) -> Self {
        Self {
            table: Arc::new(Mutex::new(ConnectionTable::new(limits))),
            rejections: Arc::new(Semaphore::new(MAX_REJECTIONS)),
            stop_token: CancellationToken::new(),
        }
    }

    /// Closes each connection after its current response once `stop_token` is cancelled.
    #[must_use]
    pub(crate) fn until(self, stop_token: CancellationToken) -> Self {
        Self { stop_token, ..self }
    }

    /// Serves a connection until it closes or is evicted. It is registered during the call, so
    /// eviction follows arrival order.
    pub fn serve<S>(
        &self,
        stream: S,
        client: Client,
        router: Router,
    ) -> impl Future<Output = ()> + use<S>
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let revoked = pending().boxed();
        let opened =
            OpenConnection { stream: Box::new(stream), client: client.clone(), router, revoked };
        self.open(client, ready(Ok(opened)).boxed())
    }

    /// Serves a connection that needs a handshake, which counts against the first-request timeout.
    pub fn open(&self, client: Client, handshake: Handshake) -> impl Future<Output = ()> + use<> {
        let connections = self.clone();
        let registration = self.lock().register(client, Instant::now()).map(|(id, eviction)| {
            let handle = ConnectionHandle { connections: self.clone(), id };
            (UnregisterGuard(handle), eviction)
        });
        async move {
            match registration {
                Ok((guard, eviction)) => {
                    connections.handle_client(handshake, &guard.0, eviction).await
                }
                Err(LimitReached) => connections.refuse(handshake).await,
            }
        }
    }

    async fn handle_client(
        &self,
        handshake: Handshake,
        handle: &ConnectionHandle,
        eviction: CancellationToken,
    ) {
        let (first_request, first) = oneshot::channel();
        let session = async {
            let opened = handshake.await?;
            if self.lock().identify(handle.id, opened.client.clone()).is_err() {
                return Err(io::Error::other("the client has too many connections"));
            }
            run_session(opened, handle.clone(), first_request).await
        };
        tokio::select! {
            result = session => {
                if let Err(error) = result {
                    tracing::debug!("API connection interrupted: {error}");
                }
            }
            () = eviction.cancelled() => tracing::debug!("closed an idle API connection at the connection limit"),
            () = first_request_timeout(first) => {
                tracing::debug!("an API connection sent no request");
            }
        }
    }

    /// Responds that the connection limit is reached.
    async fn refuse(&self, handshake: Handshake) {
        let Ok(_permit) = self.rejections.try_acquire() else { return };
        let service = service_fn(|_: hyper::Request<Incoming>| async {
            let mut response = limit_error("connections").into_response();
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
            Ok::<_, !>(response)
        });
        let served = async {
            hyper::server::conn::http1::Builder::new()
                .keep_alive(false)
                .serve_connection(TokioIo::new(handshake.await?.stream), service)
                .await
                .map_err(io::Error::other)
        };
        // Best effort.
        let _ = tokio::time::timeout(FIRST_REQUEST_TIMEOUT, served).await;
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, ConnectionTable> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A handle to a connection's entry in the connection table.
#[derive(Clone)]
struct ConnectionHandle {
    connections: Connections,
    id: ConnectionId,
}

impl ConnectionHandle {
    fn begin_request(&self, activity: Activity) -> Result<(), LimitReached> {
        self.connections.lock().begin_request(self.id, activity, Instant::now())
    }

    fn record_activity(&self, activity: Activity) {
        self.connections.lock().record_activity(self.id, activity, Instant::now());
    }
}

impl fmt::Debug for ConnectionHandle {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "ConnectionHandle({:?})", self.id)
    }
}

/// Unregisters a connection on drop.
struct UnregisterGuard(ConnectionHandle);

impl Drop for UnregisterGuard {
    fn drop(&mut self) {
        self.0.connections.lock().unregister(self.0.id);
    }
}

/// Serves requests until the connection closes or its authorization ends.
async fn run_session(
    opened: OpenConnection,
    handle: ConnectionHandle,
    first_request: oneshot::Sender<!>,
) -> io::Result<()> {
    let OpenConnection { stream, client, router, revoked } = opened;
    let (hold, released) = ConnectionGuard::new(handle.clone());
    let stop_token = handle.connections.stop_token.clone();
    let first_request = Mutex::new(Some(first_request));
    let service = service_fn(move |request: hyper::Request<Incoming>| {
        // Cancel the first-request timeout.
        drop(first_request.lock().unwrap_or_else(PoisonError::into_inner).take());
        let mut request = request.map(|body| Upload::wrap(Body::new(body), UPLOAD_DRAIN_TIMEOUT));
        request.extensions_mut().insert(client.clone());
        request.extensions_mut().insert(hold.clone());
        handle_request(handle.clone(), router.clone(), request)
    });
    let served = hyper::server::conn::http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(KEEP_ALIVE_TIMEOUT)
        .half_close(true)
        .serve_connection(TokioIo::new(QuoteEscaper::new(stream)), service)
        .with_upgrades();
    let served = async {
        {
            // The service owns a `ConnectionGuard`, so it must be dropped before waiting for the others.
            let mut served = pin!(served);
            let result = tokio::select! {
                result = &mut served => result,
                () = stop_token.cancelled() => {
                    served.as_mut().graceful_shutdown();
                    served.await
                }
            };
            result.map_err(io::Error::other)?;
        }
        // A hijacked connection stays registered until it closes.
        released.await;
        Ok(())
    };
    tokio::select! {
        served = served => served,
        () = revoked => Ok(()),
    }
}

/// Completes if the first request times out.
async fn first_request_timeout(first: oneshot::Receiver<!>) {
    tokio::select! {
        _ = first => pending().await,
        () = sleep(FIRST_REQUEST_TIMEOUT) => {}
    }
}

/// Handles a request and tracks its activity until the response is complete.
async fn handle_request(
    handle: ConnectionHandle,
    router: Router,
    request: Request,
) -> Result<Response, !> {
    let activity = if is_stream(&request) { Activity::Streaming } else { Activity::Responding };
    if handle.begin_request(activity).is_err() {
        return Ok(limit_error("event, log and terminal streams").into_response());
    }
    let response = dispatch(router, request).await?;
    Ok(response.map(|body| Body::new(TrackedBody::new(body, handle, activity))))
}

fn limit_error(resource: &str) -> ApiError {
    ApiError(ControlError::Unavailable(format!(
        "too many {resource} are open on this node: close some, or try again later"
    )))
}

/// Whether the response is an open-ended stream.
fn is_stream(request: &Request) -> bool {
    let path = request.uri().path();
    let parameters = Parameters::of(request.uri());
    let is_followed = || parameters.flag("follow");
    let is_streamed = || parameters.get("stream").is_none() || parameters.flag("stream");
    path.ends_with("/events")
        || path.ends_with("/live")
        || path.ends_with("/attach")
        || path.ends_with("/ws")
        || path.ends_with("/wait")
        || (path.contains("/exec/") && path.ends_with("/start"))
        || ((path.ends_with("/logs") || path.ends_with("/log")) && is_followed())
        || (path.ends_with("/stats") && is_streamed())
}

/// Strips the API version prefix and routes the request.
pub(crate) async fn dispatch(router: Router, request: Request) -> Result<Response, !> {
    match prefix::strip(request) {
        Ok(request) => router.oneshot(request).await,
        Err(refusal) => Ok(ApiError(refusal).into_response()),
    }
}

#[cfg(test)]
mod tests;
