//! An in-memory consensus for tests. It applies real commands to a real state, and the test
//! controls leadership.

use std::{
    collections::BTreeSet,
    sync::{
        Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Instant,
};

use bramble_cluster::{
    CertificateAuthority, Cluster, ClusterId, ClusterSpec, ContainerSpec, Digest, Entry, Image,
    ImageReference, JoinSecrets, NodeAdmission, NodeDescription, NodeSpec, Resources, ServiceId,
    ServiceMode, ServiceSpec, TaskSpec, Version,
};

use super::*;

/// The cluster clock at the beginning.
const EPOCH: u64 = 1_000_000;

/// The image that every service runs.
pub(crate) const IMAGE: Digest = Digest::from_bytes([7; 32]);

/// A cluster whose log is a list.
#[derive(Clone)]
pub(crate) struct InMemoryConsensus {
    pub(crate) consensus: ConsensusHandle,
    state: watch::Sender<Arc<ClusterState>>,
    leadership: watch::Sender<Leadership>,
    log: Arc<Mutex<Vec<Entry>>>,
    /// Whether proposals hang, as they do without a quorum.
    pub(crate) is_stuck: Arc<AtomicBool>,
    pub(crate) has_quorum: Arc<AtomicBool>,
}

impl InMemoryConsensus {
    /// A cluster of nodes 1 to `count`, with node 1 as leader and only voter.
    pub(crate) fn new(count: u128) -> Self {
        // A daemon builds this at startup. Built later, it would block a test past its heartbeats.
        bramble_cluster::format::SchemaCapabilities::own();
        let started = Instant::now();
        let now = move || Timestamp::from_millis(EPOCH) + started.elapsed();
        let state = watch::Sender::new(Arc::new(ClusterState::default()));
        let leadership = watch::Sender::new(Leadership::default());
        let log = Arc::new(Mutex::new(Vec::new()));
        let is_stuck = Arc::new(AtomicBool::new(false));
        let has_quorum = Arc::new(AtomicBool::new(true));
        let consensus = ConsensusHandle {
            me: id(1),
            state: state.subscribe(),
            leadership: leadership.subscribe(),
            propose: propose(&state, &leadership, &log, &is_stuck, now),
            change_voters: change_voters(&leadership),
            quorum_age: {
                let has_quorum = Arc::clone(&has_quorum);
                Arc::new(move || has_quorum.load(Ordering::SeqCst).then_some(Duration::ZERO))
            },
            now: Arc::new(now),
        };
        let cluster = Self { consensus, state, leadership, log, is_stuck, has_quorum };
        cluster.lead(1);
        cluster.apply(bootstrap_commands(count));
        cluster
    }

    /// Makes node 1 the leader of `term`.
    pub(crate) fn lead(&self, term: u64) {
        self.leadership.send_modify(|leadership| {
            leadership.leader = Some(id(1));
            leadership.is_leader_here = true;
            leadership.term = term;
            if leadership.voters.is_empty() {
                leadership.voters = BTreeSet::from([id(1)]);
            }
        });
    }

    /// Deposes node 1, optionally naming a new leader.
    pub(crate) fn depose(&self, leader: Option<NodeId>) {
        self.leadership.send_modify(|leadership| {
            leadership.former_leader = leadership.leader;
            leadership.leader = leader;
            leadership.is_leader_here = false;
        });
    }

    pub(crate) fn set_voters(&self, voters: &[u128]) {
        self.leadership.send_modify(|leadership| {
            leadership.voters = voters.iter().copied().map(id).collect();
        });
    }

    /// Applies commands as if they were committed.
    pub(crate) fn apply(&self, commands: Vec<Command>) -> Vec<Outcome> {
        apply(&self.state, &self.log, Entry { at: self.consensus.now(), commands })
    }

    /// The entries so far.
    pub(crate) fn entries(&self) -> Vec<Entry> {
        self.log.lock().expect("not poisoned").clone()
    }

    pub(crate) fn state(&self) -> Arc<ClusterState> {
        self.consensus.state()
    }

    /// Waits until the state satisfies `condition`.
    pub(crate) async fn until(
        &self,
        description: &str,
        condition: impl FnMut(&Arc<ClusterState>) -> bool,
    ) {
        let mut state = self.consensus.state.clone();
        let wait = tokio::time::timeout(Duration::from_secs(5), state.wait_for(condition));
        wait.await
            .unwrap_or_else(|_| panic!("timed out waiting until {description}"))
            .expect("the channel is open");
    }
}

/// Node `number`.
pub(crate) fn id(number: u128) -> NodeId {
    NodeId::from_random(number)
}

/// A command that creates a replicated service of [`IMAGE`].
pub(crate) fn service(number: u128, replicas: u32) -> Command {
    let image = ImageReference { name: "whoami".to_owned(), digest: Some(IMAGE) };
    let container = ContainerSpec { image, ..ContainerSpec::default() };
    let spec = ServiceSpec {
        name: format!("service-{number}"),
        labels: [].into(),
        mode: ServiceMode::Replicated { replicas },
        task: Arc::new(TaskSpec { container, ..TaskSpec::default() }),
        update: Default::default(),
        rollback: Default::default(),
        endpoint: Default::default(),
        registry_login: Default::default(),
    };
    Command::CreateService { id: ServiceId::from_random(number), spec: Box::new(spec) }
}

pub(crate) fn description(number: u128) -> NodeDescription {
    NodeDescription {
        hostname: format!("pi-{number}"),
        resources: Resources { nano_cpus: 4_000_000_000, memory_bytes: 4 << 30 },
        addresses: vec![([10, 0, 0, 1], 7420).into()],
        ..NodeDescription::default()
    }
}

fn admission(number: u128) -> Box<NodeAdmission> {
    let key = Digest::from_bytes([u8::try_from(number).expect("the node number fits"); 32]);
    let (id, description) = (id(number), description(number));
    Box::new(NodeAdmission { id, spec: NodeSpec::default(), description, key })
}

fn bootstrap_commands(count: u128) -> Vec<Command> {
    let cluster = Cluster {
        id: ClusterId::from_random(1),
        bootstrap_node: id(1),
        version: Version(0),
        created_at: Timestamp::default(),
        updated_at: Timestamp::default(),
        spec: ClusterSpec::default(),
        authority: CertificateAuthority { certificate: vec![1], private_key: vec![2] },
        join_secrets: JoinSecrets { worker: [1; 16], manager: [2; 16] },
        former_authorities: Vec::new(),
        unlock_key: None,
    };
    let bootstrap = Command::Bootstrap { cluster: Box::new(cluster), node: admission(1) };
    let mut commands = vec![bootstrap];
    commands.extend((2..=count).map(|number| Command::AdmitNode(admission(number))));
    let image = Image {
        digest: IMAGE,
        names: ["docker.io/library/whoami:latest".to_owned()].into(),
        size: 1,
        holders: BTreeSet::new(),
        named_at: Timestamp::default(),
    };
    commands.push(Command::ReportImages { node: id(1), images: vec![image] });
    commands
}

fn apply(
    state: &watch::Sender<Arc<ClusterState>>,
    log: &Mutex<Vec<Entry>>,
    entry: Entry,
) -> Vec<Outcome> {
    let mut outcomes = Vec::new();
    state.send_modify(|state| outcomes = Arc::make_mut(state).apply(&entry));
    log.lock().expect("not poisoned").push(entry);
    outcomes
}

fn propose(
    state: &watch::Sender<Arc<ClusterState>>,
    leadership: &watch::Sender<Leadership>,
    log: &Arc<Mutex<Vec<Entry>>>,
    is_stuck: &Arc<AtomicBool>,
    now: impl Fn() -> Timestamp + Send + Sync + Clone + 'static,
) -> Propose {
    let (state, leadership) = (state.clone(), leadership.clone());
    let (log, is_stuck) = (Arc::clone(log), Arc::clone(is_stuck));
    Arc::new(move |commands| {
        let (state, leadership, now) = (state.clone(), leadership.clone(), now.clone());
        let (log, is_stuck) = (Arc::clone(&log), Arc::clone(&is_stuck));
        Box::pin(async move {
            tokio::time::sleep(Duration::from_millis(2)).await;
            if is_stuck.load(Ordering::SeqCst) {
                std::future::pending::<()>().await;
            }
            if !leadership.borrow().is_leader_here {
                return Err(ProposeError::NoManager);
            }
            Ok(apply(&state, &log, Entry { at: now(), commands }))
        })
    })
}

fn change_voters(leadership: &watch::Sender<Leadership>) -> ChangeVoters {
    let leadership = leadership.clone();
    Arc::new(move |voters| {
        let leadership = leadership.clone();
        Box::pin(async move {
            leadership.send_modify(|leadership| leadership.voters = voters);
            Ok(())
        })
    })
}
