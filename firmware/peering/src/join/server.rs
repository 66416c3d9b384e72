//! The join server: verifies credentials, passes requests to the manager and responds.

use std::{
    fmt,
    net::SocketAddr,
    sync::{Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use bramble_cluster::{
    Cluster, ClusterId, JoinSecrets, NodeAdmission, NodeDescription, NodeId, NodeSpec, Peer, Role,
    Timestamp,
};
use bytes::BytesMut;
use tokio::{
    net::TcpStream,
    sync::{mpsc, oneshot, watch},
    time::timeout,
};
use tokio_rustls::server::TlsStream;

use crate::{
    Directory, JoinMethod, JoinRefusal, NodeCertificate, PublicKey,
    connection::{frame, handshake_limit::HandshakePermit, table::ConnectionTable},
    hello::HANDSHAKE_TIMEOUT,
    join::messages::{
        Admitted, CredentialProof, Elsewhere, JOIN_FRAME_BYTES, JoinRequest, JoinResponse,
        possession_message,
    },
    join::pending_nodes::{MAC_LABEL, PendingNodes, SERIAL_LABEL},
    trust::{
        Trust,
        authority::{self, Authority, AuthorityError, CERTIFICATE_LIFETIME, Subject},
        certificate,
        current_key::CurrentKey,
        secrets::{ChannelBinding, Proof, Side},
    },
};

/// Maximum admissions queued for the manager. Further nodes must retry.
const QUEUE_CAPACITY: usize = 64;

/// Timeout for the manager to commit an admission.
const ADMISSION_TIMEOUT: Duration = Duration::from_secs(6);

/// An authenticated request to join or to renew a certificate. The manager commits
/// [`AdmissionRequest::node`] and responds.
#[derive(Debug)]
pub struct AdmissionRequest {
    /// The argument for [`bramble_cluster::Command::AdmitNode`].
    pub node: NodeAdmission,
    /// The key to certify.
    pub public_key: PublicKey,
    /// How the node was authorized. [`JoinMethod::Certificate`] is a renewal and needs no commit if
    /// the node is already in the state.
    pub method: JoinMethod,
    /// The source address.
    pub from: SocketAddr,
    /// The host name that the administrator chose at approval, or empty.
    pub name: String,
    reply: oneshot::Sender<Result<Admission, JoinRefusal>>,
}

/// The credentials issued to an admitted node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Admission {
    /// The cluster ID.
    pub cluster: ClusterId,
    /// When the cluster was bootstrapped.
    pub bootstrapped_at: Timestamp,
    /// The trusted CA certificates as concatenated DER, as in [`crate::Member`].
    pub authority: Vec<u8>,
    /// The node's certificate chain as concatenated DER.
    pub certificate: Vec<u8>,
}

impl Admission {
    /// Signs a certificate for a node's key with the cluster's CA.
    pub(crate) fn issue(
        cluster: &Cluster,
        node: NodeId,
        public_key: PublicKey,
        now: Timestamp,
        lifetime: Duration,
    ) -> Result<Self, AuthorityError> {
        let subject = Subject { cluster: cluster.id, node, public_key };
        let mut certificate = Authority::load(&cluster.authority)?.sign(&subject, now, lifetime)?;
        certificate.extend(authority::links(cluster));
        let authority = authority::trusted(cluster);
        Ok(Self {
            cluster: cluster.id,
            bootstrapped_at: cluster.created_at,
            authority,
            certificate,
        })
    }
}

impl AdmissionRequest {
    /// Signs the requested certificate. Commit the admission first.
    pub fn sign(&self, cluster: &Cluster, now: Timestamp) -> Result<Admission, AuthorityError> {
        let lifetime = cluster.spec.certificate_lifetime.unwrap_or(CERTIFICATE_LIFETIME);
        self.sign_for(cluster, now, lifetime)
    }

    /// Signs the requested certificate with a custom lifetime.
    pub fn sign_for(
        &self,
        cluster: &Cluster,
        now: Timestamp,
        lifetime: Duration,
    ) -> Result<Admission, AuthorityError> {
        Admission::issue(cluster, self.node.id, self.public_key, now, lifetime)
    }

    /// Admits the node.
    pub fn admit(self, admission: Admission) {
        // A node that has disconnected will retry.
        let _ = self.reply.send(Ok(admission));
    }

    /// Rejects the request.
    pub fn refuse(self, refusal: JoinRefusal) {
        let _ = self.reply.send(Err(refusal));
    }
}

/// Serves join requests.
pub(crate) struct JoinServer {
    trust: Trust,
    directory: Directory,
    connections: ConnectionTable,
    key: CurrentKey,
    is_manager: watch::Receiver<bool>,
    secrets: Mutex<Option<JoinSecrets>>,
    pending_nodes: Mutex<PendingNodes>,
    sender: mpsc::Sender<AdmissionRequest>,
    receiver: Mutex<Option<mpsc::Receiver<AdmissionRequest>>>,
}

impl JoinServer {
    pub(crate) fn new(
        trust: Trust,
        directory: Directory,
        connections: ConnectionTable,
        key: CurrentKey,
        is_manager: watch::Receiver<bool>,
    ) -> Self {
        let (sender, receiver) = mpsc::channel(QUEUE_CAPACITY);
        Self {
            trust,
            directory,
            connections,
            key,
            is_manager,
            secrets: Mutex::new(None),
            pending_nodes: Mutex::default(),
            sender,
            receiver: Mutex::new(Some(receiver)),
        }
    }

    /// Takes the admission queue. Returns `None` after the first call.
    pub(crate) fn take(&self) -> Option<mpsc::Receiver<AdmissionRequest>> {
        self.receiver.lock().unwrap_or_else(PoisonError::into_inner).take()
    }

    pub(crate) fn set_secrets(&self, secrets: Option<JoinSecrets>) {
        *self.secrets.lock().unwrap_or_else(PoisonError::into_inner) = secrets;
    }

    /// The nodes waiting for approval.
    pub(crate) fn pending_nodes(&self) -> MutexGuard<'_, PendingNodes> {
        self.pending_nodes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Serves one connection after the TLS handshake. The peer is not yet authenticated.
    pub(crate) async fn serve(
        &self,
        mut stream: TlsStream<TcpStream>,
        from: SocketAddr,
        permit: HandshakePermit,
    ) -> Result<(), ServeError> {
        let binding = ChannelBinding::of(stream.get_ref().1).map_err(ServeError::Binding)?;
        let mut buffer = BytesMut::new();
        let received = frame::receive(&mut stream, &mut buffer, JOIN_FRAME_BYTES);
        let received =
            timeout(HANDSHAKE_TIMEOUT, received).await.map_err(|_| ServeError::TimedOut)?;
        let JoinRequest::V1 { credential, node, description, public_key, possession } =
            received.map_err(ServeError::Receive)?;
        let presented = self.peer_certificate(&stream);
        let request = AuthRequest {
            credential,
            node,
            public_key,
            presented,
            description: &description,
            from,
        };
        let result = match public_key.has_signed(&possession_message(&binding), &possession) {
            true => self.authenticate(&request, &binding),
            false => Err(JoinRefusal::NotProven),
        };
        let response = match result {
            Ok((method, proof)) => {
                // The peer is authenticated, so the commit time does not count against its limit.
                drop(permit);
                let admission = admission(node, description, public_key, method);
                self.respond(admission, public_key, method, proof, from).await
            }
            Err(refusal) => {
                permit.record_failure(Instant::now());
                if !matches!(refusal, JoinRefusal::Waiting | JoinRefusal::Blink) {
                    tracing::warn!(%node, %from, "join request rejected: {refusal}");
                }
                JoinResponse::Refused(refusal)
            }
        };
        frame::encode(&response, JOIN_FRAME_BYTES, &mut buffer).map_err(ServeError::Send)?;
        let sent = async {
            frame::flush(&mut stream, &mut buffer).await?;
            tokio::io::AsyncWriteExt::shutdown(&mut stream).await
        };
        let sent = timeout(HANDSHAKE_TIMEOUT, sent).await.map_err(|_| ServeError::TimedOut)?;
        sent.map_err(|error| ServeError::Send(frame::SendError::Io(error)))
    }

    /// Renews this node's certificate locally. Returns `None` unless it is a manager.
    pub(crate) async fn renew_locally(
        &self,
        description: NodeDescription,
        from: SocketAddr,
    ) -> Option<Result<Admission, JoinRefusal>> {
        if !*self.is_manager.borrow() {
            return None;
        }
        let identity = self.trust.identity();
        let method = JoinMethod::Certificate;
        let public_key = identity.public_key();
        let node = admission(identity.id(), description, public_key, method);
        Some(self.request(node, public_key, method, from).await)
    }

    /// The peer's verified TLS certificate, if it presented one.
    fn peer_certificate(&self, stream: &TlsStream<TcpStream>) -> Option<NodeCertificate> {
        let certificate = certificate::peer_certificate(stream.get_ref().1)?;
        let member = self.trust.member()?;
        NodeCertificate::verify(&certificate, &member.authority).ok()
    }

    /// Authenticates the request. Returns the method and this side's proof of the same secret.
    fn authenticate(
        &self,
        request: &AuthRequest<'_>,
        binding: &ChannelBinding,
    ) -> Result<(JoinMethod, Option<Proof>), JoinRefusal> {
        if self.connections.is_removed(request.node) {
            return Err(JoinRefusal::Removed);
        }
        let verify = |secret: &[u8], proof: Proof| {
            let own_proof = || Proof::new(secret, Side::Member, binding);
            proof.is_valid(secret, Side::Joiner, binding).then(own_proof)
        };
        match request.credential {
            CredentialProof::Key(proof) => {
                let key = self.key.get().ok_or(JoinRefusal::NotProven)?;
                let own_proof = verify(key.secret(), proof).ok_or(JoinRefusal::NotProven)?;
                Ok((JoinMethod::Key, Some(own_proof)))
            }
            CredentialProof::Token(proof) => {
                let secrets = self.secrets.lock().unwrap_or_else(PoisonError::into_inner);
                let secrets = secrets.as_ref().ok_or(JoinRefusal::NotManager)?;
                let try_role = |role, secret: &[u8]| {
                    verify(secret, proof)
                        .map(|own_proof| (JoinMethod::Token(role), Some(own_proof)))
                };
                try_role(Role::Manager, &secrets.manager)
                    .or_else(|| try_role(Role::Worker, &secrets.worker))
                    .ok_or(JoinRefusal::NotProven)
            }
            CredentialProof::Nothing => {
                let (description, method) = (request.description.clone(), JoinMethod::Consent);
                let node = admission(request.node, description, request.public_key, method);
                self.pending_nodes().record_request(&node, request.from.ip(), Instant::now())?;
                Ok((method, None))
            }
            CredentialProof::Certificate => {
                let presented = request.presented.ok_or(JoinRefusal::NotProven)?;
                let is_same =
                    presented.node == request.node && presented.public_key == request.public_key;
                if is_same {
                    Ok((JoinMethod::Certificate, None))
                } else {
                    Err(JoinRefusal::NotProven)
                }
            }
        }
    }

    async fn respond(
        &self,
        node: NodeAdmission,
        public_key: PublicKey,
        method: JoinMethod,
        proof: Option<Proof>,
        from: SocketAddr,
    ) -> JoinResponse {
        let managers = self.managers();
        if !*self.is_manager.borrow() {
            return JoinResponse::Elsewhere(Elsewhere { proof, managers });
        }
        match self.request(node, public_key, method, from).await {
            Ok(Admission { cluster, bootstrapped_at, authority, certificate }) => {
                let at = self.trust.clock().own();
                let admitted = Admitted {
                    proof,
                    cluster,
                    bootstrapped_at,
                    certificate,
                    authority,
                    managers,
                    at,
                };
                JoinResponse::Admitted(Box::new(admitted))
            }
            Err(refusal) => JoinResponse::Refused(refusal),
        }
    }

    async fn request(
        &self,
        mut node: NodeAdmission,
        public_key: PublicKey,
        method: JoinMethod,
        from: SocketAddr,
    ) -> Result<Admission, JoinRefusal> {
        let (reply, receiver) = oneshot::channel();
        node.description.engine_labels.retain(|key, _| key != MAC_LABEL && key != SERIAL_LABEL);
        let name = self.pending_nodes().chosen_name(node.key);
        let request = AdmissionRequest { node, public_key, method, from, name, reply };
        self.sender.try_send(request).map_err(|_| JoinRefusal::Busy)?;
        match timeout(ADMISSION_TIMEOUT, receiver).await {
            Ok(Ok(outcome)) => outcome,
            Ok(Err(_)) => Err(JoinRefusal::Busy),
            Err(_) => Err(JoinRefusal::Failed(
                "timed out waiting for the managers to commit the change".to_owned(),
            )),
        }
    }

    /// As many managers as fit in a response.
    fn managers(&self) -> Vec<Peer> {
        const MANAGERS: usize = 16;
        self.directory.managers().into_iter().take(MANAGERS).collect()
    }
}

struct AuthRequest<'a> {
    description: &'a NodeDescription,
    from: SocketAddr,
    credential: CredentialProof,
    node: NodeId,
    public_key: PublicKey,
    presented: Option<NodeCertificate>,
}

fn admission(
    id: NodeId,
    description: NodeDescription,
    public_key: PublicKey,
    method: JoinMethod,
) -> NodeAdmission {
    // A token determines the node's role.
    let role = match method {
        JoinMethod::Token(role) => Some(role),
        JoinMethod::Key | JoinMethod::Certificate | JoinMethod::Consent => None,
    };
    let spec = NodeSpec { role, ..NodeSpec::default() };
    NodeAdmission { id, spec, description: description.for_admission(), key: public_key.digest() }
}

/// A join connection failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ServeError {
    #[error("TLS channel binding failed")]
    Binding(#[source] rustls::Error),
    #[error("the joining node timed out")]
    TimedOut,
    #[error("invalid join request")]
    Receive(#[source] frame::ReceiveError),
    #[error("failed to send the join response")]
    Send(#[source] frame::SendError),
}

impl fmt::Debug for JoinServer {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("JoinServer").finish_non_exhaustive()
    }
}
