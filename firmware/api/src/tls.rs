//! Serving connections from elsewhere, by TLS.

use std::{
    convert::Infallible,
    future::pending,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use axum::Router;
use futures_util::FutureExt;
use rustls::ServerConfig;
use tokio::{
    net::{TcpListener, TcpStream},
    time::sleep,
};
use tokio_rustls::TlsAcceptor;

use crate::connections::{Client, Connections, Opened};

/// How long to wait after `accept` failed (no more file descriptors) before trying again.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The next connection.
pub async fn accept(listener: &TcpListener) -> (TcpStream, SocketAddr) {
    loop {
        match listener.accept().await {
            Ok(accepted) => return accepted,
            Err(error) => tracing::warn!("failed to accept a connection: {error}"),
        }
        sleep(ACCEPT_PAUSE).await;
    }
}

/// Serves everybody whose address `is_welcome`, until the returned future is dropped.
pub async fn serve_tls(
    listener: TcpListener,
    config: Arc<ServerConfig>,
    connections: Connections,
    router: Router,
    is_welcome: impl Fn(IpAddr) -> bool,
) -> Infallible {
    let acceptor = TlsAcceptor::from(config);
    loop {
        let (stream, address) = accept(&listener).await;
        if !is_welcome(address.ip()) {
            continue;
        }
        let (client, router) = (Client::at(address.ip()), router.clone());
        let (shaken, known) = (acceptor.accept(stream), client.clone());
        let opening = async {
            let (stream, end) = (shaken.await?, pending().boxed());
            Ok(Opened { stream: Box::new(stream), client: known, router, end })
        };
        bramble_threads::spawn(connections.open(client, Box::pin(opening)));
    }
}
