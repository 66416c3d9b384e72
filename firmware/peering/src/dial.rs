//! Connects to a member by racing its addresses. The first to present the right certificate wins.

use std::{
    fmt,
    future::Future,
    io,
    net::SocketAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use bramble_cluster::{NodeId, Peer};
use bytes::BytesMut;
use futures_util::{StreamExt, stream::FuturesUnordered};
use rustls::pki_types::ServerName;
use tokio::{
    net::TcpStream,
    time::{sleep, timeout},
};
use tokio_rustls::{TlsConnector, client::TlsStream};

use crate::{
    Directory, Instance, MembershipError, NodeCertificate, PeerStream, Protocol, Refusal,
    connection::{
        frame::{self, ReceiveError, SendError},
        member_list::MembershipState,
        table::ConnectionTable,
    },
    hello::{GREETING_BYTES, Greeting, GreetingResponse, HANDSHAKE_TIMEOUT, Introduction},
    problems::Problems,
    trust::{Trust, certificate, chain},
};

/// TCP connect timeout for each address.
pub const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);

/// Delay before the next address is tried.
const STAGGER: Duration = Duration::from_millis(100);

/// A member could not be reached.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// This node is not a member of a cluster.
    #[error("this node is not a member of a cluster")]
    NotMember,
    /// The node has no known address.
    #[error("no known address for node {node}")]
    NoAddress {
        /// The target node.
        node: NodeId,
    },
    /// The node did not respond at any address.
    #[error("node {node} cannot be reached: {attempts}")]
    Unreachable {
        /// The target node.
        node: NodeId,
        /// The failed attempts.
        attempts: Attempts,
    },
    /// The node rejected the connection.
    #[error("node {node} rejected the connection")]
    Refused {
        /// The target node.
        node: NodeId,
        /// The cause.
        #[source]
        refusal: Refusal,
    },
    /// This node's certificate is unusable.
    #[error("this node's certificate cannot be used")]
    Certificate(#[source] MembershipError),
}

/// The addresses tried, each with its error.
#[derive(Debug)]
pub struct Attempts(pub Vec<(SocketAddr, AttemptError)>);

/// Why connecting to one address failed.
#[derive(Debug, thiserror::Error)]
pub enum AttemptError {
    /// The attempt timed out.
    #[error("timed out")]
    TimedOut,
    /// The TCP connection failed.
    #[error("connection failed")]
    Tcp(#[source] io::Error),
    /// TLS failed: another node now has the address, or a certificate was rejected.
    #[error("TLS handshake failed")]
    Tls(#[source] io::Error),
    /// The certificate has the node's ID but the wrong key.
    #[error("the peer's key does not match the node's identity")]
    Impostor,
    /// The certificate has expired and the peer is not a known member.
    #[error("the peer's certificate has expired")]
    Expired,
    /// The greeting could not be sent.
    #[error("failed to send the handshake")]
    Greeting(#[source] SendError),
    /// The greeting was not answered.
    #[error("no handshake response")]
    GreetingResponse(#[source] ReceiveError),
    /// The peer rejected the greeting.
    #[error("refused")]
    Refused(#[source] Refusal),
}

impl fmt::Display for Attempts {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, (address, error)) in self.0.iter().enumerate() {
            let separator = if index == 0 { "" } else { "; " };
            write!(formatter, "{separator}{address}: {}", bramble_cluster::chain(error))?;
        }
        Ok(())
    }
}

/// Opens connections to members. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Dialer {
    pub(crate) trust: Trust,
    pub(crate) directory: Directory,
    pub(crate) connections: ConnectionTable,
    pub(crate) problems: Problems,
    pub(crate) instance: Instance,
    /// This node's listen address.
    pub(crate) listen: SocketAddr,
}

impl Dialer {
    pub(crate) fn introduction(&self) -> Introduction {
        let at = self.trust.clock().own();
        Introduction { instance: self.instance, at, port: self.listen.port() }
    }

    pub(crate) async fn connect(
        &self,
        peer: &Peer,
        protocol: Protocol,
    ) -> Result<PeerStream, ConnectError> {
        let node = peer.id;
        let config = self.trust.client(protocol);
        let config = config.map_err(ConnectError::Certificate)?.ok_or(ConnectError::NotMember)?;
        if self.connections.is_removed(node) {
            return Err(ConnectError::Refused { node, refusal: Refusal::Removed });
        }
        let addresses = self.candidates(peer);
        let name = certificate::server_name(node).ok_or(ConnectError::NoAddress { node })?;
        if addresses.is_empty() {
            return Err(ConnectError::NoAddress { node });
        }
        let connector = TlsConnector::from(Arc::new(config));
        let attempt = |address| self.attempt(connector.clone(), name.clone(), address, protocol);
        let (address, (stream, buffer, introduction)) = match race(&addresses, attempt).await {
            Ok(winner) => winner,
            Err(attempts) => return Err(self.connect_error(node, attempts)),
        };
        self.trust.learn_time(node, introduction.at);
        self.directory.confirm(node, address);
        let entry = self.connections.insert(node, introduction.instance, address, Instant::now());
        let entry = entry.map_err(|refusal| ConnectError::Refused { node, refusal })?;
        Ok(PeerStream::new(stream.into(), buffer, node, &entry))
    }

    /// Candidate addresses: the directory's first, then the caller's.
    fn candidates(&self, peer: &Peer) -> Vec<SocketAddr> {
        if peer.id == self.trust.node() {
            return vec![loopback(self.listen)];
        }
        let mut addresses = self.directory.addresses(peer.id);
        for address in &peer.addresses {
            if !addresses.contains(address) {
                addresses.push(*address);
            }
        }
        addresses
    }

    async fn attempt(
        &self,
        connector: TlsConnector,
        name: ServerName<'static>,
        address: SocketAddr,
        protocol: Protocol,
    ) -> Result<(TlsStream<TcpStream>, BytesMut, Introduction), AttemptError> {
        let mut stream = handshake(connector, name, address, protocol).await?;
        self.check(&stream)?;
        let greet = async {
            let mut buffer = BytesMut::new();
            frame::encode(&Greeting::V1(self.introduction()), GREETING_BYTES, &mut buffer)
                .map_err(AttemptError::Greeting)?;
            frame::flush(&mut stream, &mut buffer)
                .await
                .map_err(|error| AttemptError::Greeting(SendError::Io(error)))?;
            let reception = frame::receive(&mut stream, &mut buffer, GREETING_BYTES).await;
            match reception.map_err(AttemptError::GreetingResponse)? {
                GreetingResponse::Welcome(introduction) => Ok((buffer, introduction)),
                GreetingResponse::Refused(refusal) => Err(AttemptError::Refused(refusal)),
            }
        };
        let result = timeout(HANDSHAKE_TIMEOUT, greet).await;
        let (buffer, introduction) = result.map_err(|_| AttemptError::TimedOut)??;
        Ok((stream, buffer, introduction))
    }

    /// Checks the peer against the member list. An unknown peer with an unexpired certificate is
    /// trusted, because all members may have changed while this node was offline. Without any list,
    /// expiry is ignored too, so that a first connection is possible.
    fn check(&self, stream: &TlsStream<TcpStream>) -> Result<(), AttemptError> {
        let presented = certificate::peer_certificate(stream.get_ref().1);
        let presented =
            presented.and_then(|presented| NodeCertificate::read(chain::first(&presented)).ok());
        let presented = presented.ok_or(AttemptError::Impostor)?;
        let has_expired = presented.has_expired(self.trust.clock().now());
        match self.connections.membership_state(presented.node, presented.public_key.digest()) {
            MembershipState::Member | MembershipState::NoList => Ok(()),
            MembershipState::Removed | MembershipState::Impostor => Err(AttemptError::Impostor),
            MembershipState::Unknown if has_expired => Err(AttemptError::Expired),
            MembershipState::Unknown => Ok(()),
        }
    }

    /// Builds the error, preferring a refusal from any address as the most informative.
    fn connect_error(&self, node: NodeId, attempts: Attempts) -> ConnectError {
        let refusal = attempts.0.iter().find_map(|(_, error)| match error {
            AttemptError::Refused(refusal) => Some(refusal.clone()),
            _ => None,
        });
        match refusal {
            Some(refusal) => {
                self.problems.report(refusal.problem());
                ConnectError::Refused { node, refusal }
            }
            None => ConnectError::Unreachable { node, attempts },
        }
    }
}

/// Connects and completes the TLS handshake.
pub(crate) async fn handshake(
    connector: TlsConnector,
    name: ServerName<'static>,
    address: SocketAddr,
    protocol: Protocol,
) -> Result<TlsStream<TcpStream>, AttemptError> {
    let connected = timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await;
    let stream = connected.map_err(|_| AttemptError::TimedOut)?.map_err(AttemptError::Tcp)?;
    protocol.prepare(&stream).map_err(AttemptError::Tcp)?;
    let negotiated = timeout(HANDSHAKE_TIMEOUT, connector.connect(name, stream)).await;
    negotiated.map_err(|_| AttemptError::TimedOut)?.map_err(AttemptError::Tls)
}

/// Tries the addresses with staggered starts and returns the first success. A failure starts the
/// next attempt immediately.
pub(crate) async fn race<T, F>(
    addresses: &[SocketAddr],
    attempt: impl Fn(SocketAddr) -> F,
) -> Result<(SocketAddr, T), Attempts>
where
    F: Future<Output = Result<T, AttemptError>>,
{
    let mut failures = Vec::new();
    let mut running = FuturesUnordered::new();
    let mut remaining = addresses.iter().copied();
    let start = |address| {
        let attempt = attempt(address);
        async move { (address, attempt.await) }
    };
    running.extend(remaining.next().map(start));
    while !running.is_empty() || remaining.len() > 0 {
        tokio::select! {
            Some((address, outcome)) = running.next() => match outcome {
                Ok(value) => return Ok((address, value)),
                Err(error) => {
                    let is_final = matches!(error, AttemptError::Refused(_));
                    failures.push((address, error));
                    if is_final {
                        break;
                    }
                    running.extend(remaining.next().map(start));
                }
            },
            () = sleep(STAGGER), if remaining.len() > 0 => running.extend(remaining.next().map(start)),
        }
    }
    Err(Attempts(failures))
}

/// The address at which this node reaches itself.
fn loopback(listen: SocketAddr) -> SocketAddr {
    let ip = match listen {
        _ if !listen.ip().is_unspecified() => listen.ip(),
        SocketAddr::V4(_) => std::net::Ipv4Addr::LOCALHOST.into(),
        SocketAddr::V6(_) => std::net::Ipv6Addr::LOCALHOST.into(),
    };
    SocketAddr::new(ip, listen.port())
}
