//! A minimal cluster for unit tests: a state, session data and nodes that act instantly.

use std::{sync::Arc, time::Duration};

use bramble_cluster::{
    Availability, Cluster, ClusterId, ClusterSpec, ClusterState, Command, DesiredState, Digest,
    Entry, JoinSecrets, NodeAdmission, NodeDescription, NodeId, NodeSpec, NodeState, Platform,
    Resources, ServiceId, ServiceMode, ServiceSpec, Slot, Task, TaskReport, TaskSpec, TaskState,
    TaskStatus, Timestamp, UpdateConfig, Version,
};

use crate::{
    Contact, Plan, Planner, SessionView, assignment, may_alter_assignment, may_alter_map,
    network_map, plan_cluster, rehearsal::sandbox::instant_report,
};

/// The maximum number of plans at one instant before planning counts as divergent.
const MAX_ROUNDS: usize = 40;

pub(crate) const MIB: u64 = 1 << 20;

#[derive(Debug)]
pub(crate) struct World {
    pub(crate) state: ClusterState,
    pub(crate) sessions: SessionView,
    pub(crate) now: Timestamp,
    /// Each of its plans is compared with a fresh one.
    planner: Planner,
}

pub(crate) fn id(number: u128) -> NodeId {
    NodeId::from_random(number)
}

pub(crate) fn spec(name: &str, replicas: u32) -> ServiceSpec {
    let mut task = TaskSpec::default();
    "whoami".clone_into(&mut task.container.image.name);
    ServiceSpec {
        name: name.to_owned(),
        labels: std::collections::BTreeMap::new(),
        mode: ServiceMode::Replicated { replicas },
        task: Arc::new(task),
        update: UpdateConfig { monitor: Duration::ZERO, ..UpdateConfig::default() },
        rollback: UpdateConfig { monitor: Duration::ZERO, ..UpdateConfig::default() },
        endpoint: bramble_cluster::EndpointSpec::default(),
        registry_login: Default::default(),
    }
}

pub(crate) fn status(state: TaskState, since: Timestamp) -> TaskStatus {
    TaskStatus { state, since, ..TaskStatus::default() }
}

impl World {
    /// A converged cluster of ready nodes `pi-1` to `pi-<count>`. The first is the leader.
    pub(crate) fn new(count: u128) -> Self {
        let now = Timestamp::from_millis(1_000_000);
        let mut world = Self {
            state: ClusterState::default(),
            sessions: SessionView::default(),
            now,
            planner: Planner::default(),
        };
        world.sessions.leader = id(1);
        world.sessions.leading_since = now;
        world.sessions.voters = [id(1)].into();
        let cluster = Cluster {
            id: ClusterId::from_random(1),
            bootstrap_node: id(1),
            version: Version(0),
            created_at: now,
            updated_at: now,
            spec: ClusterSpec::default(),
            authority: bramble_cluster::CertificateAuthority {
                certificate: Vec::new(),
                private_key: Vec::new(),
            },
            join_secrets: JoinSecrets { worker: [0; 16], manager: [0; 16] },
            former_authorities: Vec::new(),
            unlock_key: None,
        };
        let node = Box::new(admission(1));
        world.apply(vec![Command::Bootstrap { cluster: Box::new(cluster), node }]);
        for number in 2..=count {
            world.apply(vec![Command::AdmitNode(Box::new(admission(number)))]);
        }
        for number in 1..=count {
            world.record_heartbeat(number);
        }
        world.settle();
        // Let all initial grace periods expire.
        world.advance_clock(Duration::from_secs(60));
        world.converge();
        world
    }

    pub(crate) fn apply(&mut self, commands: Vec<Command>) {
        let before = self.state.clone();
        for outcome in self.state.apply(&Entry { at: self.now, commands }) {
            assert!(outcome.is_ok(), "{outcome:?}");
        }
        let after = &self.state;
        if !may_alter_map(&before, after) {
            assert!(network_map(after, 1).change_from(Some(&network_map(&before, 1))).is_empty());
        }
        for node in after.nodes().keys().filter(|it| !may_alter_assignment(&before, after, **it)) {
            let [old, new] = [&before, after].map(|state| assignment(state, *node, 1));
            assert_eq!((old.tasks, old.secrets_and_configs), (new.tasks, new.secrets_and_configs));
        }
    }

    pub(crate) fn plan(&self) -> Plan {
        plan_cluster(&self.state, &self.sessions, self.now)
    }

    /// Plans and applies once.
    pub(crate) fn step(&mut self) -> Plan {
        let plan = self.plan();
        assert_eq!(self.planner.plan(&self.state, &self.sessions, self.now), plan);
        self.apply(plan.commands.clone());
        if let Some(voters) = &plan.voters {
            self.sessions.voters.clone_from(voters);
        }
        plan
    }

    /// Plans and applies until the plan is empty, without advancing time.
    pub(crate) fn settle(&mut self) {
        for _ in 0..MAX_ROUNDS {
            if self.step().is_empty() {
                return;
            }
        }
        panic!("the plan does not converge: {:?}", self.plan());
    }

    /// Has the connected nodes execute their assignments. Returns whether any acted.
    pub(crate) fn run_agents(&mut self) -> bool {
        let mut has_acted = false;
        for node in self.connected_nodes() {
            if let Some(reports) = instant_report(&self.state, node, self.now) {
                has_acted = true;
                self.apply(vec![reports]);
            }
        }
        has_acted
    }

    /// Plans and executes assignments until the cluster converges, without advancing time.
    pub(crate) fn converge(&mut self) {
        for _ in 0..1_000 {
            self.settle();
            if !self.run_agents() {
                return;
            }
        }
        panic!("the cluster does not settle");
    }

    /// Advances time while connected nodes keep sending heartbeats.
    pub(crate) fn advance_clock(&mut self, duration: Duration) {
        let connected = self.connected_nodes();
        self.now = self.now + duration;
        for node in connected {
            if let Some(contact) = self.sessions.contacts.get_mut(&node) {
                contact.last_contact = self.now;
            }
        }
    }

    /// Advances time in small steps, converging after each.
    pub(crate) fn run_for(&mut self, duration: Duration) {
        let end = self.now + duration;
        while self.now < end {
            self.advance_clock(Duration::from_millis(500));
            self.converge();
        }
    }

    pub(crate) fn record_heartbeat(&mut self, number: u128) {
        let contact = Contact { last_contact: self.now, is_connected: true, is_leaving: false };
        self.sessions.contacts.insert(id(number), contact);
    }

    /// Disconnects a node and waits until it is down.
    pub(crate) fn fail_node(&mut self, number: u128) {
        if let Some(contact) = self.sessions.contacts.get_mut(&id(number)) {
            contact.is_connected = false;
        }
        self.advance_clock(crate::timing::DOWN_AFTER);
        if let Some(contact) = self.sessions.contacts.get_mut(&id(number)) {
            contact.last_contact = self.sessions.leading_since;
        }
    }

    pub(crate) fn announce_shutdown(&mut self, number: u128) {
        if let Some(contact) = self.sessions.contacts.get_mut(&id(number)) {
            contact.is_leaving = true;
        }
    }

    fn connected_nodes(&self) -> Vec<NodeId> {
        let contacts = self.sessions.contacts.iter().filter(|(_, contact)| contact.is_connected);
        contacts.map(|(node, _)| *node).collect()
    }

    pub(crate) fn change_node(&mut self, number: u128, change: impl FnOnce(&mut NodeSpec)) {
        let mut spec = self.state.node(id(number)).expect("the node exists").spec.clone();
        change(&mut spec);
        self.apply(vec![Command::UpdateNode { id: id(number), version: Version(0), spec }]);
    }

    pub(crate) fn label(&mut self, number: u128, name: &str, value: &str) {
        self.change_node(number, |spec| {
            spec.labels.insert(name.to_owned(), value.to_owned());
        });
    }

    pub(crate) fn drain(&mut self, number: u128) {
        self.change_node(number, |spec| spec.availability = Availability::Drain);
    }

    pub(crate) fn create(&mut self, spec: ServiceSpec) -> ServiceId {
        let id = ServiceId::from_random(u128::from(self.state.version().0) + 1_000);
        self.apply(vec![Command::CreateService { id, spec: Box::new(spec) }]);
        id
    }

    pub(crate) fn change(&mut self, id: ServiceId, change: impl FnOnce(&mut ServiceSpec)) {
        let mut spec = self.state.service(id).expect("the service exists").spec.clone();
        change(&mut spec);
        let spec = Box::new(spec);
        self.apply(vec![Command::UpdateService { id, version: Version(0), spec }]);
    }

    pub(crate) fn change_task(&mut self, id: ServiceId, change: impl FnOnce(&mut TaskSpec)) {
        self.change(id, |spec| change(Arc::make_mut(&mut spec.task)));
    }

    pub(crate) fn scale(&mut self, id: ServiceId, replicas: u32) {
        self.change(id, |spec| spec.mode = ServiceMode::Replicated { replicas });
    }

    pub(crate) fn report(&mut self, task: &Task, state: TaskState) {
        let reports = vec![TaskReport { id: task.id, status: status(state, self.now) }];
        let node = task.node.expect("a task with a node");
        self.apply(vec![Command::ReportTasks { node, reports }]);
    }

    /// The tasks that claim a slot of the service, by slot.
    pub(crate) fn claims(&self, id: ServiceId) -> Vec<Arc<Task>> {
        let claims = self.state.tasks_of(id).filter(|task| task.desired == DesiredState::Running);
        let mut claims: Vec<_> = claims.cloned().collect();
        claims.sort_by_key(|task| (task.slot, task.created));
        claims
    }

    /// The service's tasks that the nodes have not reported as terminal.
    pub(crate) fn alive(&self, id: ServiceId) -> Vec<Arc<Task>> {
        let tasks = self.state.tasks_of(id);
        let alive = tasks.filter(|task| task.node.is_some() && !task.status.state.is_terminal());
        alive.cloned().collect()
    }

    /// The service's running claims per node, starting with `pi-1`.
    pub(crate) fn spread(&self, id: ServiceId) -> Vec<usize> {
        let claims = self.claims(id);
        let running = |node: NodeId| {
            claims
                .iter()
                .filter(|task| task.node == Some(node) && task.status.state == TaskState::Running)
                .count()
        };
        self.state.nodes().keys().map(|node| running(*node)).collect()
    }

    pub(crate) fn slots(&self, id: ServiceId) -> Vec<u32> {
        let number = |slot| match slot {
            Slot::Replica(number) => number,
            Slot::Node(_) => 0,
        };
        self.claims(id).iter().map(|task| number(task.slot)).collect()
    }

    pub(crate) fn node_state(&self, number: u128) -> NodeState {
        self.state.node(id(number)).expect("the node exists").status.state
    }
}

/// Node `pi-<number>`: 4 cores, 1 GiB.
pub(crate) fn admission(number: u128) -> NodeAdmission {
    NodeAdmission {
        id: id(number),
        spec: NodeSpec::default(),
        description: NodeDescription {
            hostname: format!("pi-{number}"),
            platform: Platform { os: "linux".to_owned(), architecture: "arm64".to_owned() },
            resources: Resources { nano_cpus: 4_000_000_000, memory_bytes: 1024 * MIB },
            ..NodeDescription::default()
        },
        key: Digest::from_bytes([u8::try_from(number).unwrap_or(0); 32]),
    }
}
