//! TCP connections that fall back from one address to the next (RFC 8305).

use std::{
    io,
    net::SocketAddr,
    task::{Context, Poll},
    time::Duration,
};

use futures_util::{StreamExt, future::BoxFuture, stream::FuturesUnordered};
use hyper::Uri;
use hyper_util::rt::TokioIo;
use tokio::{net::TcpStream, time::timeout};
use tower::Service;

use crate::{Origin, resolve};

/// How long an attempt runs before the next address is tried alongside it.
const ATTEMPT_DELAY: Duration = Duration::from_millis(300);

/// Connects to the first of a host's addresses that accepts. The caller sets the timeout.
pub async fn connect(host: &str, port: u16) -> io::Result<TcpStream> {
    let stream = race(resolve(host, port).await?).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

async fn race(addresses: Vec<SocketAddr>) -> io::Result<TcpStream> {
    let mut addresses = addresses.into_iter();
    let mut attempts = FuturesUnordered::new();
    let mut failure = io::Error::from(io::ErrorKind::AddrNotAvailable);
    loop {
        attempts.extend(addresses.next().map(TcpStream::connect));
        match timeout(ATTEMPT_DELAY, attempts.next()).await {
            Ok(Some(Ok(stream))) => return Ok(stream),
            // A refusal explains more than the other family's missing route.
            Ok(Some(Err(error))) if failure.kind() != io::ErrorKind::ConnectionRefused => {
                failure = error;
            }
            Ok(None) => return Err(failure),
            _ => {}
        }
    }
}

/// [`connect`] for hyper.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TcpConnector;

impl Service<Uri> for TcpConnector {
    type Response = TokioIo<TcpStream>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, server: Uri) -> Self::Future {
        Box::pin(async move {
            let origin = Origin::of(&server).ok_or_else(|| io::Error::other("invalid URL"))?;
            connect(&origin.host, origin.port).await.map(TokioIo::new)
        })
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::{TcpListener, TcpSocket};

    use super::{ATTEMPT_DELAY, Duration, TcpStream, io, race, timeout};

    #[tokio::test]
    async fn silent_and_refusing_addresses_fall_back_to_the_next() {
        let [silent, closed] = [(); 2].map(|()| {
            let socket = TcpSocket::new_v4().unwrap();
            socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
            socket
        });
        // A listener with a full backlog drops packets, as a dead route does.
        let listener = silent.listen(1).unwrap();
        let (silent, refusing) = (listener.local_addr().unwrap(), closed.local_addr().unwrap());
        let mut backlog = Vec::new();
        while let Ok(Ok(stream)) = timeout(ATTEMPT_DELAY, TcpStream::connect(silent)).await {
            backlog.push(stream);
        }
        let server = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let working = server.local_addr().unwrap();
        let stream = timeout(Duration::from_secs(30), race(vec![silent, refusing, working])).await;
        assert_eq!(stream.unwrap().unwrap().peer_addr().unwrap(), working);
        let error = race(vec![refusing]).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::ConnectionRefused);
    }
}
