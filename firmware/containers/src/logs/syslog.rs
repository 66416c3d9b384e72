//! Forwards a log to a syslog server. The ring is the buffer while the server is unreachable.

pub(super) mod options;
mod tls;

use std::{
    io,
    path::{Path, PathBuf},
    pin::pin,
    time::Duration,
};

use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::{UdpSocket, UnixDatagram, UnixStream},
    time::timeout,
};

use self::options::{Address, Syslog};
use super::position::Position;

/// The timeout for connecting and for sending one message.
const TIMEOUT: Duration = Duration::from_secs(10);
/// An unused connection is closed, because a server that lost power would silently drop its next
/// lines.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) struct Forwarder {
    syslog: Syslog,
    log: PathBuf,
    position: Position,
    connection: Option<Connection>,
}

impl Forwarder {
    /// Continues where the previous daemon stopped.
    pub(super) fn new(syslog: Syslog, log: PathBuf) -> Self {
        Self { syslog, position: Position::forwarded(&log), log, connection: None }
    }

    /// Sends the next lines, or returns `false` at the end of the log. A failed batch is sent again
    /// in full.
    pub(super) async fn send_batch(&mut self) -> io::Result<bool> {
        let (entries, next) = self.position.read(&self.log)?;
        if next == self.position {
            return Ok(false);
        }
        let hostname = nix::unistd::gethostname()?.to_string_lossy().into_owned();
        for entry in entries.iter().filter(|entry| !entry.line.is_empty()) {
            let mut connection = match self.connection.take() {
                Some(connection) => connection,
                None => timeout(TIMEOUT, Connection::open(&self.syslog)).await??,
            };
            let message = self.syslog.message(entry, &hostname, std::process::id());
            timeout(TIMEOUT, connection.send(&message)).await??;
            self.connection = Some(connection);
        }
        self.position = next;
        next.set_forwarded(&self.log)?;
        tokio::task::yield_now().await;
        Ok(true)
    }

    /// Waits for `more`. Meanwhile drops a connection that the server closes or that stays unused.
    pub(super) async fn idle(&mut self, more: impl Future) {
        let mut more = pin!(more);
        if let Some(connection) = &mut self.connection {
            tokio::select! {
                biased;
                _ = timeout(IDLE_TIMEOUT, connection.closed()) => {}
                _ = &mut more => return,
            }
        }
        if let Some(Connection::Stream(mut stream)) = self.connection.take() {
            let _ = timeout(TIMEOUT, stream.shutdown()).await;
        }
        more.await;
    }
}

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

enum Connection {
    Stream(Box<dyn Stream>),
    Udp(UdpSocket),
    Unix(UnixDatagram),
}

impl Connection {
    async fn open(syslog: &Syslog) -> io::Result<Self> {
        Ok(match &syslog.address {
            Address::Udp(host, port) => {
                // UDP cannot detect a dead route, and IPv4 is the more likely to work.
                let servers = bramble_http::resolve(host, *port).await?;
                let server = servers.into_iter().min_by_key(|it| it.is_ipv6());
                let server = server.ok_or(io::ErrorKind::NotFound)?;
                let socket =
                    UdpSocket::bind(if server.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" }).await?;
                socket.connect(server).await?;
                Self::Udp(socket)
            }
            Address::Tcp(host, port) => {
                Self::Stream(Box::new(bramble_http::connect(host, *port).await?))
            }
            Address::Tls(host, port) => {
                Self::Stream(Box::new(tls::connect(host, *port, syslog.tls.clone()).await?))
            }
            Address::Unix(path) => Self::open_unix(path).await?,
        })
    }

    async fn open_unix(path: &Path) -> io::Result<Self> {
        let socket = UnixDatagram::unbound()?;
        match socket.connect(path) {
            Ok(()) => Ok(Self::Unix(socket)),
            Err(_) => Ok(Self::Stream(Box::new(UnixStream::connect(path).await?))),
        }
    }

    async fn send(&mut self, message: &[u8]) -> io::Result<()> {
        match self {
            Self::Stream(stream) => {
                stream.write_all(message).await?;
                stream.flush().await
            }
            Self::Udp(socket) => socket.send(message).await.map(drop),
            Self::Unix(socket) => socket.send(message).await.map(drop),
        }
    }

    async fn closed(&mut self) {
        match self {
            Self::Stream(stream) => while let Ok(1..) = stream.read(&mut [0; 64]).await {},
            Self::Udp(_) | Self::Unix(_) => std::future::pending().await,
        }
    }
}

#[cfg(test)]
mod tests;
