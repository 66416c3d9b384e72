//! Test nodes, each running Raft on its own runtime.

use std::{
    collections::BTreeSet,
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant, SystemTime},
};

use bramble_cluster::{
    CertificateAuthority, Cluster, ClusterId, ClusterState, Command, Digest, JoinSecrets,
    NodeAdmission, NodeDescription, NodeId, NodeSpec, Outcome, ServiceId, ServiceMode, ServiceSpec,
    TaskSpec, Timestamp, Version,
};
use bramble_manager::{
    DiskKey, Leadership,
    consensus::{Consensus, ConsensusConfig, ProposeError, StartError, VotersError},
};
use tempfile::TempDir;
use tokio::runtime::{Handle, Runtime};

use crate::fabric::Fabric;

/// A timeout far longer than any operation here should take.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// A node's id.
pub fn node(number: usize) -> NodeId {
    NodeId::from_random(number as u128)
}

/// Several nodes, some of them running.
pub struct TestNodes {
    pub fabric: Fabric,
    directory: TempDir,
    running: Vec<Option<TestNode>>,
}

/// A running node.
pub struct TestNode {
    pub consensus: Consensus,
    runtime: Option<Runtime>,
}

impl Drop for TestNode {
    /// Stops abruptly, like SIGKILL.
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_timeout(Duration::from_secs(5));
        }
    }
}

impl TestNodes {
    /// Starts `count` nodes that are not in a cluster.
    pub fn started(count: usize) -> Self {
        let directory = TempDir::new().unwrap();
        let running = (0..count).map(|_| None).collect();
        let mut nodes = Self { fabric: Fabric::default(), directory, running };
        for number in 0..count {
            nodes.start(number);
        }
        nodes
    }

    /// Starts a cluster of `count` managers, bootstrapped by the first.
    pub fn with_managers(count: usize) -> Self {
        let nodes = Self::started(count);
        nodes.bootstrap(0);
        nodes.change_voters(0, 0..count).expect("the voters changed");
        nodes.await_all(0..count, "all know the leader", |_, leadership| {
            leadership.leader.is_some()
        });
        nodes
    }

    /// The directory of a node's log.
    pub fn directory(&self, number: usize) -> PathBuf {
        self.directory.path().join(number.to_string())
    }

    /// Starts a node or returns the error.
    pub fn try_start(&mut self, number: usize) -> Result<(), StartError> {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(2)
            .enable_all()
            .build()
            .expect("build the runtime");
        let managers: Vec<NodeId> = (0..self.running.len()).map(node).collect();
        let consensus = runtime.block_on(Consensus::start(ConsensusConfig {
            node: node(number),
            directory: self.directory(number),
            key: DiskKey::derive(&number.to_le_bytes()),
            dial: self.fabric.dial(node(number)),
            trusts: Arc::new(|_| true),
            managers: Arc::new(move || managers.clone()),
            reported_time: Arc::new(Timestamp::default),
            wall_clock: Arc::new(|| {
                Timestamp::default() + SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default()
            }),
            runtime: runtime.handle().clone(),
        }))?;
        self.fabric.plug(consensus.clone(), runtime.handle().clone());
        self.running[number] = Some(TestNode { consensus, runtime: Some(runtime) });
        Ok(())
    }

    /// Starts a node.
    pub fn start(&mut self, number: usize) {
        self.try_start(number).expect("the consensus starts");
    }

    /// Kills a node.
    pub fn kill(&mut self, number: usize) {
        self.fabric.unplug(node(number));
        self.running[number] = None;
    }

    /// Shuts a node down gracefully.
    pub fn shut_down(&mut self, number: usize) {
        self.run(number, self.consensus(number).shutdown());
        self.kill(number);
    }

    /// A node's consensus.
    pub fn consensus(&self, number: usize) -> &Consensus {
        &self.running[number].as_ref().expect("the node runs").consensus
    }

    /// A node's consensus handle and runtime.
    pub fn node_handle(&self, number: usize) -> (Consensus, Handle) {
        let node = self.running[number].as_ref().expect("the node runs");
        let runtime = node.runtime.as_ref().unwrap();
        (node.consensus.clone(), runtime.handle().clone())
    }

    fn run<T>(&self, number: usize, work: impl Future<Output = T>) -> T {
        let node = self.running[number].as_ref().expect("the node runs");
        node.runtime.as_ref().unwrap().block_on(work)
    }

    /// Bootstraps a cluster.
    pub fn bootstrap(&self, number: usize) {
        let outcomes =
            self.run(number, self.consensus(number).bootstrap(vec![bootstrap_command(number)]));
        for outcome in outcomes.expect("the cluster is bootstrapped") {
            outcome.expect("the bootstrap is accepted");
        }
    }

    /// Proposes through a node.
    pub fn propose(&self, number: usize, command: Command) -> Result<Outcome, ProposeError> {
        let proposed = self.run(number, self.consensus(number).propose(vec![command]));
        Ok(proposed?.pop().expect("one outcome for one command"))
    }

    /// Creates a service through a node, and panics on failure.
    pub fn create(&self, number: usize, service: usize) {
        let outcome = self.propose(number, create_command(service)).expect("commit the entry");
        outcome.expect("apply the command");
    }

    /// Asks the leader to make these nodes the voters.
    pub fn change_voters(
        &self,
        leader: usize,
        voters: impl IntoIterator<Item = usize>,
    ) -> Result<(), VotersError> {
        let voters = voters.into_iter().map(node).collect();
        self.run(leader, self.consensus(leader).change_voters(voters))
    }

    /// Waits until a new member has recorded that its log is complete, which it does in the background.
    /// Before that, a node that the cluster state does not list cannot force a new cluster.
    pub fn await_complete_log(&self, number: usize) {
        let marker = self.directory(number).join("filling");
        wait_until("the log is complete", || !marker.exists());
    }

    /// Makes a node the only manager.
    pub fn force_new_cluster(&self, number: usize) {
        let survivor = self.run(number, self.consensus(number).force_new_cluster());
        survivor.expect("force a new cluster");
    }

    /// A node's cluster state.
    pub fn state(&self, number: usize) -> Arc<ClusterState> {
        Arc::clone(&self.consensus(number).state().borrow())
    }

    /// A node's view of the leadership.
    pub fn leadership(&self, number: usize) -> Leadership {
        self.consensus(number).leadership().borrow().clone()
    }

    /// The node that considers itself the leader.
    pub fn leader(&self) -> Option<usize> {
        (0..self.running.len()).find(|number| {
            self.running[*number].is_some() && self.leadership(*number).is_leader_here
        })
    }

    /// Waits for a leader among the running nodes.
    pub fn await_leader(&self) -> usize {
        let mut found = None;
        wait_until("there is a leader", || {
            found = self.leader();
            found.is_some()
        });
        found.expect("the wait succeeded")
    }

    /// Waits until a condition is true on each of these nodes.
    pub fn await_all(
        &self,
        nodes: impl IntoIterator<Item = usize>,
        description: &str,
        condition: impl Fn(&ClusterState, &Leadership) -> bool,
    ) {
        for number in nodes {
            wait_until(&format!("node {number}: {description}"), || {
                condition(&self.state(number), &self.leadership(number))
            });
        }
    }

    /// Waits until these nodes have the same state, and returns it.
    pub fn await_agreement(&self, nodes: impl IntoIterator<Item = usize>) -> Arc<ClusterState> {
        let nodes: Vec<usize> = nodes.into_iter().collect();
        let started_at = Instant::now();
        loop {
            let first = self.state(nodes[0]);
            if nodes.iter().all(|number| self.state(*number) == first) {
                return first;
            }
            assert!(started_at.elapsed() < TIMEOUT, "no agreement: {}", self.describe(&nodes));
            std::thread::sleep(Duration::from_millis(2));
        }
    }

    fn describe(&self, nodes: &[usize]) -> String {
        let describe = |number: &usize| {
            let (state, leadership) = (self.state(*number), self.leadership(*number));
            format!("\nnode {number}: version {}, {leadership:?}", state.version())
        };
        nodes.iter().map(describe).collect()
    }
}

/// Waits for a condition, with a timeout.
pub fn wait_until(description: &str, mut condition: impl FnMut() -> bool) {
    let started_at = Instant::now();
    while !condition() {
        assert!(started_at.elapsed() < TIMEOUT, "timed out after {TIMEOUT:?}: {description}");
        std::thread::sleep(Duration::from_millis(2));
    }
}

/// The first command of a cluster.
pub fn bootstrap_command(number: usize) -> Command {
    let cluster = Cluster {
        id: ClusterId::from_random(1),
        bootstrap_node: node(number),
        version: Version::default(),
        created_at: Timestamp::default(),
        updated_at: Timestamp::default(),
        spec: Default::default(),
        authority: CertificateAuthority { certificate: vec![1], private_key: vec![2] },
        join_secrets: JoinSecrets { worker: [0; 16], manager: [1; 16] },
        former_authorities: Vec::new(),
        unlock_key: None,
    };
    let description =
        NodeDescription { hostname: format!("board-{number}"), ..NodeDescription::default() };
    let bootstrap_node = NodeAdmission {
        id: node(number),
        spec: NodeSpec::default(),
        description,
        key: Digest::from_bytes([7; 32]),
    };
    Command::Bootstrap { cluster: Box::new(cluster), node: Box::new(bootstrap_node) }
}

/// A command that creates a service without tasks, as a write that tests can look up.
pub fn create_command(service: usize) -> Command {
    let mut task = TaskSpec::default();
    task.container.image.name = "whoami".to_owned();
    let spec = ServiceSpec {
        name: format!("service-{service}"),
        labels: Default::default(),
        mode: ServiceMode::Replicated { replicas: 0 },
        task: Arc::new(task),
        update: Default::default(),
        rollback: Default::default(),
        endpoint: Default::default(),
        registry_login: Default::default(),
    };
    Command::CreateService { id: service_id(service), spec: Box::new(spec) }
}

/// The ID of the service that [`create_command`] creates.
pub fn service_id(service: usize) -> ServiceId {
    ServiceId::from_random(1_000 + service as u128)
}

/// The services that a state lacks.
pub fn missing(state: &ClusterState, services: impl IntoIterator<Item = usize>) -> BTreeSet<usize> {
    services.into_iter().filter(|it| state.service(service_id(*it)).is_none()).collect()
}
