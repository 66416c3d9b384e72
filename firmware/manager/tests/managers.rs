//! Tests of bootstrap, joining, promotion and failover over real connections.

#![expect(clippy::tests_outside_test_module, reason = "this crate contains only tests")]

use std::{
    collections::BTreeSet,
    net::{Ipv4Addr, SocketAddr},
    path::Path,
    time::{Duration, Instant},
};

use bramble_cluster::{
    Command, Digest, MappedAuthority, NodeDescription, NodeId, Peer, Role, ServiceId, ServiceMode,
    ServiceSpec, TaskSpec, Timestamp,
};
use bramble_manager::{Leadership, Manager};
use bramble_peering::{
    ClusterKey, Discovery, MemberList, MemberStatus, Peering, PeeringConfig, Protocol,
    session::{Hello, LeaderMessage, NodeMessage, node_side},
};
use tempfile::TempDir;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    runtime::{Builder, Handle},
    task::JoinHandle,
    time::{interval, sleep, timeout},
};

const TIMEOUT: Duration = Duration::from_secs(30);
const BUILT_AT: Timestamp = Timestamp::from_millis(1_700_000_000_000);

/// A node with peering, a manager and a stub agent that only sends heartbeats.
struct TestNode {
    peering: Peering,
    manager: Manager,
    agent: JoinHandle<()>,
    announcer: JoinHandle<()>,
}

impl TestNode {
    async fn start(directory: &Path) -> Self {
        Self::start_on(directory, Handle::current()).await
    }

    async fn start_on(directory: &Path, raft: Handle) -> Self {
        let config = PeeringConfig {
            directory: directory.join("peering"),
            listen: SocketAddr::from((Ipv4Addr::LOCALHOST, 0)),
            cluster_key: Some(ClusterKey::from_bytes([1; 32])),
            requests_approval: false,
            discovery: Discovery::Off,
            description: NodeDescription { hostname: "board".to_owned(), ..Default::default() },
            built_at: BUILT_AT,
        };
        std::fs::create_dir_all(&config.directory).unwrap();
        let peering = Peering::start_with_raft_runtime(config, raft).await.expect("peering starts");
        let config = directory.join("consensus");
        let manager = Manager::start(config, peering.clone()).await.expect("the manager starts");
        let agent = tokio::spawn(maintain_session(manager.clone(), peering.clone()));
        let announcer = tokio::spawn(announce(manager.clone(), peering.clone()));
        Self { peering, manager, agent, announcer }
    }

    fn id(&self) -> NodeId {
        self.peering.node_id()
    }

    fn peer(&self) -> Peer {
        Peer { id: self.id(), addresses: vec![self.peering.listen_address()] }
    }

    /// Simulates a power cut: no goodbye and no leadership transfer.
    async fn kill(self) {
        self.agent.abort();
        self.announcer.abort();
        // Marking all peers as removed closes their connections and rejects new ones.
        let removed = self.peering.directory().managers().iter().map(|it| it.id).collect();
        self.peering.set_members(MemberList { removed, ..MemberList::default() });
        self.peering.shut_down().await;
    }
}

async fn announce(manager: Manager, peering: Peering) {
    let (mut state, mut leadership) = (manager.state(), manager.leadership());
    loop {
        let (current_state, current_leadership) =
            (state.borrow_and_update().clone(), leadership.borrow_and_update().clone());
        let is_manager = current_leadership.is_voter(peering.node_id());
        peering.set_status(MemberStatus { is_manager, ..MemberStatus::default() });
        peering
            .set_join_secrets(current_state.cluster().map(|cluster| cluster.join_secrets.clone()));
        tokio::select! {
            changed = state.changed() => if changed.is_err() { return },
            changed = leadership.changed() => if changed.is_err() { return },
        }
    }
}

/// Maintains a session with the current leader.
async fn maintain_session(manager: Manager, peering: Peering) {
    loop {
        let stream = manager.session().expect("a local session");
        let mut redirect_targets = session(stream, &peering).await;
        for _ in 0..3 {
            let Some(peer) = redirect_targets.pop() else { break };
            if let Ok(stream) = peering.connect(&peer, Protocol::Session).await {
                redirect_targets.extend(session(stream, &peering).await);
            }
        }
        let directory = peering.directory();
        for manager in directory.managers().into_iter().filter(|it| it.id != peering.node_id()) {
            if let Ok(stream) = peering.connect(&manager, Protocol::Session).await {
                session(stream, &peering).await;
            }
        }
        sleep(Duration::from_millis(50)).await;
    }
}

/// Runs one session and returns any redirect targets.
async fn session<S>(stream: S, peering: &Peering) -> Vec<Peer>
where
    S: AsyncRead + AsyncWrite + Send + 'static,
{
    let (mut sender, mut receiver) = node_side(stream);
    let hello = Hello { instance: peering.instance().0, description: peering.description() };
    let mut ticker = interval(Duration::from_millis(200));
    let mut number = 0;
    if sender.send(NodeMessage::Hello(hello)).await.is_err() {
        return Vec::new();
    }
    loop {
        tokio::select! {
            _ = ticker.tick() => {
                number += 1;
                let heartbeat = NodeMessage::Heartbeat { number, sensor_readings: None };
                if sender.send(heartbeat).await.is_err() {
                    return Vec::new();
                }
            }
            received = timeout(Duration::from_secs(1), receiver.receive()) => match received {
                Ok(Ok(Some(LeaderMessage::NotLeader { leader, .. }))) => {
                    return leader.into_iter().collect();
                }
                Ok(Ok(Some(_))) => {}
                _ => return Vec::new(),
            },
        }
    }
}

async fn until(description: &str, mut condition: impl FnMut() -> bool) {
    let started_at = Instant::now();
    while !condition() {
        assert!(started_at.elapsed() < TIMEOUT, "not within {TIMEOUT:?}: {description}");
        sleep(Duration::from_millis(5)).await;
    }
}

fn create_command(number: u128) -> Command {
    let mut task = TaskSpec::default();
    task.container.image.name = "whoami".to_owned();
    let spec = ServiceSpec {
        name: format!("service-{number}"),
        labels: Default::default(),
        mode: ServiceMode::Replicated { replicas: 0 },
        task: task.into(),
        update: Default::default(),
        rollback: Default::default(),
        endpoint: Default::default(),
        registry_login: Default::default(),
    };
    Command::CreateService { id: ServiceId::from_random(number), spec: Box::new(spec) }
}

async fn create(node: &TestNode, number: u128) {
    let outcomes = node
        .manager
        .propose(vec![create_command(number)])
        .await
        .expect("the proposal is committed");
    assert!(outcomes.iter().all(Result::is_ok), "{outcomes:?}");
}

fn leadership(node: &TestNode) -> Leadership {
    node.manager.leadership().borrow().clone()
}

/// Three managers.
async fn cluster(directory: &Path, raft: &Handle) -> Vec<TestNode> {
    let mut nodes = Vec::new();
    for number in 0..3 {
        nodes.push(TestNode::start_on(&directory.join(number.to_string()), raft.clone()).await);
    }
    let draft = nodes[0].peering.draft_cluster().expect("draft a cluster");
    let cluster = draft.cluster.clone();
    nodes[0].manager.bootstrap(draft).await.expect("bootstrap the cluster");
    nodes[0].peering.adopt(&cluster).expect("the node is a member");
    let bootstrap_node = nodes[0].peer();
    until("the first node admits others", || leadership(&nodes[0]).is_leader_here).await;
    for node in &nodes[1..] {
        node.peering.join(&bootstrap_node).await.expect("the node joins");
        node.peering.directory().set_managers(std::slice::from_ref(&bootstrap_node));
    }
    // Nodes do not advertise loopback addresses.
    for node in &nodes {
        for other in &nodes {
            node.peering.directory().hint(other.id(), &[other.peering.listen_address()]);
        }
    }
    let all: BTreeSet<NodeId> = nodes.iter().map(TestNode::id).collect();
    until("the planner has promoted all three", || leadership(&nodes[0]).voters == all).await;
    until("the state reflects the change", || {
        let state = nodes[0].manager.state().borrow().clone();
        state.nodes().values().filter(|node| node.role == Role::Manager).count() == 3
    })
    .await;
    nodes
}

#[test]
fn raft_connects_elects_and_commits_while_the_general_runtime_is_blocked() {
    let directory = TempDir::new().unwrap();
    let raft = Builder::new_multi_thread().worker_threads(1).enable_all().build();
    let general = Builder::new_current_thread().enable_all().build();
    let (raft, general) = (raft.expect("build the runtime"), general.expect("build the runtime"));
    let nodes = general.block_on(cluster(directory.path(), raft.handle()));
    // Nothing drives the general runtime from here on. The successor has to open connections.
    let caller = Builder::new_current_thread().enable_all().build().expect("build the runtime");
    caller.block_on(async {
        let leader = || nodes.iter().position(|node| leadership(node).is_leader_here);
        until("there is a leader", || leader().is_some()).await;
        let first = leader().unwrap();
        let successor = nodes[(first + 1) % 3].id();
        nodes[first].manager.hand_over(successor).await.expect("the transfer starts");
        until("another node leads", || leader().is_some_and(|it| it != first)).await;
        for (number, node) in (1..).zip(&nodes) {
            create(node, number).await;
        }
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_nodes_become_managers_and_survive_the_leaders_loss() {
    let directory = TempDir::new().unwrap();
    let mut nodes = cluster(directory.path(), &Handle::current()).await;
    for (number, node) in (1..).zip(&nodes) {
        create(node, number).await;
    }

    let dead = nodes.remove(0);
    let started_at = Instant::now();
    dead.kill().await;
    until("another node is leader", || nodes.iter().any(|node| leadership(node).is_leader_here))
        .await;
    println!("a lost leader was replaced after {:?}", started_at.elapsed());
    create(&nodes[0], 10).await;
    create(&nodes[1], 11).await;
    until("both nodes have all entries", || {
        nodes.iter().all(|node| node.manager.state().borrow().services().len() == 5)
    })
    .await;
}

/// Single-threaded, so that the log is queried before openraft has read it.
#[tokio::test]
async fn an_interrupted_merge_completes_at_the_next_start() {
    let directory = TempDir::new().unwrap();
    let (survivor, merged_dir) = (directory.path().join("kept"), directory.path().join("given up"));
    let (survivor, node) = (TestNode::start(&survivor).await, TestNode::start(&merged_dir).await);
    for bootstrap_node in [&survivor, &node] {
        let draft = bootstrap_node.peering.draft_cluster().expect("draft a cluster");
        let cluster = draft.cluster.clone();
        bootstrap_node.manager.bootstrap(draft).await.expect("bootstrap the cluster");
        bootstrap_node.peering.adopt(&cluster).expect("the node is a member");
    }
    until("the other cluster admits nodes", || leadership(&survivor).is_leader_here).await;
    let membership = node.peering.request_membership(&survivor.peer()).await.unwrap();
    node.peering.install_membership(membership).unwrap();
    // The daemon restarts for its new membership before the log is deleted.
    node.manager.shutdown().await;
    node.kill().await;

    let node = TestNode::start(&merged_dir).await;
    let cluster_of =
        |node: &TestNode| node.peering.membership().borrow().member().map(|it| it.cluster);
    assert_eq!(cluster_of(&node), cluster_of(&survivor), "a member of the other cluster");
    assert!(!merged_dir.join("consensus").exists(), "its own cluster's log is forgotten");
    assert!(node.manager.state().borrow().cluster().is_none(), "its own cluster is forgotten");
    assert!(!leadership(&node).is_leader_here, "the node is not a leader");
}

/// A former manager still has the CA key and can sign any certificate.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_certificate_alone_does_not_grant_membership() {
    let directory = TempDir::new().unwrap();
    let manager = TestNode::start(&directory.path().join("manager")).await;
    let draft = manager.peering.draft_cluster().expect("draft a cluster");
    let cluster = draft.cluster.clone();
    manager.manager.bootstrap(draft).await.expect("bootstrap the cluster");
    manager.peering.adopt(&cluster).expect("the node is a member");
    until("the manager admits nodes", || leadership(&manager).is_leader_here).await;

    let attacker = TestNode::start(&directory.path().join("thief")).await;
    attacker.peering.adopt(&cluster).expect("adopt the cluster");
    attacker.peering.directory().set_managers(&[manager.peer()]);
    // The impostor requests a renewal, as members do.
    let digest = Digest::from_bytes([1; 32]);
    attacker.peering.set_authority(Some(MappedAuthority { digest, former: 0 }));
    sleep(Duration::from_secs(1)).await;
    assert!(manager.manager.state().borrow().node(attacker.id()).is_none());

    // Its proposals are rejected too.
    let state = manager.manager.state().borrow().clone();
    let keys = state.nodes().values().map(|node| (node.id, node.key)).collect();
    manager.peering.set_members(MemberList { keys, ..MemberList::default() });
    until("the node is leader", || manager.peering.directory().leader().is_some()).await;
    let refused = attacker.manager.propose(vec![create_command(1)]).await;
    assert!(refused.is_err(), "{refused:?}");
    assert!(manager.manager.state().borrow().services().is_empty());
}
