//! [`Peering`]: what the rest of the firmware sees of this crate.

use std::{
    collections::BTreeSet,
    convert::Infallible,
    net::SocketAddr,
    sync::{Arc, Mutex, PoisonError},
    time::Instant,
};

use bramble_cluster::{
    Cluster, ClusterId, Digest, JoinSecrets, MappedAuthority, NodeAdmission, NodeDescription,
    NodeId, NodeSpec, Peer, Version, format::Vocabulary,
};
use bramble_threads::JoinSet;
use tokio::{
    runtime::Handle,
    sync::{mpsc, oneshot, watch},
};

use crate::{
    Admission, AdmissionRequest, Applicant, Clock, ClusterKey, ConnectError, Directory, DiskKey,
    Instance, JoinError, JoinToken, Member, MemberList, MemberStatus, Membership, MembershipError,
    Neighbours, PeerStream, Problem, Protocol,
    connection::member_list::MembersFile,
    dial::Dialer,
    discovery::interfaces::OwnDescription,
    join::{self, Credential, server::JoinServer},
    listen::IncomingQueues,
    trust::{
        authority::{self, AuthorityError, CERTIFICATE_LIFETIME},
        current_key::CurrentKey,
        identity,
    },
};

/// A board could not found a cluster.
#[derive(Debug, thiserror::Error)]
pub enum FoundError {
    /// It is a member of one already.
    #[error("this node is already a member of a cluster")]
    AlreadyMember,
    /// The authority could not be made or used.
    #[error("cannot create the cluster's certificate authority")]
    Authority(#[source] AuthorityError),
    /// The membership could not be kept.
    #[error("failed to become a cluster member")]
    Membership(#[source] MembershipError),
    /// The operating system has no randomness.
    #[error("failed to get random bytes from the operating system")]
    Randomness,
}

/// A cluster that could be: the first command of its log.
#[derive(Debug, Clone)]
pub struct Founding {
    /// The cluster, its authority and secrets drawn.
    pub cluster: Cluster,
    /// Its founder: this board.
    pub node: NodeAdmission,
}

/// A place in a cluster, given and not taken yet.
#[derive(Debug)]
pub struct Place(Member);

impl Place {
    /// In which cluster.
    pub fn cluster(&self) -> ClusterId {
        self.0.cluster
    }
}

/// Finds, trusts and talks to other boards. Cheap to clone; all clones are the same.
#[derive(Debug, Clone)]
pub struct Peering(pub(crate) Arc<Parts>);

/// What a running peering consists of.
#[derive(Debug)]
pub(crate) struct Parts {
    pub(crate) dialer: Dialer,
    pub(crate) join_server: Arc<JoinServer>,
    pub(crate) queues: Arc<IncomingQueues>,
    pub(crate) description: OwnDescription,
    pub(crate) key: CurrentKey,
    pub(crate) applies: bool,
    pub(crate) status: watch::Sender<MemberStatus>,
    pub(crate) is_manager: watch::Sender<bool>,
    pub(crate) discovery: DiscoveryHandle,
    pub(crate) members_file: MembersFile,
    pub(crate) raft_runtime: Handle,
    pub(crate) tasks: Mutex<JoinSet<Infallible>>,
}

/// The way to and from mDNS. Without mDNS, nobody is found and nobody listens.
#[derive(Debug)]
pub(crate) struct DiscoveryHandle {
    pub(crate) neighbours: watch::Receiver<Arc<Neighbours>>,
    pub(crate) doubts: mpsc::Sender<NodeId>,
    pub(crate) farewell: mpsc::Sender<oneshot::Sender<()>>,
    /// Keeps `neighbours` open, so that whoever waits for a change waits.
    pub(crate) _open: watch::Sender<Arc<Neighbours>>,
}

impl Peering {
    /// Which node this board is, in whatever cluster.
    pub fn node_id(&self) -> NodeId {
        self.0.dialer.trust.node()
    }

    /// The key for what this board keeps of its cluster on its disk.
    pub fn disk_key(&self) -> DiskKey {
        self.0.dialer.trust.identity().disk_key()
    }

    /// Which run of the firmware this is.
    pub fn instance(&self) -> Instance {
        self.0.dialer.instance
    }

    /// Where this board listens.
    pub fn listen_address(&self) -> SocketAddr {
        self.0.dialer.listen
    }

    /// The runtime for Raft and its connections.
    pub fn raft_runtime(&self) -> &Handle {
        &self.0.raft_runtime
    }

    /// The time by which certificates are judged.
    pub fn clock(&self) -> &Clock {
        self.0.dialer.trust.clock()
    }

    /// What this board says of itself, with the addresses it has now.
    pub fn description(&self) -> NodeDescription {
        let authority = self.0.dialer.trust.signed_by();
        NodeDescription { authority, ..self.0.description.current() }
    }

    /// From now on this board says of itself that it has this label, or none of this name.
    pub fn set_label(&self, name: &str, value: Option<String>) {
        self.0.description.set_label(name, value);
    }

    /// From now on this board says of itself that it understands this.
    pub fn set_vocabulary(&self, understands: Vocabulary) {
        self.0.description.set_vocabulary(understands);
    }

    /// Sets the addresses that a witness advertises. Other nodes detect theirs.
    pub fn set_witness_addresses(&self, addresses: Vec<SocketAddr>) {
        self.0.description.set_witness_addresses(addresses);
    }

    /// What the cluster says that nodes should have certificates of: this board gets one if it has another.
    pub fn set_authority(&self, authority: Option<MappedAuthority>) {
        self.0.dialer.trust.set_authority(authority);
    }

    /// Whether this board is a member of a cluster, and of which.
    pub fn membership(&self) -> watch::Receiver<Membership> {
        self.0.dialer.trust.membership()
    }

    /// What a person must know and nobody here can mend.
    pub fn problems(&self) -> watch::Receiver<BTreeSet<Problem>> {
        self.0.dialer.problems.watch()
    }

    /// The boards with our cluster key, or of our cluster, that mDNS found. Hints, not truth.
    pub fn neighbours(&self) -> watch::Receiver<Arc<Neighbours>> {
        self.0.discovery.neighbours.clone()
    }

    /// A neighbour that should answer does not: asks it by mDNS whether it is still there, and
    /// forgets it if it says nothing within two seconds.
    pub fn doubt(&self, node: NodeId) {
        let _ = self.0.discovery.doubts.try_send(node);
    }

    /// Joins the cluster of this neighbour by the cluster key, or by its owner's consent.
    pub async fn join(&self, peer: &Peer) -> Result<(), JoinError> {
        self.check_seeking()?;
        let place = self.ask_for_place(peer).await?;
        self.take_place(place)
    }

    /// Asks the cluster of this neighbour for a place, and gets it, without taking it yet: for a
    /// member of a cluster that is to be dissolved into that one.
    pub async fn ask_for_place(&self, peer: &Peer) -> Result<Place, JoinError> {
        let credential = match self.0.key.get() {
            Some(key) => Credential::Key(key),
            None if self.0.applies => Credential::Nothing,
            None => return Err(JoinError::NoKey),
        };
        let asked = self.ask(credential, peer.clone()).await;
        if matches!(asked, Err(JoinError::Unreachable(_))) {
            self.doubt(peer.id);
        }
        asked
    }

    /// Takes the place that another cluster gave: from now on, and after any restart, this board is
    /// a member of that one and none of its own. Wipe the log after, not before: a log of a cluster
    /// that is not the one in [`Peering::membership`] is to be wiped at any start.
    pub fn take_place(&self, place: Place) -> Result<(), JoinError> {
        let Dialer { trust, directory, .. } = &self.0.dialer;
        let managers = place.0.managers.clone();
        trust.enter(place.0).map_err(JoinError::Membership)?;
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
        self.check_seeking()?;
        let place = self.ask_by_token(token, addresses).await?;
        self.take_place(place)
    }

    /// Asks the cluster of a token for a place, as [`Peering::ask_for_place`] does by the key.
    pub async fn ask_by_token(
        &self,
        token: &JoinToken,
        addresses: &[SocketAddr],
    ) -> Result<Place, JoinError> {
        // Whose addresses these are, only the certificate tells.
        let peer = Peer { id: NodeId::default(), addresses: addresses.to_vec() };
        self.ask(Credential::Token(token.clone()), peer).await
    }

    fn check_seeking(&self) -> Result<(), JoinError> {
        match self.0.dialer.trust.member() {
            None => Ok(()),
            Some(_) => Err(JoinError::AlreadyMember),
        }
    }

    async fn ask(&self, credential: Credential, peer: Peer) -> Result<Place, JoinError> {
        let Dialer { trust, problems, .. } = &self.0.dialer;
        let asked = join::ask(trust, &credential, &self.description(), peer).await;
        if let Err(error) = &asked {
            problems.report(error.problem());
        }
        asked.map(Place)
    }

    /// Draws up a new cluster with this board as its founder. Nothing is changed or kept yet: put
    /// it into the log as `Command::Found`, then [`Peering::adopt`] the cluster.
    pub fn draft_founding(&self) -> Result<Founding, FoundError> {
        if self.0.dialer.trust.member().is_some() {
            return Err(FoundError::AlreadyMember);
        }
        let id = ClusterId::from_random(identity::draw().ok_or(FoundError::Randomness)?);
        let now = self.clock().now();
        let cluster = Cluster {
            id,
            founder: self.node_id(),
            version: Version::default(),
            created_at: now,
            updated_at: now,
            spec: Default::default(),
            authority: authority::create(id).map_err(FoundError::Authority)?,
            join_secrets: authority::draw_join_secrets().map_err(FoundError::Authority)?,
            former_authorities: Vec::new(),
            unlock_key: None,
        };
        let node = NodeAdmission {
            id: self.node_id(),
            spec: NodeSpec::default(),
            description: self.description().for_admission(),
            key: self.0.dialer.trust.identity().public_key().digest(),
        };
        Ok(Founding { cluster, node })
    }

    /// Becomes a member of a cluster whose authority this board holds: its founder, or a manager
    /// that finds the cluster in its log and no membership beside it. Takes the cluster as the state
    /// has it, since its founding time is announced.
    pub fn adopt(&self, cluster: &Cluster) -> Result<(), FoundError> {
        let trust = &self.0.dialer.trust;
        let (node, key) = (self.node_id(), trust.identity().public_key());
        let lifetime = cluster.spec.certificate_lifetime.unwrap_or(CERTIFICATE_LIFETIME);
        let issued = Admission::issue(cluster, node, key, self.clock().now(), lifetime);
        let Admission { cluster, founded_at, authority, certificate } =
            issued.map_err(FoundError::Authority)?;
        let member = Member { cluster, founded_at, authority, certificate, managers: Vec::new() };
        trust.enter(member).map_err(FoundError::Membership)
    }

    /// Leaves the cluster, or dissolves one that was never used: ends all connections and seeks
    /// again, under the same identity.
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

    /// What the manager knows of this board's place in the cluster, to be announced.
    pub fn set_status(&self, status: MemberStatus) {
        self.0.is_manager.send_replace(status.is_manager);
        self.0.status.send_if_modified(|known| std::mem::replace(known, status) != status);
    }

    /// The join secrets that hold now; only a manager knows them.
    pub fn set_join_secrets(&self, secrets: Option<JoinSecrets>) {
        self.0.join_server.set_secrets(secrets);
    }

    /// The key that lets boards into the cluster by now. The one on this board's card counts again when it is in
    /// no cluster.
    pub fn set_cluster_key(&self, key: ClusterKey) {
        let Some(member) = self.0.dialer.trust.member() else { return };
        if let Err(error) = self.0.key.replace(member.cluster, key) {
            tracing::warn!(%error, "failed to save the new cluster key; it will not be used");
        }
    }

    /// Who is a member from now on. The connections of others end now, and they get no new ones.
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

    /// Whether this board has heard of a node: false of one that joined a moment ago, or of a stranger.
    pub fn knows(&self, node: NodeId) -> bool {
        self.0.dialer.connections.knows(node)
    }

    /// Who is where.
    pub fn directory(&self) -> Directory {
        self.0.dialer.directory.clone()
    }

    /// Opens a conversation with a member; all addresses known of it are tried.
    pub async fn connect(
        &self,
        peer: &Peer,
        protocol: Protocol,
    ) -> Result<PeerStream, ConnectError> {
        self.0.dialer.connect(peer, protocol).await
    }

    /// The same, with no more than the directory knows.
    pub async fn connect_to(
        &self,
        node: NodeId,
        protocol: Protocol,
    ) -> Result<PeerStream, ConnectError> {
        self.connect(&Peer { id: node, addresses: Vec::new() }, protocol).await
    }

    /// The conversations that others open, once: `None` the second time. Until it is taken, they
    /// are refused.
    pub fn incoming(&self, protocol: Protocol) -> Option<mpsc::Receiver<PeerStream>> {
        self.0.queues.take(protocol)
    }

    /// The boards that ask to be let in, once. They come here while [`MemberStatus::is_manager`]
    /// holds; otherwise they are sent to the managers.
    pub fn admissions(&self) -> Option<mpsc::Receiver<AdmissionRequest>> {
        self.0.join_server.take()
    }

    /// The boards that have asked this one to be let in, and have nothing to show.
    pub fn applicants(&self) -> Vec<Applicant> {
        self.0.join_server.applicants().list(Instant::now())
    }

    /// Lets the applicant with this key in when it asks next; whether there is one.
    pub fn consent(&self, key: Digest) -> bool {
        self.0.join_server.applicants().consent(key, Instant::now())
    }

    /// Waits until a part of peering ends, which none should: the daemon ends then too.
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

    /// Says farewell by mDNS, keeps the time and ends everything.
    pub async fn shut_down(&self) {
        let (done, said) = oneshot::channel();
        if self.0.discovery.farewell.try_send(done).is_ok() {
            let _ = said.await;
        }
        if let Err(error) = self.clock().save() {
            tracing::warn!(%error, "failed to save the cluster time");
        }
        self.0.dialer.connections.clear();
        self.0.tasks.lock().unwrap_or_else(PoisonError::into_inner).abort_all();
    }
}
