//! Requests that the ingress proxy forwards over a Unix socket. Only here are `X-Forwarded-*` headers
//! trusted: the proxy overwrites those that a client sends.

use std::{
    future::pending,
    io::{self, Cursor},
    net::IpAddr,
    path::Path,
    time::Duration,
};

use axum::{
    extract::{Request, State},
    http::{HeaderValue, StatusCode, header, uri::Authority},
    middleware::{Next, from_fn_with_state},
    response::{IntoResponse, Response},
};
use bramble_api::{Client, Connections, Limits, OpenConnection, Router, Upload, redirect_to_https};
use futures_util::FutureExt;
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, BufReader},
    net::{UnixListener, UnixStream},
    time::sleep,
};

use super::AddressFilter;

const SOCKET: &str = "http.sock";
const FORWARDED_FOR: &str = "x-forwarded-for";
const MAX_HEAD_BYTES: u64 = 64 * 1_024;
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// How long an unread request body is still accepted. The proxy replaces the response with a 503 if
/// it cannot send the body.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(5);
/// A browser sends all requests of a page at once over HTTP/2, and each takes a connection here.
const LIMITS: Limits = Limits { connections: 384, per_client: 128, ..super::LIMITS };

/// Serves `router` on the socket in `directory`.
pub(super) async fn serve(directory: &Path, router: Router, filter: AddressFilter) -> ! {
    let router = router.layer(from_fn_with_state(filter, admit));
    let (path, connections) = (directory.join(SOCKET), Connections::new(LIMITS));
    loop {
        let Err(error) = listen(&path, &connections, &router).await;
        tracing::warn!(%error, "the dashboard cannot listen on {}", path.display());
        sleep(RETRY_INTERVAL).await;
    }
}

async fn listen(path: &Path, connections: &Connections, router: &Router) -> io::Result<!> {
    bramble_durable::if_exists(std::fs::remove_file(path))?;
    let listener = UnixListener::bind(path)?;
    loop {
        let (stream, _) = listener.accept().await?;
        let handshake = identify(stream, router.clone()).boxed();
        bramble_threads::spawn(connections.open(Client::Process(0), handshake));
    }
}

/// Reads ahead to the client's address, so that connection and stream limits apply per client.
async fn identify(stream: UnixStream, router: Router) -> io::Result<OpenConnection> {
    let (reader, writer) = stream.into_split();
    let (mut reader, mut head) = (BufReader::new(reader).take(MAX_HEAD_BYTES), Vec::new());
    let address = loop {
        let start = head.len();
        reader.read_until(b'\n', &mut head).await?;
        let line = String::from_utf8_lossy(&head[start..]);
        match line.split_once(':') {
            Some((name, value)) if name.eq_ignore_ascii_case(FORWARDED_FOR) => {
                break last_hop(value);
            }
            None if line.trim().is_empty() => break None,
            _ => {}
        }
    };
    let client = Client::at(address.ok_or_else(|| io::Error::other("no client address"))?);
    let stream = Box::new(tokio::io::join(Cursor::new(head).chain(reader.into_inner()), writer));
    Ok(OpenConnection { stream, client, router, revoked: pending().boxed() })
}

async fn admit(State(filter): State<AddressFilter>, request: Request, next: Next) -> Response {
    let mut request = request.map(|body| Upload::wrap(body, DISCARD_TIMEOUT));
    let forwarded_for = request.headers().get(FORWARDED_FOR);
    let address = forwarded_for.and_then(|value| last_hop(value.to_str().ok()?));
    let is_https = request.headers().get("x-forwarded-proto").is_some_and(|it| it == "https");
    let mut response = match address.filter(|address| filter(*address)) {
        None => (StatusCode::NOT_FOUND, "Not found\n").into_response(),
        Some(_) if !is_https => redirect(request),
        Some(address) => {
            request.extensions_mut().insert(Client::at(address));
            next.run(request).await
        }
    };
    // The proxy would reuse the connection for other clients.
    if response.status() != StatusCode::SWITCHING_PROTOCOLS {
        response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
    response
}

/// A custom HTTP port of the proxy does not speak TLS, so its clients go to the dashboard's own port.
fn redirect(mut request: Request) -> Response {
    if let Some(host) = request.headers_mut().get_mut(header::HOST)
        && let Ok(authority) = Authority::try_from(host.as_bytes())
        && authority.port_u16().is_some()
        && let Ok(direct) = HeaderValue::from_str(&format!("{}:{}", authority.host(), super::PORT))
    {
        *host = direct;
    }
    redirect_to_https(&request)
}

fn last_hop(forwarded_for: &str) -> Option<IpAddr> {
    Some(forwarded_for.rsplit(',').next()?.trim().parse::<IpAddr>().ok()?.to_canonical())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tokio::io::AsyncWriteExt;

    use super::*;

    #[tokio::test]
    async fn the_proxy_can_send_a_body_after_its_refusal() {
        let (mut proxy, stream) = UnixStream::pair().unwrap();
        let filter: AddressFilter = Arc::new(|_| false);
        let handshake = identify(stream, Router::new().layer(from_fn_with_state(filter, admit)));
        bramble_threads::spawn(
            Connections::new(LIMITS).open(Client::Process(0), handshake.boxed()),
        );
        let head = "POST / HTTP/1.1\r\nX-Forwarded-For: 10.0.0.1\r\nContent-Length: 4\r\n\r\n";
        proxy.write_all(head.as_bytes()).await.unwrap();
        let mut status = [0; 12];
        proxy.read_exact(&mut status).await.unwrap();
        assert_eq!(&status, b"HTTP/1.1 404");
        sleep(Duration::from_millis(50)).await;
        proxy.write_all(b"form").await.unwrap();
        proxy.read_to_end(&mut Vec::new()).await.unwrap();
    }
}
