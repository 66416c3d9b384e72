//! The remote API, over TLS with client certificates.

use std::{io, sync::Arc};

use axum::{
    Router,
    extract::Request,
    http::{HeaderValue, StatusCode},
    middleware,
};
use bramble_cluster::{ClientCredential, NetworkMap};
use bramble_control::{ControlError, peer::READ_ONLY};
use bramble_peering::{Clock, credential::CredentialCertificate};
use futures_util::{FutureExt, future::BoxFuture};
use rustls::ServerConfig;
use tokio::{
    net::{TcpListener, TcpStream},
    sync::watch,
    time::sleep,
};
use tokio_rustls::{TlsAcceptor, server::TlsStream};

use crate::{
    connections::{Client, Connections, OpenConnection},
    error::ApiError,
    tls,
};

/// The remote API server.
#[derive(Clone)]
pub struct Remote {
    acceptor: TlsAcceptor,
    maps: watch::Receiver<Arc<NetworkMap>>,
    clock: Clock,
    router: Router,
    /// The router for read-only clients.
    read_only: Router,
    metrics_only: Router,
}

impl std::fmt::Debug for Remote {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Remote").finish_non_exhaustive()
    }
}

impl Remote {
    /// Takes a configuration from [`bramble_peering::credential::server_config`]. The network map
    /// lists the valid credentials.
    pub fn new(
        config: Arc<ServerConfig>,
        maps: watch::Receiver<Arc<NetworkMap>>,
        clock: Clock,
        router: Router,
    ) -> Self {
        let read_only = router.clone().layer(middleware::map_request(restrict));
        // One fallback instead of a layer, which would copy every route.
        let metrics_only = Router::new()
            .fallback_service(router.clone())
            .layer(middleware::map_request(restrict_to_metrics));
        Self { acceptor: TlsAcceptor::from(config), maps, clock, router, read_only, metrics_only }
    }

    /// Serves every connection, until the returned future is dropped.
    pub async fn serve(self, listener: TcpListener) -> ! {
        let connections = Connections::default();
        loop {
            let (stream, address) = tls::accept(&listener).await;
            let client = Client::at(address.ip());
            bramble_threads::spawn(
                connections.open(client, Box::pin(self.clone().authenticate(stream))),
            );
        }
    }

    /// Authenticates a client for as long as its credentials are valid.
    async fn authenticate(self, stream: TcpStream) -> io::Result<OpenConnection> {
        let stream = self.acceptor.accept(stream).await?;
        // The credentials may have been revoked since the handshake.
        let unknown = || io::Error::other("unknown client credential");
        let (credential, revoked) =
            any_credentials(&stream, &self.maps, &self.clock).ok_or_else(unknown)?;
        let router = match credential.metrics_only {
            Some(_) => self.metrics_only,
            None if credential.is_read_only => self.read_only,
            None => self.router,
        };
        Ok(OpenConnection {
            stream: Box::new(stream),
            client: Client::Credential(credential.id),
            router,
            revoked,
        })
    }
}

/// The credentials of a client's certificate, and a future that completes when they expire or are
/// revoked. Metrics-only credentials do not count.
pub fn client_credentials(
    stream: &TlsStream<TcpStream>,
    maps: &watch::Receiver<Arc<NetworkMap>>,
    clock: &Clock,
) -> Option<(ClientCredential, BoxFuture<'static, ()>)> {
    any_credentials(stream, maps, clock).filter(|(credential, _)| credential.metrics_only.is_none())
}

fn any_credentials(
    stream: &TlsStream<TcpStream>,
    maps: &watch::Receiver<Arc<NetworkMap>>,
    clock: &Clock,
) -> Option<(ClientCredential, BoxFuture<'static, ()>)> {
    let presented = stream.get_ref().1.peer_certificates()?.first()?;
    let certificate = CredentialCertificate::read(presented)?;
    let credential = certificate.find(&maps.borrow().credentials, clock.credential_time())?.clone();
    let name = credential.name.clone();
    let expiry = wait_until_invalid(certificate, maps.clone(), clock.clone());
    let revoked = expiry.inspect(move |()| {
        tracing::info!(name, "closed a connection whose client credential expired or was revoked")
    });
    Some((credential, revoked.boxed()))
}

/// Marks a request as read-only.
pub async fn restrict(mut request: Request) -> Request {
    request.headers_mut().insert(READ_ONLY, HeaderValue::from_static("1"));
    request
}

/// Marks a request for metrics as read-only.
///
/// # Errors
/// For any other request.
pub async fn restrict_to_metrics(request: Request) -> Result<Request, ApiError> {
    if matches!(request.uri().path(), "/metrics" | "/metrics/cluster" | "/metrics/targets") {
        return Ok(restrict(request).await);
    }
    let message = "this client credential can read only metrics".to_owned();
    Err(ControlError::Refused { status: StatusCode::FORBIDDEN, message }.into())
}

/// Waits until the credentials are revoked or expire.
async fn wait_until_invalid(
    certificate: CredentialCertificate,
    mut maps: watch::Receiver<Arc<NetworkMap>>,
    clock: Clock,
) {
    loop {
        let now = clock.credential_time();
        let credential = certificate.find(&maps.borrow_and_update().credentials, now).cloned();
        let Some(credential) = credential else { return };
        tokio::select! {
            changed = maps.changed() => if changed.is_err() { return },
            () = sleep(credential.expires_at.since(now)) => {}
        }
    }
}
