//! Serves remote connections over TLS.

use std::{
    future::{pending, ready},
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use axum::{
    Router,
    extract::Request,
    http::{StatusCode, header, uri::Authority},
    response::{IntoResponse, Response},
};
use bramble_cluster::DASHBOARD_PORT;
use futures_util::FutureExt;
use rustls::ServerConfig;
use tokio::{
    net::{TcpListener, TcpStream},
    time::sleep,
};
use tokio_rustls::TlsAcceptor;

use crate::connections::{Client, Connections, OpenConnection};

/// The delay before retrying a failed `accept`, such as after running out of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The first byte of a TLS handshake.
const HANDSHAKE: u8 = 0x16;

/// Accepts the next connection, and retries on errors.
pub async fn accept(listener: &TcpListener) -> (TcpStream, SocketAddr) {
    loop {
        match listener.accept().await {
            Ok(accepted) => return accepted,
            Err(error) => tracing::warn!("failed to accept a connection: {error}"),
        }
        sleep(ACCEPT_PAUSE).await;
    }
}

/// Serves the clients whose address passes `is_allowed`, until the returned future is dropped.
/// Plain HTTP is redirected to HTTPS.
pub async fn serve_tls(
    listener: TcpListener,
    config: Arc<ServerConfig>,
    connections: Connections,
    router: Router,
    is_allowed: impl Fn(IpAddr) -> bool,
) -> ! {
    let acceptor = TlsAcceptor::from(config);
    let redirect: Router =
        Router::new().fallback(|request: Request| ready(redirect_to_https(&request)));
    loop {
        let (stream, address) = accept(&listener).await;
        if !is_allowed(address.ip()) {
            continue;
        }
        let (client, router) = (Client::at(address.ip()), router.clone());
        let (acceptor, redirect, known) = (acceptor.clone(), redirect.clone(), client.clone());
        let handshake = async move {
            let (mut first, revoked) = ([0], pending().boxed());
            stream.peek(&mut first).await?;
            if first != [HANDSHAKE] {
                return Ok(OpenConnection {
                    stream: Box::new(stream),
                    client: known,
                    router: redirect,
                    revoked,
                });
            }
            let stream = acceptor.accept(stream).await?;
            Ok(OpenConnection { stream: Box::new(stream), client: known, router, revoked })
        };
        bramble_threads::spawn(connections.open(client, Box::pin(handshake)));
    }
}

/// Redirects a request to the same URL with HTTPS. The redirect is temporary, because an application
/// may serve that name and port later. The start page goes straight to the dashboard's own port,
/// because some browsers warn about a certificate once for each port.
pub fn redirect_to_https(request: &Request) -> Response {
    let host = request.headers().get(header::HOST);
    let Some(host) = host.and_then(|host| Authority::try_from(host.as_bytes()).ok()) else {
        return (StatusCode::BAD_REQUEST, "missing or invalid Host header\n").into_response();
    };
    let default = (request.uri().path() == "/").then_some(DASHBOARD_PORT);
    let port =
        host.port_u16().filter(|port| *port != 80).or(default).map(|port| format!(":{port}"));
    let path = request.uri().path_and_query().map_or("/", |path| path.as_str());
    let location = format!("https://{}{}{path}", host.host(), port.unwrap_or_default());
    let headers = [(header::LOCATION, location.as_str()), (header::CONNECTION, "close")];
    (StatusCode::TEMPORARY_REDIRECT, headers).into_response()
}
