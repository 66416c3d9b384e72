//! Connects rumqttc to the broker through the shared resolver and connector.
//!
//! rumqttc accepts neither a resolver nor an open stream, and an IP address would lose the TLS
//! server name. It therefore connects to an abstract Unix socket that only this process may use.

use std::{
    hash::{BuildHasher, RandomState},
    io, process,
    sync::Arc,
    time::Duration,
};

use rustls::{ClientConfig, pki_types::ServerName};
use tokio::{
    io::copy_bidirectional,
    net::{UnixListener, UnixStream},
    sync::mpsc,
    time::{Instant, sleep, timeout_at},
};
use tokio_rustls::TlsConnector;
use tokio_util::task::AbortOnDropHandle;

/// Covers name resolution and the TLS handshake.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(8);
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Forwards one connection at a time, until it is dropped.
pub(super) struct Relay {
    /// The socket's address.
    pub(super) address: String,
    errors: mpsc::Receiver<io::Error>,
    _task: AbortOnDropHandle<()>,
}

struct Upstream {
    host: String,
    port: u16,
    tls: Option<TlsConnector>,
}

impl Relay {
    pub(super) fn start(host: String, port: u16, tls: Option<ClientConfig>) -> io::Result<Self> {
        let address = format!("\0bramble-mqtt-{:x}", RandomState::new().hash_one(port));
        let listener = UnixListener::bind(&address)?;
        let upstream = Upstream { host, port, tls: tls.map(|tls| Arc::new(tls).into()) };
        let (sender, errors) = mpsc::channel(1);
        let task = bramble_threads::spawn(upstream.serve(listener, sender));
        Ok(Self { address, errors, _task: AbortOnDropHandle::new(task) })
    }

    /// Why the last connection failed. rumqttc sees only that its socket closed.
    pub(super) fn take_error(&mut self) -> Option<io::Error> {
        self.errors.try_recv().ok()
    }
}

impl Upstream {
    async fn serve(self, listener: UnixListener, errors: mpsc::Sender<io::Error>) {
        let mut next = None;
        loop {
            let mut client = match next.take() {
                Some(client) => client,
                None => accept(&listener).await,
            };
            tokio::select! {
                result = self.forward(&mut client) => {
                    if let Err(error) = result {
                        let _ = errors.try_send(error);
                    }
                }
                // rumqttc has given up on an unresponsive broker.
                newer = accept(&listener) => next = Some(newer),
            }
        }
    }

    async fn forward(&self, client: &mut UnixStream) -> io::Result<()> {
        let deadline = Instant::now() + CONNECT_TIMEOUT;
        let mut tcp = timeout_at(deadline, bramble_http::connect(&self.host, self.port)).await??;
        let copied = match &self.tls {
            Some(tls) => {
                let name = ServerName::try_from(self.host.clone()).map_err(io::Error::other)?;
                let mut stream = timeout_at(deadline, tls.connect(name, tcp)).await??;
                copy_bidirectional(client, &mut stream).await
            }
            None => copy_bidirectional(client, &mut tcp).await,
        };
        match copied {
            // A TLS alert. Otherwise rumqttc has the better reason, such as a rejected password.
            Err(error) if error.kind() == io::ErrorKind::InvalidData => Err(error),
            _ => Ok(()),
        }
    }
}

async fn accept(listener: &UnixListener) -> UnixStream {
    let own = Some(process::id().cast_signed());
    loop {
        match listener.accept().await {
            Ok((stream, _)) if stream.peer_cred().is_ok_and(|it| it.pid() == own) => return stream,
            Ok(_) => {}
            Err(_) => sleep(ACCEPT_RETRY_DELAY).await,
        }
    }
}
