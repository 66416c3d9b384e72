//! [`Peering`], the crate's public interface.

use std::{
    collections::BTreeSet,
    net::SocketAddr,
    sync::{Arc, Mutex, OnceLock, PoisonError},
    time::Instant,
};

use bramble_cluster::{
    Cluster, ClusterId, Digest, JoinSecrets, MappedAuthority, NodeAdmission, NodeDescription,
    NodeId, NodeSpec, Peer, Version, format::SchemaCapabilities,
};
use bramble_threads::JoinSet;
use tokio::{
    runtime::Handle,
    sync::{Notify, mpsc, oneshot, watch},
};

use crate::{
    Admission, AdmissionRequest, Clock, ClusterKey, ConnectError, Directory, DiskKey, Instance,
    JoinError, JoinRefusal, JoinToken, Member, MemberList, MemberStatus, Membership,
    MembershipError, Neighbours, PeerStream, PendingNode, Problem, Protocol,
    connection::member_list::MembersFile,
    dial::Dialer,
    discovery::interfaces::OwnDescription,
    join::{
        self, Credential,
        pending_nodes::{MAC_LABEL, SERIAL_LABEL},
        server::JoinServer,
    },
    listen::IncomingQueues,
    trust::{
        authority::{self, AuthorityError, CERTIFICATE_LIFETIME},
        current_key::CurrentKey,
        identity,
    },
};

/// Bootstrapping a cluster failed.
#[derive(Debug, thiserror::Error)]
pub enum BootstrapError {
    /// This node is already a member of a cluster.
    #[error("this node is already a member of a cluster")]
    AlreadyMember,
    /// The CA could not be created or used.
    #[error("cannot create the cluster's certificate authority")]
    Authority(#[source] AuthorityError),
    /// The membership could not be saved.
    #[error("failed to become a cluster member")]
    Membership(#[source] MembershipError),
    /// The system random number generator failed.
    #[error("failed to get random bytes from the operating system")]
    Randomness,
}

/// A proposed cluster: the content of its first log entry.
#[derive(Debug, Clone)]
pub struct ClusterDraft {
    /// The cluster, with a generated CA and secrets.
    pub cluster: Cluster,
    /// This node, the first member.
    pub node: NodeAdmission,
}

/// A membership that has been granted but not yet installed.
#[derive(Debug)]
pub struct GrantedMembership(Member);

impl GrantedMembership {
    /// The cluster that granted it.
    pub fn cluster(&self) -> ClusterId {
        self.0.cluster
    }
}

/// Discovers, authenticates and connects to other nodes. Clones share state.
#[derive(Debug, Clone)]
pub struct Peering(pub(crate) Arc<Parts>);

/// The components of a running instance.
#[derive(Debug)]
pub(crate) struct Parts {
    pub(crate) dialer: Dialer,
    pub(crate) join_server: Arc<JoinServer>,
    pub(crate) queues: Arc<IncomingQueues>,
    pub(crate) description: OwnDescription,
    pub(crate) key: CurrentKey,
    pub(crate) requests_approval: bool,
    pub(crate) serial: OnceLock<String>,
    pub(crate) assigned_name: watch::Sender<Option<String>>,
    pub(crate) blink: Notify,
    pub(crate) status: watch::Sender<MemberStatus>,
    pub(crate) is_manager: watch::Sender<bool>,
    pub(crate) discovery: DiscoveryHandle,
    pub(crate) members_file: MembersFile,
    pub(crate) raft_runtime: Handle,
    pub(crate) tasks: Mutex<JoinSet<!>>,
}

/// Channels to and from the mDNS task. Inactive if mDNS is off.
#[derive(Debug)]
pub(crate) struct DiscoveryHandle {
    pub(crate) neighbours: watch::Receiver<Arc<Neighbours>>,
    pub(crate) verifications: mpsc::Sender<NodeId>,
    pub(crate) goodbye: mpsc::Sender<oneshot::Sender<()>>,
    pub(crate) smb_server: watch::Sender<Option<String>>,
    /// Keeps `neighbours` open, so that watchers block instead of failing.
    pub(crate) _open: watch::Sender<Arc<Neighbours>>,
}

impl Peering {
    /// This node's ID, which does not depend on the cluster.
    pub fn node_id(&self) -> NodeId {
        self.0.dialer.trust.node()
    }

    /// The key that encrypts this node's cluster data at rest.
    pub fn disk_key(&self) -> DiskKey {
        self.0.dialer.trust.identity().disk_key()
    }

    /// The ID of this daemon run.
    pub fn instance(&self) -> Instance {
        self.0.dialer.instance
    }

    /// This node's listen address.
    pub fn listen_address(&self) -> SocketAddr {
        self.0.dialer.listen
    }

    /// The runtime for Raft and its connections.
    pub fn raft_runtime(&self) -> &Handle {
        &self.0.raft_runtime
    }

    /// The clock used to validate certificates.
    pub fn clock(&self) -> &Clock {
        self.0.dialer.trust.clock()
    }

    /// This node's description, with its current addresses.
    pub fn description(&self) -> NodeDescription {
        let mut description = self.reported_description();
        if let Some(name) = &*self.0.assigned_name.borrow() {
            description.hostname.clone_from(name);
        }
        description
    }

    /// Sets the host name that this node has in its cluster.
    pub fn set_assigned_name(&self, name: &str) {
        self.0.assigned_name.send_replace(Some(name.to_owned()));
    }

    /// Sets the serial number that a request for approval shows. Only the first call counts.
    pub fn set_serial(&self, serial: String) {
        self.0.serial.get_or_init(|| serial);
    }

    /// The description to send to a cluster. It has the configured host name, so that the cluster
    /// notices when that changes.
    pub fn reported_description(&self) -> NodeDescription {
        let authority = self.0.dialer.trust.signed_by();
        NodeDescription { authority, ..self.0.description.current() }
    }

    /// Sets a label in this node's description, or removes it if `value` is `None`.
    pub fn set_label(&self, name: &str, value: Option<String>) {
        self.0.description.set_label(name, value);
    }

    /// Changes several labels at once.
    pub fn set_labels<const N: usize>(&self, labels: [(&str, Option<String>); N]) {
        self.0.description.set_labels(labels);
    }

    /// Sets the schema capabilities that this node advertises.
    pub fn set_capabilities(&self, capabilities: SchemaCapabilities) {
        self.0.description.set_capabilities(capabilities);
    }

    /// Signals each call of [`Self::set_capabilities`].
    pub fn capability_changes(&self) -> watch::Receiver<()> {
        self.0.description.capability_changes()
    }

    /// Sets the addresses that a witness advertises. Other nodes detect theirs.
    pub fn set_witness_addresses(&self, addresses: Vec<SocketAddr>) {
        self.0.description.set_witness_addresses(addresses);
    }

    /// Sets the cluster's current CA. This node renews its certificate if another CA signed it.
    pub fn set_authority(&self, authority: Option<MappedAuthority>) {
        self.0.dialer.trust.set_authority(authority);
    }

    /// Watches this node's cluster membership.
    pub fn membership(&self) -> watch::Receiver<Membership> {
        self.0.dialer.trust.membership()
    }

    /// Watches the health warnings that need an administrator's action.
    pub fn problems(&self) -> watch::Receiver<BTreeSet<Problem>> {
        self.0.dialer.problems.watch()
    }

    /// Watches the discovered nodes with the same cluster key or cluster. They are unauthenticated.
    pub fn neighbours(&self) -> watch::Receiver<Arc<Neighbours>> {
        self.0.discovery.neighbours.clone()
    }

    /// Announces an SMB server on this node under a name, or with `None` ends the announcement.
    pub fn announce_smb_server(&self, name: Option<&str>) {
        self.0.discovery.smb_server.send_if_modified(|announced| {
            let is_changed = announced.as_deref() != name;
            *announced = name.map(str::to_owned);
            is_changed
        });
    }

    /// Queries an unresponsive neighbour by mDNS and forgets it unless it replies in two seconds.
    pub fn verify_neighbour(&self, node: NodeId) {
        let _ = self.0.discovery.verifications.try_send(node);
    }

    /// Joins a neighbour's cluster with the cluster key or the administrator's approval.
    pub async fn join(&self, peer: &Peer) -> Result<(), JoinError> {
        self.check_discovering()?;
        let membership = self.request_membership(peer).await?;
        self.install_membership(membership)
    }

    /// Obtains a membership in a neighbour's cluster without installing it. Used when this node's
    /// cluster is about to be merged into that one.
    pub async fn request_membership(&self, peer: &Peer) -> Result<GrantedMembership, JoinError> {
        let credential = match self.0.key.get() {
            Some(key) => Credential::Key(key),
            None if self.0.requests_approval => Credential::Nothing,
            None => return Err(JoinError::NoKey),
        };
        let result = self.request_admission(credential, peer.clone()).await;
        if matches!(result, Err(JoinError::Unreachable(_))) {
            self.verify_neighbour(peer.id);
        }
        result
    }

    /// Durably replaces this node's membership with the granted one. Wipe the log afterwards, not
    /// before: startup must wipe any log whose cluster differs from [`Peering::membership`].
    pub fn install_membership(&self, membership: GrantedMembership) -> Result<(), JoinError> {
        let Dialer { trust, directory, .. } = &self.0.dialer;
        let managers = membership.0.managers.clone();
        trust.set_membership(membership.0).map_err(JoinError::Membership)?;
        self.forget_cluster();
        directory.set_managers(&managers);
        Ok(())
    }

    /// Joins the cluster of a token through a manager at one of these addresses.
    pub async fn join_with_token(
        &self,
        token: &JoinToken,
        addresses: &[SocketAddr],
    ) -> Result<(), JoinError> {
        self.check_discovering()?;
        let membership = self.request_membership_by_token(token, addresses).await?;
        self.install_membership(membership)
    }

    /// Like [`Peering::request_membership`], but with a join token.
    pub async fn request_membership_by_token(
        &self,
        token: &JoinToken,
        addresses: &[SocketAddr],
    ) -> Result<GrantedMembership, JoinError> {
        // The node ID is unknown until the peer presents its certificate.
        let peer = Peer { id: NodeId::default(), addresses: addresses.to_vec() };
        self.request_admission(Credential::Token(token.clone()), peer).await
    }

    fn check_discovering(&self) -> Result<(), JoinError> {
        match self.0.dialer.trust.member() {
            None => Ok(()),
            Some(_) => Err(JoinError::AlreadyMember),
        }
    }

    async fn request_admission(
        &self,
        credential: Credential,
        peer: Peer,
    ) -> Result<GrantedMembership, JoinError> {
        let Dialer { trust, problems, .. } = &self.0.dialer;
        let mut description = self.reported_description();
        if matches!(credential, Credential::Nothing) {
            let hardware = [
                (SERIAL_LABEL, self.0.serial.get().cloned()),
                (MAC_LABEL, self.0.description.mac_address()),
            ];
            let labels = hardware.map(|(key, value)| (key.to_owned(), value.unwrap_or_default()));
            description.engine_labels.extend(labels);
        }
        let result = join::request_admission(trust, &credential, &description, peer).await;
        if matches!(result, Err(JoinError::Refused { refusal: JoinRefusal::Blink, .. })) {
            self.0.blink.notify_one();
        }
        if let Err(error) = &result {
            problems.report(error.problem());
        }
        result.map(GrantedMembership)
    }

    /// Prepares a new cluster with this node as its first member, without changing any state.
    /// Commit it as `Command::Bootstrap`, then call [`Peering::adopt`].
    pub fn draft_cluster(&self) -> Result<ClusterDraft, BootstrapError> {
        if self.0.dialer.trust.member().is_some() {
            return Err(BootstrapError::AlreadyMember);
        }
        let id = ClusterId::from_random(identity::random_u128().ok_or(BootstrapError::Randomness)?);
        let now = self.clock().now();
        let cluster = Cluster {
            id,
            bootstrap_node: self.node_id(),
            version: Version::default(),
            created_at: now,
            updated_at: now,
            spec: Default::default(),
            authority: authority::create(id).map_err(BootstrapError::Authority)?,
            join_secrets: authority::generate_join_secrets().map_err(BootstrapError::Authority)?,
            former_authorities: Vec::new(),
            unlock_key: None,
        };
        let node = NodeAdmission {
            id: self.node_id(),
            spec: NodeSpec::default(),
            description: self.reported_description().for_admission(),
            key: self.0.dialer.trust.identity().public_key().digest(),
        };
        Ok(ClusterDraft { cluster, node })
    }

    /// Issues this node a membership with the cluster's CA key. Used at bootstrap, and by a manager
    /// that has a log but no membership file. Pass the cluster from the applied state, because its
    /// creation time is announced.
    pub fn adopt(&self, cluster: &Cluster) -> Result<(), BootstrapError> {
        let trust = &self.0.dialer.trust;
        let (node, key) = (self.node_id(), trust.identity().public_key());
        let lifetime = cluster.spec.certificate_lifetime.unwrap_or(CERTIFICATE_LIFETIME);
        let issued = Admission::issue(cluster, node, key, self.clock().now(), lifetime);
        let Admission { cluster, bootstrapped_at, authority, certificate } =
            issued.map_err(BootstrapError::Authority)?;
        let member =
            Member { cluster, bootstrapped_at, authority, certificate, managers: Vec::new() };
        trust.set_membership(member).map_err(BootstrapError::Membership)
    }

    /// Leaves the cluster, or dissolves an unused one. Closes all connections and restarts
    /// discovery with the same identity.
    pub fn leave(&self) -> Result<(), MembershipError> {
        self.0.dialer.trust.leave()?;
        self.forget_cluster();
        Ok(())
    }

    fn forget_cluster(&self) {
        let Dialer { directory, connections, problems, .. } = &self.0.dialer;
        connections.forget();
        directory.clear();
        problems.clear();
        self.0.join_server.set_secrets(None);
        self.0.key.forget();
        self.set_status(MemberStatus::default());
    }

    /// Sets the role that this node announces.
    pub fn set_status(&self, status: MemberStatus) {
        self.0.is_manager.send_replace(status.is_manager);
        self.0.status.send_if_modified(|known| std::mem::replace(known, status) != status);
    }

    /// Sets the current join secrets, which only managers know.
    pub fn set_join_secrets(&self, secrets: Option<JoinSecrets>) {
        self.0.join_server.set_secrets(secrets);
    }

    /// Sets the cluster's current key. The configured key applies again once this node leaves.
    pub fn set_cluster_key(&self, key: ClusterKey) {
        let Some(member) = self.0.dialer.trust.member() else { return };
        if let Err(error) = self.0.key.replace(member.cluster, key) {
            tracing::warn!(%error, "failed to save the new cluster key; it will not be used");
        }
    }

    /// Updates the member list. Other nodes are disconnected and cannot reconnect.
    pub fn set_members(&self, members: MemberList) {
        let Dialer { trust, directory, connections, .. } = &self.0.dialer;
        let members = connections.set_members(members);
        for node in &members.removed {
            directory.forget(*node);
        }
        let Some(member) = trust.member() else { return };
        if let Err(error) = self.0.members_file.save(member.cluster, &members) {
            tracing::warn!(%error, "failed to save the member list");
        }
    }

    /// Whether the node is known. False for untrusted peers and nodes that have just joined.
    pub fn knows(&self, node: NodeId) -> bool {
        self.0.dialer.connections.knows(node)
    }

    /// Returns the address directory.
    pub fn directory(&self) -> Directory {
        self.0.dialer.directory.clone()
    }

    /// Connects to a member, trying all of its known addresses.
    pub async fn connect(
        &self,
        peer: &Peer,
        protocol: Protocol,
    ) -> Result<PeerStream, ConnectError> {
        self.0.dialer.connect(peer, protocol).await
    }

    /// Connects to a member using only the directory's addresses.
    pub async fn connect_to(
        &self,
        node: NodeId,
        protocol: Protocol,
    ) -> Result<PeerStream, ConnectError> {
        self.connect(&Peer { id: node, addresses: Vec::new() }, protocol).await
    }

    /// Takes the queue of incoming connections for `protocol`, or returns `None` if already taken.
    /// Connections are rejected until it is taken.
    pub fn incoming(&self, protocol: Protocol) -> Option<mpsc::Receiver<PeerStream>> {
        self.0.queues.take(protocol)
    }

    /// Takes the queue of join requests, or returns `None` if already taken. Requests arrive while
    /// [`MemberStatus::is_manager`] is set, and are redirected to the managers otherwise.
    pub fn admissions(&self) -> Option<mpsc::Receiver<AdmissionRequest>> {
        self.0.join_server.take()
    }

    /// Lists the nodes that have asked this node to join without credentials.
    pub fn pending_nodes(&self) -> Vec<PendingNode> {
        self.0.join_server.pending_nodes().list(Instant::now())
    }

    /// Approves the next request of the pending node with this key. Returns whether it exists.
    pub fn consent(&self, key: Digest, name: &str) -> bool {
        self.0.join_server.pending_nodes().consent(key, name, Instant::now())
    }

    /// Asks the pending node with this key to blink its LED.
    pub fn blink(&self, key: Digest) {
        self.0.join_server.pending_nodes().blink(key);
    }

    /// Waits until a cluster asks this node to blink its LED.
    pub async fn blink_requested(&self) {
        self.0.blink.notified().await;
    }

    /// Waits for a background task to fail, which is fatal to the daemon.
    pub async fn failed(&self) -> tokio::task::JoinError {
        std::future::poll_fn(|context| {
            let mut tasks = self.0.tasks.lock().unwrap_or_else(PoisonError::into_inner);
            match tasks.poll_join_next(context) {
                std::task::Poll::Ready(Some(Err(error))) => std::task::Poll::Ready(error),
                _ => std::task::Poll::Pending,
            }
        })
        .await
    }

    /// Sends the mDNS goodbye, saves the time, and stops all connections and tasks.
    pub async fn shut_down(&self) {
        let (done, finished) = oneshot::channel();
        if self.0.discovery.goodbye.try_send(done).is_ok() {
            let _ = finished.await;
        }
        if let Err(error) = self.clock().save() {
            tracing::warn!(%error, "failed to save the cluster time");
        }
        self.0.dialer.connections.clear();
        self.0.tasks.lock().unwrap_or_else(PoisonError::into_inner).abort_all();
    }
}
