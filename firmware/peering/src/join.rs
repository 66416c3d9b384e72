//! `bramble-join/1`: issues and renews node certificates.
//!
//! This is the only protocol open to untrusted peers. Both ends prove knowledge of the cluster key
//! or token secret with an HMAC over the TLS exporter, which is unique to the connection. A
//! replayed, reflected or relayed proof is invalid, so a man in the middle gains nothing. The
//! secret is never sent. A member renews by presenting its certificate instead, even an expired
//! one. A node without credentials waits for the administrator's approval and trusts the first
//! cluster that grants it.

pub(crate) mod messages;
pub(crate) mod pending_nodes;
pub(crate) mod server;

use std::{net::SocketAddr, sync::Arc, time::Duration};

use bramble_cluster::{Digest, MappedAuthority, NodeDescription, NodeId, Peer, Timestamp};
use bytes::BytesMut;
use rustls::{ClientConfig, pki_types::ServerName};
use tokio::{
    net::TcpStream,
    time::{sleep, timeout},
};
use tokio_rustls::{TlsConnector, client::TlsStream};

use crate::{
    ClusterKey, Directory, JoinRefusal, JoinToken, Member, MembershipError, NodeCertificate,
    Problem, Protocol,
    connection::frame::{self, ReceiveError, SendError},
    dial::{self, AttemptError, Attempts, Dialer},
    discovery::interfaces::OwnDescription,
    join::{
        messages::{
            Admitted, CredentialProof, Elsewhere, JOIN_FRAME_BYTES, JoinRequest, JoinResponse,
            possession_message,
        },
        server::{Admission, JoinServer},
    },
    trust::{
        Trust, certificate,
        secrets::{ChannelBinding, Proof, Side},
    },
};

/// Response timeout, which includes the time for a quorum to commit the admission.
pub const RESPONSE_TIMEOUT: Duration = Duration::from_secs(8);

/// Maximum hops when following redirects.
const MAX_HOPS: usize = 3;

/// Retry delay after a failed renewal.
const RETRY_DELAY: Duration = Duration::from_secs(10);
/// Retry delay once the certificate has expired, when renewal is urgent.
const RETRY_EXPIRED: Duration = Duration::from_secs(2);
/// How far a manager's state may lag behind the network map.
const MAX_STATE_LAG: Duration = Duration::from_millis(500);
/// Minimum delay between renewal steps.
const MIN_DELAY: Duration = Duration::from_millis(100);
/// Maximum sleep.
const POLL_INTERVAL: Duration = Duration::from_secs(3_600);

/// Joining or certificate renewal failed.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// This node has no cluster key.
    #[error("this node has no cluster key: use a join token")]
    NoKey,
    /// This node is already a member of a cluster.
    #[error("this node is already a member of a cluster")]
    AlreadyMember,
    /// This node is not a member of a cluster.
    #[error("this node is not a member of a cluster")]
    NotMember,
    /// No node responded.
    #[error("no node responded: {0}")]
    Unreachable(Attempts),
    /// The request could not be sent.
    #[error("failed to send the join request to {address}")]
    Send {
        /// The peer's address.
        address: SocketAddr,
        /// The cause.
        #[source]
        source: SendError,
    },
    /// No valid response arrived.
    #[error("no valid response from {address}")]
    NoResponse {
        /// The peer's address.
        address: SocketAddr,
        /// The cause.
        #[source]
        source: ReceiveError,
    },
    /// The request timed out.
    #[error("timed out waiting for {address}")]
    TimedOut {
        /// The peer's address.
        address: SocketAddr,
    },
    /// The peer did not prove knowledge of the secret.
    #[error(
        "failed to authenticate {address}: wrong cluster key or join token, or the connection \
         was intercepted"
    )]
    NotProven {
        /// The peer's address.
        address: SocketAddr,
    },
    /// The peer rejected the request.
    #[error("{address} rejected the request")]
    Refused {
        /// The peer's address.
        address: SocketAddr,
        /// The cause.
        #[source]
        refusal: JoinRefusal,
    },
    /// No manager was reachable.
    #[error("{address} is a worker and knows no reachable manager")]
    NoManager {
        /// The address of the worker that responded.
        address: SocketAddr,
    },
    /// The membership in the response could not be installed.
    #[error("failed to join the cluster")]
    Membership(#[source] MembershipError),
    /// TLS offers no channel binding.
    #[error("TLS channel binding failed")]
    Binding(#[source] rustls::Error),
}

impl JoinError {
    /// Whether a peer responded from a cluster other than the token's.
    pub fn is_of_another_cluster(&self) -> bool {
        let Self::Unreachable(Attempts(attempts)) = self else { return false };
        attempts.iter().any(|(_, error)| {
            let AttemptError::Tls(error) = error else { return false };
            let cause = error.get_ref().and_then(|cause| cause.downcast_ref::<rustls::Error>());
            matches!(cause, Some(rustls::Error::InvalidCertificate(_)))
        })
    }

    /// The corresponding health warning, if any.
    pub(crate) const fn problem(&self) -> Option<Problem> {
        match self {
            Self::Refused { refusal: JoinRefusal::Removed, .. } => Some(Problem::Removed),
            _ => None,
        }
    }
}

/// The credential that a joining node presents.
#[derive(Debug, Clone)]
pub(crate) enum Credential {
    Key(ClusterKey),
    Token(JoinToken),
    Certificate,
    Nothing,
}

impl Credential {
    fn secret(&self) -> Option<&[u8]> {
        match self {
            Self::Key(key) => Some(key.secret()),
            Self::Token(token) => Some(&token.secret),
            Self::Certificate | Self::Nothing => None,
        }
    }

    fn authority(&self) -> Option<Digest> {
        match self {
            Self::Token(token) => Some(token.authority),
            Self::Key(_) | Self::Certificate | Self::Nothing => None,
        }
    }

    fn credential(&self, binding: &ChannelBinding) -> CredentialProof {
        let proof = |secret| Proof::new(secret, Side::Joiner, binding);
        match self {
            Self::Key(key) => CredentialProof::Key(proof(key.secret())),
            Self::Token(token) => CredentialProof::Token(proof(&token.secret)),
            Self::Certificate => CredentialProof::Certificate,
            Self::Nothing => CredentialProof::Nothing,
        }
    }
}

/// Follows redirects to a manager and returns the membership that it grants.
pub(crate) async fn request_admission(
    trust: &Trust,
    credential: &Credential,
    description: &NodeDescription,
    first: Peer,
) -> Result<Member, JoinError> {
    let mut targets = vec![first];
    let mut last_error = None;
    for _ in 0..MAX_HOPS {
        let mut next = Vec::new();
        for peer in std::mem::take(&mut targets) {
            match request_from(trust, credential, description, &peer).await {
                Ok(Reply::Admitted(member)) => return Ok(member),
                Ok(Reply::Elsewhere(managers, address)) => {
                    last_error = Some(JoinError::NoManager { address });
                    next.extend(managers);
                }
                Err(error) => last_error = Some(error),
            }
        }
        targets = next;
        if targets.is_empty() {
            break;
        }
    }
    Err(last_error.unwrap_or(JoinError::NotMember))
}

enum Reply {
    Admitted(Member),
    Elsewhere(Vec<Peer>, SocketAddr),
}

async fn request_from(
    trust: &Trust,
    credential: &Credential,
    description: &NodeDescription,
    peer: &Peer,
) -> Result<Reply, JoinError> {
    let (config, name) = configuration(trust, credential, peer)?;
    let connector = TlsConnector::from(Arc::new(config));
    let attempt =
        |address| dial::handshake(connector.clone(), name.clone(), address, Protocol::Join);
    let (address, mut stream) =
        dial::race(&peer.addresses, attempt).await.map_err(JoinError::Unreachable)?;
    let request = exchange(trust, credential, description, address, &mut stream);
    let response = timeout(RESPONSE_TIMEOUT, request).await;
    let response = response.map_err(|_| JoinError::TimedOut { address })??;
    let binding = ChannelBinding::of(stream.get_ref().1).map_err(JoinError::Binding)?;
    let mut time = None;
    let (proof, reply) = match response {
        JoinResponse::Refused(refusal) => return Err(JoinError::Refused { address, refusal }),
        JoinResponse::Elsewhere(Elsewhere { proof, managers }) => {
            (proof, Reply::Elsewhere(managers, address))
        }
        JoinResponse::Admitted(admitted) => {
            let Admitted { proof, cluster, bootstrapped_at, certificate, authority, managers, at } =
                *admitted;
            // The peer must belong to the cluster that it admits this node to.
            let presented = certificate::peer_certificate(stream.get_ref().1);
            let presented = presented.ok_or(JoinError::NotProven { address })?;
            let presented = NodeCertificate::verify(&presented, &authority)
                .map_err(|error| JoinError::Membership(MembershipError::Certificate(error)))?;
            time = Some((presented.node, at));
            let managers = with_manager(managers, presented.node, address);
            (
                proof,
                Reply::Admitted(Member {
                    cluster,
                    bootstrapped_at,
                    authority,
                    certificate,
                    managers,
                }),
            )
        }
    };
    if let Some(secret) = credential.secret() {
        let is_proven = proof.is_some_and(|proof| proof.is_valid(secret, Side::Member, &binding));
        if !is_proven {
            return Err(JoinError::NotProven { address });
        }
    }
    if let Some((node, at)) = time {
        trust.learn_time(node, at);
    }
    Ok(reply)
}

fn configuration(
    trust: &Trust,
    credential: &Credential,
    peer: &Peer,
) -> Result<(ClientConfig, ServerName<'static>), JoinError> {
    let name = certificate::server_name(peer.id).ok_or(JoinError::NotMember)?;
    let config = match credential {
        Credential::Certificate => trust
            .client(Protocol::Join)
            .map_err(JoinError::Membership)?
            .ok_or(JoinError::NotMember)?,
        Credential::Key(_) | Credential::Token(_) | Credential::Nothing => {
            trust.join_client(credential.authority()).map_err(JoinError::Membership)?
        }
    };
    Ok((config, name))
}

async fn exchange(
    trust: &Trust,
    credential: &Credential,
    description: &NodeDescription,
    address: SocketAddr,
    stream: &mut TlsStream<TcpStream>,
) -> Result<JoinResponse, JoinError> {
    let binding = ChannelBinding::of(stream.get_ref().1).map_err(JoinError::Binding)?;
    let identity = trust.identity();
    let request = JoinRequest::V1 {
        credential: credential.credential(&binding),
        node: identity.id(),
        description: description.clone(),
        public_key: identity.public_key(),
        possession: identity.sign(&possession_message(&binding)),
    };
    let mut buffer = BytesMut::new();
    let send_error = |source| JoinError::Send { address, source };
    frame::encode(&request, JOIN_FRAME_BYTES, &mut buffer).map_err(send_error)?;
    frame::flush(stream, &mut buffer).await.map_err(|error| send_error(SendError::Io(error)))?;
    frame::receive(stream, &mut buffer, JOIN_FRAME_BYTES)
        .await
        .map_err(|source| JoinError::NoResponse { address, source })
}

/// Adds the responding manager to `managers`, with its working address first.
fn with_manager(mut managers: Vec<Peer>, node: NodeId, address: SocketAddr) -> Vec<Peer> {
    match managers.iter_mut().find(|manager| manager.id == node) {
        Some(manager) => {
            manager.addresses.retain(|other| *other != address);
            manager.addresses.insert(0, address);
        }
        None => managers.insert(0, Peer { id: node, addresses: vec![address] }),
    }
    managers
}

/// Renews this node's certificate.
#[derive(Debug)]
pub(crate) struct Renewal {
    pub(crate) dialer: Dialer,
    pub(crate) server: Arc<JoinServer>,
    pub(crate) description: OwnDescription,
}

impl Renewal {
    pub(crate) async fn run(self) -> ! {
        let trust = &self.dialer.trust;
        let (mut membership, mut authority) = (trust.membership(), trust.authority());
        loop {
            let stepped = trust.clock().stepped();
            let pause = self.step().await.max(MIN_DELAY);
            // Ignore the change caused by this renewal.
            membership.mark_unchanged();
            // The senders cannot close while this loop holds `trust`.
            tokio::select! {
                () = sleep(pause) => {}
                () = stepped => {}
                _ = membership.changed() => sleep(MIN_DELAY).await,
                _ = authority.changed() => {}
            }
        }
    }

    /// Renews the certificate if due. Returns the delay until the next check.
    async fn step(&self) -> Duration {
        let trust = &self.dialer.trust;
        let (Some(member), Some(certificate)) = (trust.member(), trust.certificate()) else {
            return POLL_INTERVAL;
        };
        let now = trust.clock().now();
        let is_other_ca = |desired: &MappedAuthority| !member.is_certified_by(desired);
        let is_replaced = trust.authority().borrow().as_ref().is_some_and(is_other_ca);
        if now < certificate.renew_at() && !is_replaced {
            return certificate.renew_at().since(now).min(POLL_INTERVAL);
        }
        match self.renew(&member).await {
            Ok(()) => {
                tracing::info!("renewed this node's certificate");
                if is_replaced {
                    // The signing manager may not have the current CA yet.
                    sleep(MAX_STATE_LAG).await;
                }
                trust.certificate().map_or(Duration::ZERO, |renewed| after_renewal(&renewed, now))
            }
            Err(error) => {
                self.dialer.problems.report(error.problem());
                let error = error.to_string();
                tracing::warn!(error, "this node's certificate cannot be renewed yet");
                retry_after(certificate.not_after, now)
            }
        }
    }

    async fn renew(&self, member: &Member) -> Result<(), JoinError> {
        let trust = &self.dialer.trust;
        let description = self.description.current();
        let local = self.server.renew_locally(description.clone(), self.dialer.listen).await;
        if let Some(Ok(Admission { cluster, bootstrapped_at, authority, certificate })) = local {
            let managers = member.managers.clone();
            let renewed = Member { cluster, bootstrapped_at, authority, certificate, managers };
            return trust.set_membership(renewed).map_err(JoinError::Membership);
        }
        let mut last_error = JoinError::NotMember;
        for manager in managers(&self.dialer.directory, member) {
            match request_admission(trust, &Credential::Certificate, &description, manager).await {
                Ok(renewed) => return trust.set_membership(renewed).map_err(JoinError::Membership),
                Err(error) => last_error = error,
            }
        }
        Err(last_error)
    }
}

/// The currently known managers, or the saved ones if there are none.
fn managers(directory: &Directory, member: &Member) -> Vec<Peer> {
    let known = directory.managers();
    if known.is_empty() { member.managers.clone() } else { known }
}

/// The delay before checking a new certificate. If it is already due, it is short-lived or the
/// signer's clock is behind, so renewing immediately would not help.
fn after_renewal(renewed: &NodeCertificate, now: Timestamp) -> Duration {
    let remaining = renewed.not_after.since(now);
    match now < renewed.renew_at() {
        true => Duration::ZERO,
        false if remaining == Duration::ZERO => POLL_INTERVAL,
        false => (remaining * 2 / 3).min(POLL_INTERVAL),
    }
}

fn retry_after(not_after: Timestamp, now: Timestamp) -> Duration {
    if now > not_after { RETRY_EXPIRED } else { RETRY_DELAY.min(not_after.since(now)) }
}
