//! The manager's public interface.

use std::{
    collections::{BTreeMap, VecDeque},
    io,
    path::PathBuf,
    sync::{Arc, Mutex, PoisonError},
};

use bramble_cluster::{
    ClusterState, Command, NodeId, Outcome, Peer, SensorReadings, Timestamp, UnlockKey,
};
use bramble_peering::{ClusterDraft, PeerStream, Peering, Protocol};
use bramble_planner::why::Decision;
use bramble_threads::JoinSet;
use tokio::{
    io::DuplexStream,
    sync::{mpsc, watch},
    task::JoinError,
};

use crate::{
    Leadership, admission,
    consensus::{
        BootstrapError, Consensus, ConsensusConfig, ForceNewClusterError, LogError, ProposeError,
        StartError, UnlockError, VotersError,
    },
    consensus_handle::ConsensusHandle,
    contacts::Contacts,
    decisions::Decisions,
    directory,
    dispatcher::{Caller, Dispatcher, RedirectTargets},
    leader::Leader,
    locking, membership,
};

/// Maximum concurrent Raft connections: a few per node, because workers also propose.
const MAX_CONNECTIONS: usize = 1_024;

/// Maximum queued sessions of the local agent, which opens one at a time.
const MAX_LOCAL_SESSIONS: usize = 4;

/// Buffer size of the local agent's session.
const LOCAL_SESSION_BYTES: usize = 256 * 1024;

/// Why bootstrapping a cluster failed.
#[derive(Debug, thiserror::Error)]
pub enum BootstrapClusterError {
    /// The Raft log could not be initialized.
    #[error("cannot initialize the Raft log")]
    Consensus(#[from] BootstrapError),
    /// The first command was rejected.
    #[error("the cluster's first command was rejected")]
    Rejected(#[source] bramble_cluster::Rejection),
}

/// This node's manager. It runs on every node and is dormant without a log. Clones share state.
#[derive(Debug, Clone)]
pub struct Manager {
    consensus: Consensus,
    peering: Peering,
    contacts: Contacts,
    decisions: Decisions,
    sessions: mpsc::Sender<Caller<DuplexStream>>,
    tasks: Arc<Mutex<JoinSet<()>>>,
}

impl Manager {
    /// Starts the manager. A node with a log rejoins the others, and any other awaits promotion.
    /// Raft runs on [`Peering::raft_runtime`], and everything else on the caller's runtime.
    /// `directory` holds the Raft log and snapshots.
    pub async fn start(directory: PathBuf, peering: Peering) -> Result<Self, StartError> {
        let consensus = Consensus::start(consensus_config(directory, &peering)).await?;
        if consensus.outdated().is_none() && !consensus.is_locked() {
            membership::reconcile(&consensus, &peering).await?;
        }
        let mut tasks = JoinSet::new();
        if let Some(incoming) = peering.incoming(Protocol::Raft) {
            let _context = peering.raft_runtime().enter();
            tasks.spawn(serve_messages(consensus.clone(), incoming));
        }
        if let Some(admissions) = peering.admissions() {
            tasks.spawn(admission::run(consensus.clone(), peering.clone(), admissions));
        }
        tasks.spawn(directory::run(consensus.clone(), peering.clone()));
        tasks.spawn(directory::follow_successor(consensus.clone(), peering.clone()));
        tasks.spawn(locking::run(consensus.clone()));
        let contacts = Contacts::new();
        let leader = Leader::new(ConsensusHandle::of(&consensus), contacts.clone())
            .with_clocks(consensus.clock().clone(), peering.clock().clone());
        let decisions = leader.decisions();
        tasks.spawn(async { match leader.run().await {} });
        let (sessions, local_sessions) = mpsc::channel(MAX_LOCAL_SESSIONS);
        if let Some(incoming) = peering.incoming(Protocol::Session) {
            let redirect_targets = redirect_targets(peering.clone());
            let dispatcher = Dispatcher::new(
                ConsensusHandle::of(&consensus),
                contacts.clone(),
                redirect_targets,
            );
            tasks.spawn(async { match dispatcher.run(incoming, local_sessions).await {} });
        }
        let tasks = Arc::new(Mutex::new(tasks));
        Ok(Self { consensus, peering, contacts, decisions, sessions, tasks })
    }

    /// This node.
    pub fn node_id(&self) -> NodeId {
        self.consensus.node()
    }

    /// Watches the local copy of the cluster state, which is empty on a node without a log.
    /// [`Leadership::state_age`] gives its staleness.
    pub fn state(&self) -> watch::Receiver<Arc<ClusterState>> {
        self.consensus.state()
    }

    /// Watches the leader, the voters and their reachability. Empty on a node without a log; use
    /// [`Peering::directory`] there.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.consensus.leadership()
    }

    /// The last known leader, from Raft or else from the directory.
    pub fn leader(&self) -> Option<NodeId> {
        if self.consensus.is_dormant() {
            return self.peering.directory().leader();
        }
        self.consensus.leadership().borrow().leader
    }

    /// Why this node's log needs newer firmware, if it does.
    pub fn outdated(&self) -> Option<&str> {
        self.consensus.outdated()
    }

    /// Whether recent flushes of this node's log were slow enough to delay the cluster's writes.
    pub fn is_disk_slow(&self) -> bool {
        self.consensus.is_disk_slow()
    }

    /// Whether this node's log waits for the unlock key.
    pub fn is_locked(&self) -> bool {
        self.consensus.is_locked()
    }

    /// Whether the log on disk matches the cluster's autolock setting and unlock key.
    pub fn is_unlock_key_stored(&self) -> bool {
        let state = Arc::clone(&self.consensus.state().borrow());
        state.cluster().is_some_and(|it| self.consensus.has_lock(it.unlock_key.as_ref()))
    }

    /// Unlocks this node's log and restarts Raft.
    pub async fn unlock(&self, key: &UnlockKey) -> Result<(), UnlockError> {
        self.consensus.unlock(key).await
    }

    /// The cluster's time.
    pub fn now(&self) -> Timestamp {
        self.consensus.now()
    }

    /// The latest sensor readings of each node. Empty unless this node is the leader.
    pub fn sensor_readings(&self) -> BTreeMap<NodeId, SensorReadings> {
        self.contacts.term().map(|_| self.contacts.sensor_readings()).unwrap_or_default()
    }

    /// This node's recent decisions as leader with their reasons, oldest first.
    pub fn decisions(&self) -> Vec<Decision> {
        self.decisions.all()
    }

    /// Opens an in-process session for the local agent. It redirects unless this node is leader.
    pub fn session(&self) -> io::Result<DuplexStream> {
        let (near, far) = tokio::io::duplex(LOCAL_SESSION_BYTES);
        let caller = Caller { node: self.consensus.node(), stream: far };
        match self.sessions.try_send(caller) {
            Ok(()) => Ok(near),
            Err(_) => Err(io::ErrorKind::ConnectionRefused.into()),
        }
    }

    /// Proposes commands from any node and returns one outcome for each. Fails within about a
    /// second if no majority is reachable.
    pub async fn propose(&self, commands: Vec<Command>) -> Result<Vec<Outcome>, ProposeError> {
        self.consensus.propose(commands).await
    }

    /// Transfers leadership before a planned shutdown.
    pub async fn hand_over(&self, successor: NodeId) -> Result<(), VotersError> {
        self.consensus.hand_over(successor).await
    }

    /// Commits a single-node cluster prepared by [`Peering::draft_cluster`]. The caller must then
    /// install the membership.
    pub async fn bootstrap(&self, draft: ClusterDraft) -> Result<(), BootstrapClusterError> {
        let ClusterDraft { cluster, node } = draft;
        let command = Command::Bootstrap { cluster: Box::new(cluster), node: Box::new(node) };
        for outcome in self.consensus.bootstrap(vec![command]).await? {
            outcome.map_err(BootstrapClusterError::Rejected)?;
        }
        Ok(())
    }

    /// Deletes the log and the vote when this node leaves or dissolves its cluster. The caller must
    /// remove peering's membership.
    pub async fn dissolve(&self) -> Result<(), LogError> {
        self.consensus.leave().await
    }

    /// Forces a new cluster with this node as its only manager, after the others are lost.
    pub async fn force_new_cluster(&self) -> Result<(), ForceNewClusterError> {
        self.consensus.force_new_cluster().await
    }

    /// Waits until storage fails or a background task exits, which is fatal to the daemon.
    pub async fn failed(&self) -> String {
        let mut failure = self.consensus.failure();
        let stopped = failure.wait_for(Option::is_some);
        tokio::select! {
            reason = stopped => match reason {
                Ok(reason) => reason.clone().unwrap_or_default(),
                Err(error) => error.to_string(),
            },
            result = self.next_task_exit() => match result {
                Err(error) => error.to_string(),
                Ok(()) => "a manager component exited unexpectedly".to_owned(),
            },
        }
    }

    /// Stops the manager. All acknowledged entries are already durable.
    pub async fn shutdown(&self) {
        self.consensus.shutdown().await;
        self.tasks.lock().unwrap_or_else(PoisonError::into_inner).abort_all();
    }

    async fn next_task_exit(&self) -> Result<(), JoinError> {
        std::future::poll_fn(|context| {
            let mut tasks = self.tasks.lock().unwrap_or_else(PoisonError::into_inner);
            match tasks.poll_join_next(context) {
                std::task::Poll::Ready(Some(result)) => std::task::Poll::Ready(result),
                _ => std::task::Poll::Pending,
            }
        })
        .await
    }
}

pub(crate) fn consensus_config(directory: PathBuf, peering: &Peering) -> ConsensusConfig {
    let clock = peering.clock().clone();
    let (for_managers, for_clock, for_trust) = (peering.clone(), peering.clone(), peering.clone());
    ConsensusConfig {
        node: peering.node_id(),
        directory,
        key: peering.disk_key(),
        dial: peering.dial(Protocol::Raft),
        // A node that is about to receive the log cannot know the managers, so it trusts any
        // member. A node without a leader may have a stale member list, so it trusts any peer with
        // a certificate.
        trusts: Arc::new(move |peer| {
            for_trust.knows(peer) || for_trust.directory().leader().is_none()
        }),
        managers: Arc::new(move || managers(&for_managers)),
        wall_clock: Arc::new(move || for_clock.clock().now()),
        reported_time: Arc::new(move || clock.cluster_time().unwrap_or_default()),
        runtime: peering.raft_runtime().clone(),
    }
}

/// Redirect targets from peering's directory.
fn redirect_targets(peering: Peering) -> RedirectTargets {
    Arc::new(move || {
        let directory = peering.directory();
        let leader: Option<Peer> = directory.leader().map(|leader| directory.peer(leader));
        (leader, directory.managers())
    })
}

/// The managers that peering knows, the leader first.
fn managers(peering: &Peering) -> Vec<NodeId> {
    let directory = peering.directory();
    let leader = directory.leader();
    let mut managers: VecDeque<NodeId> =
        directory.managers().into_iter().map(|peer| peer.id).collect();
    managers.retain(|manager| Some(*manager) != leader);
    if let Some(leader) = leader {
        managers.push_front(leader);
    }
    managers.into()
}

/// Serves incoming Raft connections.
async fn serve_messages(consensus: Consensus, mut incoming: mpsc::Receiver<PeerStream>) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            stream = incoming.recv(), if connections.len() < MAX_CONNECTIONS => {
                let Some(stream) = stream else { return };
                let (consensus, peer) = (consensus.clone(), stream.peer());
                connections.spawn(async move {
                    if let Err(error) = consensus.serve(peer, Box::new(stream)).await {
                        tracing::debug!(%peer, %error, "peer connection failed");
                    }
                });
            }
            Some(result) = connections.join_next() => {
                if let Err(error) = result {
                    tracing::error!(%error, "peer connection handler panicked");
                }
            }
        }
    }
}
