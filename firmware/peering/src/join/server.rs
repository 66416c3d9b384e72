//! The side that lets boards in: checks what they show, asks the manager, answers.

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
    join::applicants::Applicants,
    join::messages::{
        Admitted, Answer, Ask, CredentialProof, Elsewhere, JOIN_FRAME_BYTES, possession_message,
    },
    trust::{
        Trust,
        authority::{self, Authority, AuthorityError, CERTIFICATE_LIFETIME, Subject},
        certificate,
        current_key::CurrentKey,
        secrets::{ChannelBinding, Proof, Side},
    },
};

/// Admissions that wait for the manager; more boards are told to come again.
const WAITING: usize = 64;

/// How long the manager has to agree on an admission.
const ADMISSION_TIMEOUT: Duration = Duration::from_secs(6);

/// A board asks to be let in, or for its next certificate. What it showed was checked; the manager
/// commits [`AdmissionRequest::node`] and answers.
#[derive(Debug)]
pub struct AdmissionRequest {
    /// The node, as [`bramble_cluster::Command::AdmitNode`] wants it.
    pub node: NodeAdmission,
    /// Its key, which the certificate must name.
    pub public_key: PublicKey,
    /// By what right it asks. With [`JoinMethod::Certificate`] it is a member already: if the state
    /// knows the node, nothing needs to be committed.
    pub method: JoinMethod,
    /// From where it asks.
    pub from: SocketAddr,
    reply: oneshot::Sender<Result<Admission, JoinRefusal>>,
}

/// What makes a board a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Admission {
    /// Of which cluster.
    pub cluster: ClusterId,
    /// When it was founded.
    pub founded_at: Timestamp,
    /// The certificate of its authority, DER, and further ones as [`crate::Member`] has them.
    pub authority: Vec<u8>,
    /// The node's certificate, DER, and further ones in the same way.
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
        Ok(Self { cluster: cluster.id, founded_at: cluster.created_at, authority, certificate })
    }
}

impl AdmissionRequest {
    /// Signs what the board asks for. Commit the admission first.
    pub fn sign(&self, cluster: &Cluster, now: Timestamp) -> Result<Admission, AuthorityError> {
        let lifetime = cluster.spec.certificate_lifetime.unwrap_or(CERTIFICATE_LIFETIME);
        self.sign_for(cluster, now, lifetime)
    }

    /// The same, for a certificate of another lifetime.
    pub fn sign_for(
        &self,
        cluster: &Cluster,
        now: Timestamp,
        lifetime: Duration,
    ) -> Result<Admission, AuthorityError> {
        Admission::issue(cluster, self.node.id, self.public_key, now, lifetime)
    }

    /// Lets the board in.
    pub fn admit(self, admission: Admission) {
        // A board that hung up meanwhile asks again.
        let _ = self.reply.send(Ok(admission));
    }

    /// Turns the board away.
    pub fn refuse(self, refusal: JoinRefusal) {
        let _ = self.reply.send(Err(refusal));
    }
}

/// Where boards are let in.
pub(crate) struct JoinServer {
    trust: Trust,
    directory: Directory,
    connections: ConnectionTable,
    key: CurrentKey,
    is_manager: watch::Receiver<bool>,
    secrets: Mutex<Option<JoinSecrets>>,
    applicants: Mutex<Applicants>,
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
        let (sender, receiver) = mpsc::channel(WAITING);
        Self {
            trust,
            directory,
            connections,
            key,
            is_manager,
            secrets: Mutex::new(None),
            applicants: Mutex::default(),
            sender,
            receiver: Mutex::new(Some(receiver)),
        }
    }

    /// The queue of admissions, once.
    pub(crate) fn take(&self) -> Option<mpsc::Receiver<AdmissionRequest>> {
        self.receiver.lock().unwrap_or_else(PoisonError::into_inner).take()
    }

    /// The join secrets that hold now.
    pub(crate) fn set_secrets(&self, secrets: Option<JoinSecrets>) {
        *self.secrets.lock().unwrap_or_else(PoisonError::into_inner) = secrets;
    }

    /// Who waits for the owner's consent.
    pub(crate) fn applicants(&self) -> MutexGuard<'_, Applicants> {
        self.applicants.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Serves one conversation. TLS is agreed; everything else is to be checked.
    pub(crate) async fn serve(
        &self,
        mut stream: TlsStream<TcpStream>,
        from: SocketAddr,
        permit: HandshakePermit,
    ) -> Result<(), ServeError> {
        let binding = ChannelBinding::of(stream.get_ref().1).map_err(ServeError::Binding)?;
        let mut buffer = BytesMut::new();
        let asked = frame::receive(&mut stream, &mut buffer, JOIN_FRAME_BYTES);
        let asked = timeout(HANDSHAKE_TIMEOUT, asked).await.map_err(|_| ServeError::TimedOut)?;
        let Ask::V1 { credential, node, description, public_key, possession } =
            asked.map_err(ServeError::Receive)?;
        let shown = self.shown(&stream);
        let question =
            Question { credential, node, public_key, shown, description: &description, from };
        let judged = match public_key.has_signed(&possession_message(&binding), &possession) {
            true => self.judge(&question, &binding),
            false => Err(JoinRefusal::NotProven),
        };
        let answer = match judged {
            Ok((method, proof)) => {
                // No stranger any more: the time it takes to agree is not its fault.
                drop(permit);
                let admission = admission(node, description, public_key, method);
                self.answer(admission, public_key, method, proof, from).await
            }
            Err(refusal) => {
                permit.failed(Instant::now());
                if refusal != JoinRefusal::Waiting {
                    tracing::warn!(%node, %from, "join request rejected: {refusal}");
                }
                Answer::Refused(refusal)
            }
        };
        frame::encode(&answer, JOIN_FRAME_BYTES, &mut buffer).map_err(ServeError::Send)?;
        let sent = async {
            frame::flush(&mut stream, &mut buffer).await?;
            tokio::io::AsyncWriteExt::shutdown(&mut stream).await
        };
        let sent = timeout(HANDSHAKE_TIMEOUT, sent).await.map_err(|_| ServeError::TimedOut)?;
        sent.map_err(|error| ServeError::Send(frame::SendError::Io(error)))
    }

    /// Asks our own manager for our own next certificate, if this board has one.
    pub(crate) async fn renew_here(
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

    /// What the board's TLS certificate says, if it showed one; TLS has verified it.
    fn shown(&self, stream: &TlsStream<TcpStream>) -> Option<NodeCertificate> {
        let certificate = certificate::shown(stream.get_ref().1)?;
        let member = self.trust.member()?;
        NodeCertificate::verify(&certificate, &member.authority).ok()
    }

    /// By what right the board asks, and our own proof of the same secret.
    fn judge(
        &self,
        question: &Question<'_>,
        binding: &ChannelBinding,
    ) -> Result<(JoinMethod, Option<Proof>), JoinRefusal> {
        if self.connections.is_removed(question.node) {
            return Err(JoinRefusal::Removed);
        }
        let proven = |secret: &[u8], proof: Proof| {
            let ours = || Proof::make(secret, Side::Member, binding);
            proof.holds(secret, Side::Joiner, binding).then(ours)
        };
        match question.credential {
            CredentialProof::Key(proof) => {
                let key = self.key.get().ok_or(JoinRefusal::NotProven)?;
                let ours = proven(key.secret(), proof).ok_or(JoinRefusal::NotProven)?;
                Ok((JoinMethod::Key, Some(ours)))
            }
            CredentialProof::Token(proof) => {
                let secrets = self.secrets.lock().unwrap_or_else(PoisonError::into_inner);
                let secrets = secrets.as_ref().ok_or(JoinRefusal::NotManager)?;
                let of = |role, secret: &[u8]| {
                    proven(secret, proof).map(|ours| (JoinMethod::Token(role), Some(ours)))
                };
                of(Role::Manager, &secrets.manager)
                    .or_else(|| of(Role::Worker, &secrets.worker))
                    .ok_or(JoinRefusal::NotProven)
            }
            CredentialProof::Nothing => {
                let (description, method) = (question.description.clone(), JoinMethod::Consent);
                let node = admission(question.node, description, question.public_key, method);
                let has_consent = self.applicants().ask(&node, question.from.ip(), Instant::now());
                has_consent.then_some((method, None)).ok_or(JoinRefusal::Waiting)
            }
            CredentialProof::Certificate => {
                let shown = question.shown.ok_or(JoinRefusal::NotProven)?;
                let is_same =
                    shown.node == question.node && shown.public_key == question.public_key;
                if is_same {
                    Ok((JoinMethod::Certificate, None))
                } else {
                    Err(JoinRefusal::NotProven)
                }
            }
        }
    }

    async fn answer(
        &self,
        node: NodeAdmission,
        public_key: PublicKey,
        method: JoinMethod,
        proof: Option<Proof>,
        from: SocketAddr,
    ) -> Answer {
        let managers = self.managers();
        if !*self.is_manager.borrow() {
            return Answer::Elsewhere(Elsewhere { proof, managers });
        }
        match self.request(node, public_key, method, from).await {
            Ok(Admission { cluster, founded_at, authority, certificate }) => {
                let at = self.trust.clock().own();
                let admitted =
                    Admitted { proof, cluster, founded_at, certificate, authority, managers, at };
                Answer::Admitted(Box::new(admitted))
            }
            Err(refusal) => Answer::Refused(refusal),
        }
    }

    async fn request(
        &self,
        node: NodeAdmission,
        public_key: PublicKey,
        method: JoinMethod,
        from: SocketAddr,
    ) -> Result<Admission, JoinRefusal> {
        let (reply, answered) = oneshot::channel();
        let request = AdmissionRequest { node, public_key, method, from, reply };
        self.sender.try_send(request).map_err(|_| JoinRefusal::Busy)?;
        match timeout(ADMISSION_TIMEOUT, answered).await {
            Ok(Ok(outcome)) => outcome,
            Ok(Err(_)) => Err(JoinRefusal::Busy),
            Err(_) => Err(JoinRefusal::Failed(
                "timed out waiting for the managers to commit the change".to_owned(),
            )),
        }
    }

    /// The managers, as many as fit into an answer.
    fn managers(&self) -> Vec<Peer> {
        const MANAGERS: usize = 16;
        self.directory.managers().into_iter().take(MANAGERS).collect()
    }
}

struct Question<'a> {
    description: &'a NodeDescription,
    from: SocketAddr,
    credential: CredentialProof,
    node: NodeId,
    public_key: PublicKey,
    shown: Option<NodeCertificate>,
}

fn admission(
    id: NodeId,
    description: NodeDescription,
    public_key: PublicKey,
    method: JoinMethod,
) -> NodeAdmission {
    // Whoever shows a token was told what the board is to be.
    let role = match method {
        JoinMethod::Token(role) => Some(role),
        JoinMethod::Key | JoinMethod::Certificate | JoinMethod::Consent => None,
    };
    let spec = NodeSpec { role, ..NodeSpec::default() };
    NodeAdmission { id, spec, description: description.for_admission(), key: public_key.digest() }
}

/// A conversation with a board that wants in came to nothing.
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
