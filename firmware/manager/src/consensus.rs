//! Raft consensus among the managers. The only module that uses openraft.
//!
//! A node participates only as a voter, a prospective voter or the [`standby`]. Otherwise it is
//! *dormant*, with no log and no timers. It starts Raft on a leader's first request ([`server`]) or
//! when it bootstraps a cluster. Once its removal is committed ([`voters`]), it becomes dormant
//! again and deletes its log, but never its vote.
//!
//! - Storage: [`directory`] holds the write-ahead [`log`] and the [`snapshot`] that replaces its
//!   prefix. [`locking`] manages their encryption key. [`store`] and [`state_machine`] adapt them
//!   to openraft.
//! - Network: [`wire`] defines the messages, [`link`] and [`transport`] send requests, and
//!   [`server`] handles them.
//! - Interface: [`propose`], [`voters`] and [`observe`]. [`full_disk`] handles a lack of free
//!   space, and [`timing`] defines the timeouts.

mod alone;
mod config;
mod directory;
mod era;
mod error;
mod full_disk;
mod heartbeat;
mod import;
mod link;
mod local_view;
mod lock_file;
mod locking;
mod log;
mod observe;
pub(crate) mod outdated;
mod propose;
mod reachability;
mod runtime;
mod server;
mod snapshot;
mod space;
mod standby;
mod state_machine;
mod store;
mod timing;
mod transport;
mod types;
mod voters;
mod wire;
mod witness;

use std::{
    collections::BTreeMap,
    fmt,
    path::PathBuf,
    sync::{Arc, Mutex, OnceLock, PoisonError, RwLock},
    time::{Duration, Instant},
};

use bramble_cluster::{ClusterState, Command, NodeId, Outcome, Timestamp, chain};
use openraft::{RaftState, errors::Fatal};
use tokio::{
    runtime::Handle,
    sync::{mpsc, watch},
};
use tokio_util::task::AbortOnDropHandle;

pub(crate) use self::timing::COMMIT_TIMEOUT;
pub use self::{
    alone::ForceNewClusterError,
    error::{BootstrapError, StartError},
    import::needs_import,
    locking::UnlockError,
    log::LogError,
    propose::{PROPOSAL_BYTES, ProposeError},
    snapshot::SnapshotError,
    timing::{ELECTION, HEARTBEAT, LEADER_TIMEOUT},
    voters::VotersError,
};
use self::{
    full_disk::LastHandOver,
    link::Links,
    local_view::{Event, LocalView},
    locking::StorageKeys,
    log::Log,
    reachability::Reachability,
    runtime::spawn_on,
    space::Space,
    state_machine::{LastEntryTime, StateMachine},
    store::LogStore,
    transport::Transport,
    types::{Types, Voter},
    voters::CatchUp,
};
use crate::{Dial, DiskKey, Leadership, clock::ClusterClock};

/// Bootstrap timeout: two flushes and a single-node election.
const BOOTSTRAP_TIMEOUT: Duration = Duration::from_secs(10);

/// How long to wait for in-flight requests to release the log after Raft stops. Longer than any
/// request takes.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(30);
/// The shorter wait that applies at process exit.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

type Raft = openraft::Raft<Types, StateMachine>;

/// The configuration and dependencies of the consensus.
pub struct ConsensusConfig {
    /// This node.
    pub node: NodeId,
    /// The directory for the log and snapshot, created on first use.
    pub directory: PathBuf,
    /// The key that encrypts them at rest.
    pub key: DiskKey,
    /// Opens connections to other nodes.
    pub dial: Dial,
    /// Whether a node that authenticated itself may act as a manager towards this one.
    pub trusts: Arc<dyn Fn(NodeId) -> bool + Send + Sync>,
    /// The managers known to a node without a log, most likely leader first.
    pub managers: Arc<dyn Fn() -> Vec<NodeId> + Send + Sync>,
    /// This node's wall clock.
    pub wall_clock: Arc<dyn Fn() -> Timestamp + Send + Sync>,
    /// The cluster time according to the last leader, or zero if none has reported it.
    pub reported_time: Arc<dyn Fn() -> Timestamp + Send + Sync>,
    /// Runs Raft and its outgoing connections, whichever runtime calls the consensus.
    pub runtime: Handle,
}

impl fmt::Debug for ConsensusConfig {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("ConsensusConfig")
            .field("node", &self.node)
            .field("folder", &self.directory)
            .finish_non_exhaustive()
    }
}

/// A handle to this node's Raft instance. Clones share state.
#[derive(Debug, Clone)]
pub struct Consensus {
    inner: Arc<Inner>,
}

struct Inner {
    node: NodeId,
    directory: PathBuf,
    seal: RwLock<StorageKeys>,
    /// The autolock file, until the log is unlocked.
    locked: watch::Sender<Option<lock_file::LockFile>>,
    trusts: Arc<dyn Fn(NodeId) -> bool + Send + Sync>,
    managers: Arc<dyn Fn() -> Vec<NodeId> + Send + Sync>,
    runtime: Handle,
    links: Links,
    reachability: Reachability,
    view: LocalView,
    clock: ClusterClock,
    last_entry_time: LastEntryTime,
    state: watch::Sender<Arc<ClusterState>>,
    leadership: watch::Sender<Leadership>,
    failure: watch::Sender<Option<String>>,
    outdated: OnceLock<String>,
    /// A member of the forced new cluster for which this node discarded its log.
    successor: watch::Sender<Option<NodeId>>,
    running: RwLock<Option<Arc<RunningRaft>>>,
    /// Held while Raft starts or stops. `false` prevents it from starting again.
    lifecycle: tokio::sync::Mutex<bool>,
    /// Held while the voters change.
    voter_change_lock: tokio::sync::Mutex<()>,
    /// Held during a leadership transfer caused by a full disk.
    last_hand_over: tokio::sync::Mutex<LastHandOver>,
    /// The free bytes that each other manager last reported to this leader.
    peer_free_bytes: Mutex<BTreeMap<NodeId, u64>>,
}

impl fmt::Debug for Inner {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Consensus").field("node", &self.node).finish_non_exhaustive()
    }
}

impl Inner {
    /// The cluster's time, given this node's role in `leadership`.
    fn now(&self, leadership: &Leadership) -> Timestamp {
        let last_entry = self.last_entry_time.get();
        if leadership.is_leader_here {
            self.clock.now(leadership.term, last_entry)
        } else {
            self.clock.estimate().max(last_entry)
        }
    }

    /// The storage directory, its owner and its encryption key.
    fn disk(&self) -> (PathBuf, NodeId, DiskKey) {
        let seal = self.seal.read().unwrap_or_else(PoisonError::into_inner);
        (self.directory.clone(), self.node, seal.key())
    }
}

/// A running Raft instance.
struct RunningRaft {
    raft: Raft,
    log: Arc<Log>,
    space: Arc<Space>,
    /// Set during the initial catch-up with a leader.
    catch_up: Mutex<Option<CatchUp>>,
    _observer: AbortOnDropHandle<()>,
}

impl RunningRaft {
    fn is_catching_up(&self) -> bool {
        self.catch_up.lock().unwrap_or_else(PoisonError::into_inner).is_some()
    }
}

impl Consensus {
    /// Resumes from disk: rejoins the other managers if there is a log, or stays dormant.
    pub async fn start(config: ConsensusConfig) -> Result<Self, StartError> {
        let reachability = Reachability::default();
        let (view, events) = LocalView::new();
        let consensus = Self {
            inner: Arc::new(Inner {
                node: config.node,
                directory: config.directory,
                seal: RwLock::new(StorageKeys::new(config.key)),
                locked: watch::Sender::new(None),
                trusts: config.trusts,
                managers: config.managers,
                links: Links::new(config.dial, reachability.clone(), config.runtime.clone()),
                runtime: config.runtime,
                reachability,
                view,
                clock: ClusterClock::new(config.wall_clock, config.reported_time),
                last_entry_time: LastEntryTime::default(),
                state: watch::Sender::new(Arc::default()),
                leadership: watch::Sender::new(Leadership::default()),
                failure: watch::Sender::new(None),
                outdated: OnceLock::new(),
                successor: watch::Sender::new(None),
                running: RwLock::new(None),
                lifecycle: tokio::sync::Mutex::new(true),
                voter_change_lock: tokio::sync::Mutex::new(()),
                last_hand_over: tokio::sync::Mutex::default(),
                peer_free_bytes: Mutex::default(),
            }),
        };
        let events = voters::handle_events(Arc::downgrade(&consensus.inner), events);
        spawn_on(&consensus.inner.runtime, events).detach();
        if let Some(lock) = directory::lock(&consensus.inner.directory)? {
            tracing::warn!("this manager is locked: run `docker swarm unlock`");
            *consensus.inner.lifecycle.lock().await = false;
            consensus.inner.locked.send_replace(Some(lock));
            return Ok(consensus);
        }
        match consensus.rejoin().await {
            Err(error) if error.is_newer() => consensus.disable_until_update(&error).await,
            rejoined => rejoined?,
        }
        Ok(consensus)
    }

    async fn rejoin(&self) -> Result<(), StartError> {
        let (dir, node, key) = self.inner.disk();
        let (directory, disk_key) = (dir.clone(), key.clone());
        bramble_threads::spawn_blocking(move || import::run(&directory, node, &disk_key))
            .await
            .map_err(|error| StartError::Restore { reason: error.to_string() })??;
        if directory::has_log(&dir, node, &key)? {
            self.start_raft(false).await?;
        }
        Ok(())
    }

    /// Disables Raft and leaves its files untouched until newer firmware starts. The node stays
    /// reachable for an update.
    async fn disable_until_update(&self, error: &StartError) {
        let reason = chain(error);
        tracing::error!(error = reason, "this node is not a Raft member");
        *self.inner.lifecycle.lock().await = false;
        // Set only here, and only once.
        let _ = self.inner.outdated.set(reason);
    }

    /// Why this node's log needs newer firmware, if it does.
    pub fn outdated(&self) -> Option<&str> {
        self.inner.outdated.get().map(String::as_str)
    }

    /// This node.
    pub fn node(&self) -> NodeId {
        self.inner.node
    }

    /// Watches the local copy of the cluster state, which is empty on a dormant node.
    /// [`Leadership::state_age`] gives its staleness.
    pub fn state(&self) -> watch::Receiver<Arc<ClusterState>> {
        self.inner.state.subscribe()
    }

    /// Watches the leader and the voters.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.inner.leadership.subscribe()
    }

    /// Becomes `Some` when Raft fails permanently because its storage is unwritable or corrupt. The
    /// caller should then exit the process.
    pub fn failure(&self) -> watch::Receiver<Option<String>> {
        self.inner.failure.subscribe()
    }

    pub(crate) fn clock(&self) -> &ClusterClock {
        &self.inner.clock
    }

    /// The cluster time. Only the leader's is written to the log.
    pub fn now(&self) -> Timestamp {
        self.inner.now(&self.inner.leadership.borrow())
    }

    /// Time since a quorum last acknowledged this leader, or `None` on other nodes.
    pub fn quorum_age(&self) -> Option<Duration> {
        self.inner.view.quorum_age()
    }

    /// Whether recent flushes of this node's log were slow enough to delay the cluster's writes.
    pub fn is_disk_slow(&self) -> bool {
        self.running().is_some_and(|running| running.log.latency().is_slow(Instant::now()))
    }

    /// Whether this node holds no log.
    pub fn is_dormant(&self) -> bool {
        self.running().is_none()
    }

    /// Whether this node is the only voter in its log.
    pub(crate) async fn is_sole_voter(&self) -> bool {
        let Some(running) = self.running() else { return false };
        is_sole_voter(&running.raft, self.node()).await.unwrap_or(false)
    }

    /// Bootstraps a cluster with this node as its only manager and `first` as its first commands.
    /// Can be retried after an interruption.
    pub async fn bootstrap(&self, first: Vec<Command>) -> Result<Vec<Outcome>, BootstrapError> {
        if self.inner.state.borrow().cluster().is_some() {
            return Err(BootstrapError::AlreadyMember);
        }
        let running = self.start_raft(false).await?;
        if running.log.is_empty() {
            let members = BTreeMap::from([(Voter(self.inner.node), ())]);
            running
                .raft
                .initialize(members)
                .await
                .map_err(|error| BootstrapError::Leaderless { reason: error.to_string() })?;
        }
        let mut leadership = self.leadership();
        let is_leading = leadership.wait_for(|leadership| leadership.is_leader_here);
        match tokio::time::timeout(BOOTSTRAP_TIMEOUT, is_leading).await {
            Ok(Ok(_)) => {}
            Ok(Err(error)) => return Err(BootstrapError::Leaderless { reason: error.to_string() }),
            Err(error) => return Err(BootstrapError::Leaderless { reason: error.to_string() }),
        }
        if self.inner.state.borrow().cluster().is_some() {
            return Err(BootstrapError::AlreadyMember);
        }
        Ok(self.propose(first).await?)
    }

    /// Stops Raft until the process restarts. A leader first transfers leadership if it can. All
    /// acknowledged entries are already durable.
    pub async fn shutdown(&self) {
        self.hand_over_to_best_voter().await;
        *self.inner.lifecycle.lock().await = false;
        if !self.stop_and_close(SHUTDOWN_TIMEOUT).await {
            tracing::debug!("the Raft log is still in use");
        }
        self.inner.links.close();
    }

    /// Stops Raft and deletes all its state, including the vote. The node must never rejoin this
    /// cluster with the same ID.
    pub async fn leave(&self) -> Result<(), LogError> {
        let _lifecycle = self.inner.lifecycle.lock().await;
        self.stop_and_close(CLOSE_TIMEOUT).await;
        directory::remove(&self.inner.directory)?;
        self.clear_lock();
        self.inner.view.reset();
        self.inner.state.send_replace(Arc::default());
        self.inner.leadership.send_replace(Leadership::default());
        Ok(())
    }

    fn running(&self) -> Option<Arc<RunningRaft>> {
        self.inner.running.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn set_running(&self, running: Option<Arc<RunningRaft>>) -> Option<Arc<RunningRaft>> {
        let mut slot = self.inner.running.write().unwrap_or_else(PoisonError::into_inner);
        std::mem::replace(&mut *slot, running)
    }

    /// Opens the storage and starts openraft unless it is running. With `is_woken`, a leader
    /// triggered the start and the log is marked as catching up.
    async fn start_raft(&self, is_woken: bool) -> Result<Arc<RunningRaft>, StartError> {
        let can_start = self.inner.lifecycle.lock().await;
        if let Some(running) = self.running() {
            return Ok(running);
        }
        if !*can_start {
            return Err(StartError::ShuttingDown);
        }
        let (directory, node, key) = self.inner.disk();
        let opened = bramble_threads::spawn_blocking(move || {
            if is_woken {
                directory::begin_catch_up(&directory)?;
            }
            directory::open(&directory, node, &key)
        })
        .await;
        let restore_error = |reason: String| StartError::Restore { reason };
        let directory::OpenedStorage { log, snapshots, image, is_catching_up } =
            opened.map_err(|error| restore_error(error.to_string()))??;
        era::enter(&log, node, image.as_ref())
            .await
            .map_err(|error| restore_error(error.to_string()))?;
        let space = Arc::new(Space::new(self.inner.directory.clone()));
        let machine = StateMachine::new(
            snapshots,
            Arc::clone(&space),
            image,
            self.inner.state.clone(),
            self.inner.last_entry_time.clone(),
        )
        .map_err(|error| restore_error(error.to_string()))?;
        let (links, view) = (self.inner.links.clone(), self.inner.view.clone());
        let transport = Transport::new(links, view, log.latency().clone());
        let store = LogStore::new(Arc::clone(&log));
        let config =
            config::build(is_catching_up).map_err(|error| restore_error(error.to_string()))?;
        let raft = Raft::new(Voter(node), config, transport, store, machine);
        let raft = spawn_on(&self.inner.runtime, raft)
            .await
            .map_err(|error| restore_error(error.to_string()))?
            .map_err(|error| restore_error(error.to_string()))?;
        let is_only_voter = is_sole_voter(&raft, node).await;
        if is_only_voter.map_err(|error| restore_error(error.to_string()))? && !is_catching_up {
            // A sole voter need not wait for the election timeout.
            let elected = raft.trigger().elect(false).await;
            elected.map_err(|error| restore_error(error.to_string()))?;
        }
        let observer = observe::run(Arc::downgrade(&self.inner), raft.clone(), Arc::clone(&log));
        let observer = spawn_on(&self.inner.runtime, observer);
        let catch_up = Mutex::new(is_catching_up.then(CatchUp::default));
        let running = Arc::new(RunningRaft { raft, log, space, catch_up, _observer: observer });
        self.set_running(Some(Arc::clone(&running)));
        tracing::info!(node = %node, "Raft started");
        Ok(running)
    }

    /// Stops openraft and waits for the log to close. Returns `false` on timeout.
    async fn stop_and_close(&self, timeout: Duration) -> bool {
        let Some(log) = self.stop().await else { return true };
        close(log, timeout).await
    }

    /// Stops openraft if it is running, and returns the still open log.
    async fn stop(&self) -> Option<Arc<Log>> {
        let running = self.set_running(None)?;
        if let Err(error) = running.raft.shutdown().await {
            tracing::warn!(%error, "Raft did not shut down cleanly");
        }
        Some(Arc::clone(&running.log))
    }
}

/// Waits for the log to close. Returns `false` on timeout.
async fn close(log: Arc<Log>, timeout: Duration) -> bool {
    let others = Arc::downgrade(&log);
    drop(log);
    // In-flight requests hold the log a little longer.
    let closed = async {
        while others.strong_count() > 0 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(timeout, closed).await.is_ok()
}

/// Queries the Raft state directly. The metrics list no voters until openraft has first read its
/// log, which can be late on a busy node.
async fn is_sole_voter(raft: &Raft, node: NodeId) -> Result<bool, Fatal<Types>> {
    let is_only_voter = move |state: &RaftState<Types>| {
        state.membership_state.effective().voter_ids().eq([Voter(node)])
    };
    raft.with_raft_state(is_only_voter).await
}

type Events = mpsc::Receiver<Event>;
