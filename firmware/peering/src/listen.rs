//! The peer port: accepts connections, completes TLS and the greeting, and dispatches by protocol.
//!
//! The listener runs on the Raft runtime. Once the client has named its protocol, any handshake but
//! Raft's moves to the general runtime, so that many reconnecting workers delay no heartbeat.

use std::{
    io,
    net::SocketAddr,
    sync::{Arc, Mutex, PoisonError},
    time::Instant,
};

use bramble_threads::JoinSet;
use bytes::BytesMut;
use rustls::server::Acceptor;
use tokio::{
    net::{TcpListener, TcpStream},
    runtime::Handle,
    sync::mpsc::{self, OwnedPermit, error::TrySendError},
    time::{Duration, sleep, timeout, timeout_at},
};
use tokio_rustls::{LazyConfigAcceptor, StartHandshake, server::TlsStream};
use tokio_util::task::AbortOnDropHandle;

use crate::{
    NodeCertificate, PeerStream, Protocol, Refusal,
    connection::{
        frame::{self, ReceiveError, SendError},
        handshake_limit::{HandshakeLimit, HandshakePermit, Origin},
        member_list::MembershipState,
    },
    dial::Dialer,
    hello::{GREETING_BYTES, Greeting, GreetingResponse, HANDSHAKE_TIMEOUT, Introduction},
    join::server::{JoinServer, ServeError},
    trust::certificate,
};

/// Retry delay after running out of file descriptors.
const MIN_DELAY: Duration = Duration::from_millis(100);

/// Maximum queued connections per protocol. Further ones are rejected.
const QUEUE_CAPACITY: usize = 64;

/// Accepts peer connections.
#[derive(Debug, Clone)]
pub(crate) struct Listener {
    pub(crate) dialer: Dialer,
    pub(crate) limit: HandshakeLimit,
    pub(crate) queues: Arc<IncomingQueues>,
    pub(crate) join_server: Arc<JoinServer>,
    pub(crate) general_runtime: Handle,
}

/// An incoming connection failed.
#[derive(Debug, thiserror::Error)]
enum AcceptError {
    #[error("timed out")]
    TimedOut,
    #[error("connection failed")]
    Tcp(#[source] io::Error),
    #[error("TLS handshake failed")]
    Tls(#[source] io::Error),
    #[error("unknown protocol")]
    UnknownProtocol,
    #[error("this node is not a member of a cluster")]
    Discovering,
    #[error("no certificate")]
    NoCertificate,
    #[error("no handshake received")]
    Greeting(#[source] ReceiveError),
    #[error("failed to send the handshake response")]
    Response(#[source] SendError),
    #[error("refused")]
    Refused(#[source] Refusal),
    #[error("join failed")]
    Join(#[source] ServeError),
}

impl Listener {
    pub(crate) async fn run(self, listener: TcpListener) -> ! {
        let mut connections = JoinSet::new();
        loop {
            tokio::select! {
                accepted = listener.accept() => match accepted {
                    Ok((stream, from)) => {
                        let (origin, now) = (self.origin(from), Instant::now());
                        // Bounded by the permits.
                        if let Some(permit) = self.limit.permit(from.ip(), origin, now) {
                            let (evicted, listener) = (permit.evicted(), self.clone());
                            connections.spawn(async move {
                                tokio::select! {
                                    () = listener.handle_connection(stream, from, permit) => {}
                                    () = evicted => tracing::debug!(%from, "dropping a pending connection: connection limit reached"),
                                }
                            });
                        }
                    }
                    Err(error) => {
                        tracing::warn!(%error, "failed to accept a connection");
                        sleep(MIN_DELAY).await;
                    }
                },
                Some(_) = connections.join_next(), if !connections.is_empty() => {}
            }
        }
    }

    fn origin(&self, from: SocketAddr) -> Origin {
        match self.dialer.directory.is_confirmed_ip(from.ip()) {
            true => Origin::Member,
            false => Origin::Untrusted,
        }
    }

    async fn handle_connection(self, stream: TcpStream, from: SocketAddr, permit: HandshakePermit) {
        let deadline = Instant::now() + HANDSHAKE_TIMEOUT;
        let hello = timeout_at(deadline.into(), read_hello(stream)).await;
        let (protocol, start) = match hello.unwrap_or(Err(AcceptError::TimedOut)) {
            Ok(hello) => hello,
            Err(error) => {
                permit.record_failure(Instant::now());
                return report(from, &error);
            }
        };
        let runtime = match protocol {
            Protocol::Raft => Handle::current(),
            _ => self.general_runtime.clone(),
        };
        let handshake = {
            let _context = runtime.enter();
            bramble_threads::spawn(self.complete((protocol, start), deadline, from, permit))
        };
        if let Err(error) = AbortOnDropHandle::new(handshake).await {
            tracing::debug!(%from, %error, "incoming connection failed");
        }
    }

    /// Completes a handshake whose TLS part must end by `deadline`.
    async fn complete(
        self,
        (protocol, start): (Protocol, StartHandshake<TcpStream>),
        deadline: Instant,
        from: SocketAddr,
        permit: HandshakePermit,
    ) {
        let result = timeout_at(deadline.into(), self.accept_tls(protocol, start)).await;
        let stream = match result.unwrap_or(Err(AcceptError::TimedOut)) {
            Ok(negotiated) => negotiated,
            Err(error) => {
                if !matches!(error, AcceptError::Discovering) {
                    permit.record_failure(Instant::now());
                }
                return report(from, &error);
            }
        };
        let outcome = match protocol {
            Protocol::Join => {
                self.join_server.serve(stream, from, permit).await.map_err(AcceptError::Join)
            }
            _ => {
                let received = timeout(HANDSHAKE_TIMEOUT, self.receive(stream, from, protocol));
                let received = received.await.unwrap_or(Err(AcceptError::TimedOut));
                if received.is_err() {
                    permit.record_failure(Instant::now());
                }
                received
            }
        };
        if let Err(error) = outcome {
            report(from, &error);
        }
    }

    /// Completes the TLS handshake.
    async fn accept_tls(
        &self,
        protocol: Protocol,
        start: StartHandshake<TcpStream>,
    ) -> Result<TlsStream<TcpStream>, AcceptError> {
        let config = self.dialer.trust.server(protocol).ok_or(AcceptError::Discovering)?;
        let stream = start.into_stream(config).await.map_err(AcceptError::Tls)?;
        protocol.prepare(stream.get_ref().0).map_err(AcceptError::Tcp)?;
        Ok(stream)
    }

    /// Exchanges greetings with a member and queues the connection for its protocol.
    async fn receive(
        &self,
        mut stream: TlsStream<TcpStream>,
        from: SocketAddr,
        protocol: Protocol,
    ) -> Result<(), AcceptError> {
        let Dialer { trust, directory, connections, .. } = &self.dialer;
        let member = trust.member().ok_or(AcceptError::Discovering)?;
        let presented =
            certificate::peer_certificate(stream.get_ref().1).ok_or(AcceptError::NoCertificate)?;
        let certificate = NodeCertificate::verify(&presented, &member.authority)
            .map_err(|_| AcceptError::NoCertificate)?;
        let peer = certificate.node;
        let mut buffer = BytesMut::new();
        let Greeting::V1(Introduction { instance, at, port }) =
            frame::receive(&mut stream, &mut buffer, GREETING_BYTES)
                .await
                .map_err(AcceptError::Greeting)?;
        let address = SocketAddr::new(from.ip(), port);
        let welcome = match self.admit(&certificate, protocol).await {
            Ok(()) => connections.insert(peer, instance, address, Instant::now()),
            Err(refusal) => Err(refusal),
        };
        let welcome = welcome.and_then(|entry| Ok((entry, self.queues.reserve(protocol)?)));
        let reception = match &welcome {
            Ok(_) => GreetingResponse::Welcome(self.dialer.introduction()),
            Err(refusal) => GreetingResponse::Refused(refusal.clone()),
        };
        let mut response = BytesMut::new();
        frame::encode(&reception, GREETING_BYTES, &mut response).map_err(AcceptError::Response)?;
        let sent = frame::flush(&mut stream, &mut response).await;
        sent.map_err(|error| AcceptError::Response(SendError::Io(error)))?;
        let (entry, permit) = match welcome {
            Ok(welcome) => welcome,
            Err(refusal) => {
                let _ = tokio::io::AsyncWriteExt::shutdown(&mut stream).await;
                return Err(AcceptError::Refused(refusal));
            }
        };
        trust.learn_time(peer, at);
        directory.confirm(peer, address);
        let stream = PeerStream::new(stream.into(), buffer, peer, &entry);
        permit.send(stream);
        Ok(())
    }

    /// Checks that a node with a CA-signed certificate is currently a member.
    async fn admit(&self, presented: &NodeCertificate, protocol: Protocol) -> Result<(), Refusal> {
        let Dialer { trust, connections, .. } = &self.dialer;
        let key = presented.public_key.digest();
        let has_expired = presented.has_expired(trust.clock().now());
        // Raft vets unknown nodes itself, because a partitioned manager may learn of new members
        // only from one of them.
        let membership_state = match protocol {
            Protocol::Raft => connections.membership_state(presented.node, key),
            _ => connections.settled_membership_state(presented.node, key).await,
        };
        match membership_state {
            MembershipState::Member => Ok(()),
            MembershipState::Removed => Err(Refusal::Removed),
            MembershipState::NoList if !has_expired => Ok(()),
            MembershipState::Unknown if protocol == Protocol::Raft && !has_expired => Ok(()),
            MembershipState::Impostor | MembershipState::NoList | MembershipState::Unknown => {
                Err(Refusal::Unknown)
            }
        }
    }
}

/// Reads the TLS client hello, which names the protocol.
async fn read_hello(
    stream: TcpStream,
) -> Result<(Protocol, StartHandshake<TcpStream>), AcceptError> {
    let start = LazyConfigAcceptor::new(Acceptor::default(), stream).await;
    let start = start.map_err(AcceptError::Tls)?;
    let protocol = start
        .client_hello()
        .alpn()
        .and_then(|mut names| names.find_map(Protocol::from_name))
        .ok_or(AcceptError::UnknownProtocol)?;
    Ok((protocol, start))
}

/// One queue of incoming connections per protocol.
#[derive(Debug)]
pub(crate) struct IncomingQueues(Vec<Queue>);

#[derive(Debug)]
struct Queue {
    sender: mpsc::Sender<PeerStream>,
    receiver: Mutex<Option<mpsc::Receiver<PeerStream>>>,
}

impl IncomingQueues {
    pub(crate) fn new() -> Self {
        let queue = |_| {
            let (sender, receiver) = mpsc::channel(QUEUE_CAPACITY);
            Queue { sender, receiver: Mutex::new(Some(receiver)) }
        };
        Self(Protocol::ALL.iter().map(queue).collect())
    }

    /// Takes a protocol's queue. Returns `None` after the first call.
    pub(crate) fn take(&self, protocol: Protocol) -> Option<mpsc::Receiver<PeerStream>> {
        let queue = self.0.get(protocol.index())?;
        queue.receiver.lock().unwrap_or_else(PoisonError::into_inner).take()
    }

    /// Reserves a slot in a protocol's queue.
    pub(crate) fn reserve(&self, protocol: Protocol) -> Result<OwnedPermit<PeerStream>, Refusal> {
        let queue = self.0.get(protocol.index()).ok_or(Refusal::NotServed)?;
        if queue.receiver.lock().unwrap_or_else(PoisonError::into_inner).is_some() {
            return Err(Refusal::NotServed);
        }
        queue.sender.clone().try_reserve_owned().map_err(|error| match error {
            TrySendError::Full(_) => Refusal::Busy,
            TrySendError::Closed(_) => Refusal::NotServed,
        })
    }
}

fn report(from: SocketAddr, error: &AcceptError) {
    tracing::debug!(%from, "incoming connection failed: {}", bramble_cluster::chain(error));
}
