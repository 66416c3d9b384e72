//! The registry's listener, and its access rules.
//!
//! | client | transport and authentication | permissions |
//! | --- | --- | --- |
//! | a computer with client credentials | TLS, with the certificate or the token as a password | those of the credentials |
//! | root's processes on this node, outside containers | plain HTTP to `localhost:5000` | all, as on the API socket |
//! | other processes on this node | plain HTTP or TLS, with a token | those of the credentials |
//! | all others, including containers | - | none |
//!
//! A container has its own loopback interface. One on the host network reaches the node's, and is
//! recognized by the process at the other end: see [`IsTrusted`]. A container that connects to the
//! node's address counts as a remote client.

use std::{
    io,
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use axum::{
    Extension, Router,
    extract::{Request, State},
    http::{HeaderValue, Method, header},
    middleware::{self, Next},
    response::{IntoResponse, Response},
};
use bramble_api::{
    Client, Connections, OpenConnection, accept, bearer_token, client_credentials,
    listener::{bind, serve_unless},
    restrict,
};
use bramble_cluster::{NetworkMap, REGISTRY_PORT, RESERVED_REGISTRY_PORT};
use bramble_control::peer::READ_ONLY;
use bramble_peering::Clock;
use futures_util::{FutureExt, future::pending};
use rustls::ServerConfig;
use tokio::{
    net::{TcpListener, TcpStream},
    sync::watch,
};
use tokio_rustls::TlsAcceptor;

use crate::{
    error::{Code, ErrorResponse},
    mirroring::AsMirror,
};

/// The time between attempts to bind a port that is in use.
const BIND_INTERVAL: Duration = Duration::from_secs(10);
/// The first byte of every TLS connection.
const HANDSHAKE: u8 = 0x16;

/// Whether the process at the other end of a local connection has full access, given the peer and local
/// addresses. Blocks.
pub type IsTrusted = Arc<dyn Fn(SocketAddr, SocketAddr) -> bool + Send + Sync>;

/// The registry's server. Clones share its connection limits.
#[derive(Clone)]
pub struct RegistryServer {
    acceptor: TlsAcceptor,
    maps: watch::Receiver<Arc<NetworkMap>>,
    clock: Clock,
    is_trusted: IsTrusted,
    connections: Connections,
    /// The API, restricted to the registry's routes.
    registry: Router,
    /// The same routes, for clients that must send a token.
    by_password: Router,
}

impl std::fmt::Debug for RegistryServer {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("RegistryServer").finish_non_exhaustive()
    }
}

impl RegistryServer {
    /// Serves the registry routes of `api`, with a TLS configuration from
    /// [`bramble_peering::credential::optional_server_config`].
    pub fn new(
        config: Arc<ServerConfig>,
        maps: watch::Receiver<Arc<NetworkMap>>,
        clock: Clock,
        api: Router,
        is_trusted: IsTrusted,
    ) -> Self {
        let registry = api.layer(middleware::from_fn(restrict_to_registry));
        let state = (maps.clone(), clock.clone());
        let by_password = registry.clone();
        let by_password = by_password.layer(middleware::from_fn_with_state(state, authenticate));
        let (acceptor, connections) = (TlsAcceptor::from(config), Connections::default());
        Self { acceptor, maps, clock, is_trusted, connections, registry, by_password }
    }

    /// Serves on the mirror port, and on the standard port while no service uses it.
    ///
    /// # Errors
    /// If the network map's channel closes.
    pub async fn run(&self) -> Result<!, watch::error::RecvError> {
        let is_claimed = |map: &Arc<NetworkMap>| {
            let mut ports = map.endpoints.values().flat_map(|endpoint| &endpoint.ports);
            // A container on the host network listens on its target port.
            ports.any(|port| [port.published, port.target].contains(&REGISTRY_PORT))
        };
        tokio::select! {
            never = self.serve_on(RESERVED_REGISTRY_PORT) => match never {},
            ended = serve_unless(self.maps.clone(), is_claimed, || self.serve_on(REGISTRY_PORT)) => ended,
        }
    }

    async fn serve_on(&self, port: u16) -> ! {
        let report =
            |error| tracing::info!("the registry cannot listen on port {port} yet: {error}");
        self.serve(bind((Ipv4Addr::UNSPECIFIED, port).into(), BIND_INTERVAL, report).await).await
    }

    /// Serves every connection, until the returned future is dropped.
    pub async fn serve(&self, listener: TcpListener) -> ! {
        let is_mirror = listener.local_addr().is_ok_and(|it| it.port() == RESERVED_REGISTRY_PORT);
        let server = if is_mirror { self.as_mirror() } else { self.clone() };
        loop {
            let (stream, address) = accept(&listener).await;
            let handshake = server.clone().admit(stream, address);
            bramble_threads::spawn(
                self.connections.open(Client::at(address.ip()), Box::pin(handshake)),
            );
        }
    }

    /// A copy that also mirrors other registries.
    fn as_mirror(&self) -> Self {
        let mark = |router: &Router| router.clone().layer(Extension(AsMirror));
        let (registry, by_password) = (mark(&self.registry), mark(&self.by_password));
        Self { registry, by_password, ..self.clone() }
    }

    async fn admit(self, stream: TcpStream, address: SocketAddr) -> io::Result<OpenConnection> {
        let mut first = [0];
        stream.peek(&mut first).await?;
        let client = Client::at(address.ip());
        let revoked = pending().boxed();
        if first != [HANDSHAKE] {
            let router = self.for_plain(&stream, address).await?;
            return Ok(OpenConnection { stream: Box::new(stream), client, router, revoked });
        }
        let stream = self.acceptor.accept(stream).await?;
        let Some((credential, revoked)) = client_credentials(&stream, &self.maps, &self.clock)
        else {
            let router = self.by_password;
            return Ok(OpenConnection { stream: Box::new(stream), client, router, revoked });
        };
        let router = match credential.is_read_only {
            true => self.registry.layer(middleware::map_request(restrict)),
            false => self.registry,
        };
        Ok(OpenConnection {
            stream: Box::new(stream),
            client: Client::Credential(credential.id),
            router,
            revoked,
        })
    }

    /// The router for a connection without TLS, which only local processes may use.
    async fn for_plain(&self, stream: &TcpStream, address: SocketAddr) -> io::Result<Router> {
        if !address.ip().to_canonical().is_loopback() {
            return Ok(Router::new().fallback(needs_tls));
        }
        let (is_trusted, local_address) = (Arc::clone(&self.is_trusted), stream.local_addr()?);
        let checked =
            bramble_threads::spawn_blocking(move || is_trusted(address, local_address)).await;
        let is_trusted = checked.map_err(io::Error::other)?;
        Ok(if is_trusted { self.registry.clone() } else { self.by_password.clone() })
    }
}

async fn needs_tls() -> ErrorResponse {
    let message =
        "this registry requires https: its CA certificate is in your client credentials directory";
    ErrorResponse::new(Code::Denied, message)
}

/// Refuses paths outside the registry, and changes with read-only credentials.
async fn restrict_to_registry(request: Request, next: Next) -> Response {
    let path = request.uri().path();
    if path != "/v2" && !path.starts_with("/v2/") {
        let message = "not found: registry paths begin with /v2/";
        return ErrorResponse::new(Code::NameInvalid, message).into_response();
    }
    let is_read = [Method::GET, Method::HEAD].contains(request.method());
    if !is_read && request.headers().contains_key(READ_ONLY) {
        let message = "this client credential is read-only and cannot push";
        return ErrorResponse::new(Code::Denied, message).into_response();
    }
    next.run(request).await
}

/// Authenticates a client by its token, sent as a password or a bearer token.
async fn authenticate(
    State((maps, clock)): State<(watch::Receiver<Arc<NetworkMap>>, Clock)>,
    mut request: Request,
    next: Next,
) -> Response {
    let credential = bearer_token(request.headers()).and_then(|token| {
        bramble_control::credentials::find(
            &maps.borrow().credentials,
            &token,
            clock.credential_time(),
        )
        .map(|it| it.is_read_only)
    });
    let Some(is_read_only) = credential else {
        let message = "authentication required: run `docker login` with a client credential's token as the \
             password";
        let mut refused = ErrorResponse::new(Code::Unauthorized, message).into_response();
        let challenge = HeaderValue::from_static("Basic realm=\"bramble\"");
        refused.headers_mut().insert(header::WWW_AUTHENTICATE, challenge);
        return refused;
    };
    request.headers_mut().remove(header::AUTHORIZATION);
    if is_read_only {
        request = restrict(request).await;
    }
    next.run(request).await
}

#[cfg(test)]
mod tests;
