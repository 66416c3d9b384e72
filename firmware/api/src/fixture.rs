//! An in-memory cluster for tests: commands apply immediately and streams are pipes.

mod addresses;
mod client;
pub mod containers;
mod fake_node;

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::PathBuf,
    sync::{
        Arc, LazyLock, Mutex,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use axum::Router;
use bramble_api_types::swarm::JoinTokens;
use bramble_build::Builder;
use bramble_cluster::{
    ClientCredential, Cluster as ClusterObject, ClusterId, ClusterSpec, ClusterState, Command,
    CredentialId, Digest, Entry, Image, JoinSecrets, NewTask, Node, NodeId, NodeState, Outcome,
    Restarts, Role, SensorReadings, ServiceId, Slot, TaskCause, TaskId, TaskReport, TaskState,
    TaskStatus, Timestamp, Version,
};
use bramble_containers::{Layout, Supervisor};
use bramble_control::{
    Control, cluster::Cluster, credentials::token_digest, exec::record::Execs,
    live_view::viewers::Live, password::PasswordVerifier, random::random,
};
use bramble_engine::{Engine, EnvironmentSource, NetworkEnvironment, Networks, Options};
use bramble_images::{ImageStore, ImageStoreOptions};
use bramble_manager::{BoxedStream, Leadership, consensus::ProposeError};
use bramble_network::ContainerLinks;
use bramble_peering::authority;
use bramble_planner::network_map;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::sync::{Notify, watch};

use crate::{
    connections::{self, Connections},
    router::router,
    routes::Routes,
};

pub use self::{
    client::{Client, StreamingResponse, TestResponse},
    fake_node::{FakeNode, admission, node_id},
};

/// The buffer size of a pipe between nodes.
const PIPE_BYTES: usize = 64 * 1_024;

/// The digest of the first node's image.
pub fn whoami() -> Digest {
    Digest::from_bytes([0xaa; 32])
}

/// Gives the stack `shop` and the directories `laptop` and `desktop` a random suffix. Nodes look for bind
/// sources such as `/stacks/shop/data` on the host, where a test must not find any.
pub fn unique(text: &str) -> &'static str {
    static SUFFIX: LazyLock<String> =
        LazyLock::new(|| hex::encode(random::<4>().expect("random bytes")));
    let rename = |text: String, name: &str| text.replace(name, &format!("{name}{}", *SUFFIX));
    ["shop", "laptop", "desktop"].into_iter().fold(text.to_owned(), rename).leak()
}

/// The shared cluster state and leadership.
pub struct World {
    /// Milliseconds since bootstrap at the start of 2026.
    elapsed_ms: AtomicU64,
    pub states: watch::Sender<Arc<ClusterState>>,
    leader: Mutex<Option<u8>>,
    nodes: Mutex<BTreeMap<u8, Router>>,
    apis: Mutex<BTreeMap<u8, Arc<Control>>>,
    leaderships: Mutex<BTreeMap<u8, watch::Sender<Leadership>>>,
    /// The number of leader lookups.
    leader_lookups: AtomicUsize,
    /// Notified when an unreachable node is dialled.
    failed_dial: Notify,
    /// The tasks that serve peer connections, with their nodes.
    server_tasks: Mutex<Vec<(NodeId, tokio::task::JoinHandle<()>)>>,
    /// The shared image store.
    images: ImageStore,
    directory: TempDir,
    /// Routes of other crates.
    routes: &'static [fn() -> Routes],
}

impl World {
    /// Creates ready managers 1 to `count`. The first is the leader and has `whoami`.
    pub fn new(count: u8) -> Arc<Self> {
        Self::with_routes(count, &[])
    }

    /// Like [`Self::new`], with additional routes from other crates.
    pub fn with_routes(count: u8, routes: &'static [fn() -> Routes]) -> Arc<Self> {
        let directory = tempfile::tempdir().expect("create the directory");
        let images = ImageStore::open(ImageStoreOptions::new(directory.path()))
            .expect("open the image store");
        let world = Arc::new(Self {
            elapsed_ms: AtomicU64::new(0),
            states: watch::Sender::new(Arc::default()),
            leader: Mutex::new(None),
            nodes: Mutex::default(),
            apis: Mutex::default(),
            leaderships: Mutex::default(),
            leader_lookups: AtomicUsize::new(0),
            failed_dial: Notify::new(),
            server_tasks: Mutex::default(),
            images,
            directory,
            routes,
        });
        let node = Box::new(admission(1));
        world.apply(vec![Command::Bootstrap { cluster: Box::new(bootstrapped()), node }]);
        for number in 1..=count {
            world.apply(vec![
                Command::AdmitNode(Box::new(admission(number))),
                Command::SetNodeRole { id: node_id(number), role: Role::Manager },
                Command::SetNodeState {
                    id: node_id(number),
                    version: Version(0),
                    state: NodeState::Ready,
                    message: String::new(),
                },
            ]);
        }
        let images = vec![image()];
        world.apply(vec![Command::ReportImages { node: node_id(1), images }]);
        for number in 1..=count {
            world.add_node(number, FakeNode::new(number));
        }
        world.set_leader(Some(1));
        world
    }

    /// Creates nodes that each have an empty image store.
    pub fn with_disks(count: u8) -> (Arc<Self>, Vec<TempDir>) {
        let world = Self::new(count);
        let directories = world.add_image_stores(count);
        (world, directories)
    }

    /// Gives the first `count` nodes an empty image store each.
    pub fn add_image_stores(self: &Arc<Self>, count: u8) -> Vec<TempDir> {
        let directories: Vec<_> =
            (0..count).map(|_| tempfile::tempdir().expect("create the directory")).collect();
        for (number, directory) in (1..).zip(&directories) {
            let images = ImageStore::open(ImageStoreOptions::new(directory.path()))
                .expect("open the image store");
            self.add_node(number, FakeNode { images: Some(images), ..FakeNode::new(number) });
        }
        directories
    }

    /// The cluster's time.
    fn now(&self) -> Timestamp {
        Timestamp::from_millis(1_767_225_600_000 + self.elapsed_ms.load(Ordering::Relaxed))
    }

    /// Advances the clock by an hour.
    pub fn advance_one_hour(&self) {
        self.elapsed_ms.fetch_add(3_600_000, Ordering::Relaxed);
    }

    /// Applies commands, and panics if one is rejected.
    pub fn apply(&self, commands: Vec<Command>) {
        for outcome in self.propose(commands) {
            outcome.expect("the command is accepted");
        }
    }

    fn propose(&self, commands: Vec<Command>) -> Vec<Outcome> {
        let mut outcomes = Vec::new();
        self.states.send_modify(|state| {
            let at = self.now() + Duration::from_secs(state.version().0);
            let state = Arc::make_mut(state);
            outcomes = state.apply(&Entry { at, commands });
            addresses::allocate(state, at);
        });
        outcomes
    }

    /// The current cluster state.
    pub fn state(&self) -> Arc<ClusterState> {
        Arc::clone(&self.states.borrow())
    }

    /// Adds a node, replacing any with the same number.
    pub fn add_node(self: &Arc<Self>, number: u8, mut node: FakeNode) {
        node.states = Some(self.states.subscribe());
        let leadership = watch::Sender::new(Leadership::default());
        let cluster = self.cluster(number, leadership.subscribe());
        let images = node.images.take().unwrap_or_else(|| self.images.clone());
        let node = Arc::new(node);
        let directory = self.directory.path().join(format!("board-{number}"));
        let supervisor = Supervisor::absent(Layout::new(directory.join("run"), directory, "/"));
        let (links, layout) = (ContainerLinks::new(PathBuf::new()), supervisor.layout());
        std::fs::create_dir_all(layout.data_dir()).expect("create the directory");
        let states = self.states.subscribe();
        let environment: EnvironmentSource = Arc::new(move || NetworkEnvironment {
            node: node_id(number),
            map: Arc::new(network_map(&states.borrow(), 3)),
            ..NetworkEnvironment::default()
        });
        let networks = Networks::open(layout.data_dir(), layout.run_dir(), &links, environment);
        let networks = networks.expect("open the networks");
        let options = Options { supervisor: supervisor.clone(), images: images.clone(), networks };
        let engine = Engine::open(options).expect("open the engine");
        let builder = Builder::new(engine.clone());
        let control = Arc::new(Control {
            buildkit: Default::default(),
            builder,
            cluster,
            containers: node.clone(),
            system: node.clone(),
            membership: node.clone(),
            node,
            engine,
            execs: Execs::default(),
            images,
            passwords: PasswordVerifier::default(),
            live: Live::default(),
            backups: bramble_storage::backup::BackupState::open(layout.data_dir()),
            disks: bramble_storage::disks::Disks::new(
                bramble_containers::Supervisor::absent(layout.clone()),
                Default::default(),
                None,
            ),
            mirrors: bramble_storage::mirror::Mirrors::default(),
            usage: Default::default(),
            os_offer: watch::Sender::default(),
            stores: Default::default(),
            update_checks: watch::Sender::default(),
            shared_moves: watch::Sender::default(),
        });
        self.nodes
            .lock()
            .expect("the lock is not poisoned")
            .insert(number, router(Arc::clone(&control), self.routes));
        self.apis.lock().expect("the lock is not poisoned").insert(number, control);
        self.leaderships.lock().expect("the lock is not poisoned").insert(number, leadership);
        let leader = *self.leader.lock().expect("the lock is not poisoned");
        self.set_leader(leader);
    }

    /// Sets the leader; `None` simulates quorum loss.
    pub fn set_leader(&self, leader: Option<u8>) {
        *self.leader.lock().expect("the lock is not poisoned") = leader;
        let leaderships = self.leaderships.lock().expect("the lock is not poisoned");
        let voters: BTreeSet<NodeId> = leaderships.keys().map(|number| node_id(*number)).collect();
        for (number, sender) in leaderships.iter() {
            let only_self = BTreeSet::from([node_id(*number)]);
            sender.send_replace(Leadership {
                leader: leader.map(node_id),
                is_leader_here: leader == Some(*number),
                term: 3,
                voters: voters.clone(),
                learners: BTreeSet::new(),
                reachable: if leader.is_some() { voters.clone() } else { only_self },
                former_leader: None,
                since: Timestamp::default(),
                // Backdate the loss, so that it is not mistaken for an election.
                quorum_lost: leader.is_none().then(|| Instant::now() - Duration::from_secs(2)),
            });
        }
    }

    fn cluster(self: &Arc<Self>, number: u8, leadership: watch::Receiver<Leadership>) -> Cluster {
        let (for_propose, for_dial, for_leader) =
            (Arc::clone(self), Arc::clone(self), Arc::clone(self));
        let (for_clock, for_blobs) = (Arc::clone(self), Arc::clone(self));
        let receiver = leadership.clone();
        Cluster {
            node: node_id(number),
            states: self.states.subscribe(),
            leadership,
            leader: Arc::new(move || {
                for_leader.leader_lookups.fetch_add(1, Ordering::Relaxed);
                receiver.borrow().leader
            }),
            now: Arc::new(move || for_clock.now()),
            propose: Arc::new(move |commands| {
                let world = Arc::clone(&for_propose);
                Box::pin(async move {
                    let leader = *world.leader.lock().expect("the lock is not poisoned");
                    let lost =
                        ProposeError::NoQuorum { reachable: 1, managers: 3, may_apply: false };
                    leader.map(|_| world.propose(commands)).ok_or(lost)
                })
            }),
            dial: Arc::new(move |peer| {
                let world = Arc::clone(&for_dial);
                Box::pin(async move { world.dial(peer.id) })
            }),
            blobs: Arc::new(move |peer| {
                let world = Arc::clone(&for_blobs);
                Box::pin(async move { world.dial_blobs(peer.id) })
            }),
            sensor_readings: Arc::new(|| {
                let readings = SensorReadings {
                    temperature_millicelsius: Some(48_300),
                    ..SensorReadings::default()
                };
                BTreeMap::from([(node_id(1), readings)])
            }),
            decisions: Arc::new(Vec::new),
            tokens: Arc::new(|cluster| {
                let tokens = bramble_peering::JoinTokens::of(cluster);
                let (worker, manager) = (tokens.worker.to_string(), tokens.manager.to_string());
                JoinTokens { worker, manager }
            }),
            pool: bramble_control::pool::Pool::default(),
            feed: bramble_control::events::feed::Feed::default(),
            service_cache: Arc::default(),
            transfers: watch::Sender::default(),
            local_rollout: Arc::default(),
        }
    }

    /// Connects to a node's API.
    pub fn dial(&self, node: NodeId) -> io::Result<BoxedStream> {
        let nodes = self.nodes.lock().expect("the lock is not poisoned");
        let found = nodes.iter().find(|(number, _)| node_id(**number) == node);
        let Some((_, router)) = found else {
            self.failed_dial.notify_one();
            return Err(io::ErrorKind::HostUnreachable.into());
        };
        let (near, far) = tokio::io::duplex(PIPE_BYTES);
        let client = connections::Client::Node(node);
        let serving = tokio::spawn(Connections::default().serve(far, client, router.clone()));
        self.server_tasks.lock().expect("the lock is not poisoned").push((node, serving));
        Ok(Box::new(near))
    }

    /// Connects to a node's blob server.
    fn dial_blobs(&self, node: NodeId) -> io::Result<BoxedStream> {
        let apis = self.apis.lock().expect("the lock is not poisoned");
        let found = apis.iter().find(|(number, _)| node_id(**number) == node);
        let images = found.map(|(_, control)| control.images.clone());
        let images = images.ok_or(io::ErrorKind::HostUnreachable)?;
        let (near, far) = tokio::io::duplex(PIPE_BYTES);
        tokio::spawn(async move { images.serve(far).await });
        Ok(Box::new(near))
    }

    /// Waits until an unreachable node is dialled.
    pub async fn wait_for_failed_dial(&self) {
        self.failed_dial.notified().await;
    }

    /// The number of leader lookups.
    pub fn leader_lookups(&self) -> usize {
        self.leader_lookups.load(Ordering::Relaxed)
    }

    /// Disconnects a node.
    pub fn disconnect(&self, number: u8) {
        self.nodes.lock().expect("the lock is not poisoned").remove(&number);
        let served = self.server_tasks.lock().expect("the lock is not poisoned");
        served.iter().filter(|(at, _)| *at == node_id(number)).for_each(|(_, it)| it.abort());
    }

    /// A client for a node's API.
    pub fn node(&self, number: u8) -> Client {
        Client::new(self.router(number))
    }

    /// A node's router.
    pub fn router(&self, number: u8) -> Router {
        self.nodes.lock().expect("the lock is not poisoned")[&number].clone()
    }

    /// A node's control context.
    pub fn control(&self, number: u8) -> Arc<Control> {
        Arc::clone(&self.apis.lock().expect("the lock is not poisoned")[&number])
    }

    /// Creates a running task for a service's slot on a node.
    pub fn run_task(&self, service: ServiceId, slot: u32, number: u8) -> TaskId {
        let state = self.state();
        let id = TaskId::derive(service, u128::from(slot), state.version().0);
        let spec = &state.service(service).expect("a service").spec;
        let new = NewTask {
            id,
            service,
            service_version: state.service(service).expect("a service").version,
            slot: Slot::Replica(slot),
            node: Some(node_id(number)),
            cause: TaskCause::Created,
            restarts: Restarts::default(),
            planned_at: Version(0),
            addresses: addresses::of_task(&state, spec),
            spec_of: None,
        };
        self.apply(vec![Command::CreateTask(Box::new(new))]);
        self.report(id, number, TaskState::Running);
        id
    }

    /// Reports a task's state.
    pub fn report(&self, id: TaskId, number: u8, state: TaskState) {
        let status = TaskStatus { state, pid: Some(42), ..TaskStatus::default() };
        let reports = vec![TaskReport { id, status }];
        self.apply(vec![Command::ReportTasks { node: node_id(number), reports }]);
    }
}

fn bootstrapped() -> ClusterObject {
    ClusterObject {
        id: ClusterId::from_random(99),
        bootstrap_node: node_id(1),
        version: Version(0),
        created_at: Timestamp::default(),
        updated_at: Timestamp::default(),
        spec: ClusterSpec::default(),
        authority: authority::create(ClusterId::from_random(99)).expect("a valid CA"),
        join_secrets: JoinSecrets { worker: [1; 16], manager: [2; 16] },
        former_authorities: Vec::new(),
        unlock_key: None,
    }
}

/// The first node's image.
pub fn image() -> Image {
    Image {
        digest: whoami(),
        names: BTreeSet::from(["docker.io/library/whoami:latest".to_owned()]),
        size: 1_234_567,
        holders: BTreeSet::new(),
        named_at: Timestamp::from_millis(1),
    }
}

/// Looks up a node, which must exist.
pub fn node(state: &ClusterState, number: u8) -> &Node {
    state.node(node_id(number)).expect("the node exists")
}

/// A service with two replicas.
pub fn web() -> Value {
    json!({
        "Name": "web",
        "TaskTemplate": {"ContainerSpec": {"Image": "whoami"}, "Networks": [{"Target": "host"}]},
        "Mode": {"Replicated": {"Replicas": 2}},
    })
}

/// Creates a service.
pub async fn create(node: &Client, spec: &Value) -> ServiceId {
    let response = node.post("/services/create", spec).await;
    assert_eq!(response.status, 201, "{}", String::from_utf8_lossy(&response.body));
    response.json()["ID"].as_str().expect("a valid ID").parse().expect("a valid ID")
}

/// The service `web` with one field overridden.
pub fn with(pointer: &str, value: Value) -> Value {
    let mut spec = web();
    let (parent, key) = pointer.rsplit_once('/').expect("a valid JSON pointer");
    spec.pointer_mut(parent).expect("the field exists")[key] = value;
    spec
}

/// Client credentials with a bearer token.
pub fn credential(number: u128, token: &str, is_read_only: bool) -> ClientCredential {
    ClientCredential {
        id: CredentialId::from_random(number),
        version: Version::default(),
        name: format!("access{number}"),
        created_at: Timestamp::default(),
        expires_at: Timestamp::from_millis(u64::MAX / 2),
        is_read_only,
        key: Digest::default(),
        token: Some(token_digest(token)),
        metrics_only: None,
    }
}
