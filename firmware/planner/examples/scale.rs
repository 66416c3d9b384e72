//! Benchmarks planning on small to very large clusters. `tests/run bench` builds it with the
//! firmware's profile and compares its output with `tests/benchmarks.toml`.

#![expect(clippy::disallowed_methods, reason = "the benchmark measures time and memory")]

use std::{
    alloc::{GlobalAlloc, Layout},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use bramble_allocator::Allocator;
use bramble_cluster::{
    CertificateAuthority, Cluster, ClusterId, ClusterSpec, ClusterState, Command, Digest,
    EndpointSpec, Entry, JoinSecrets, Labels, Mount, MountKind, NetworkId, NetworkSpec,
    NodeAdmission, NodeDescription, NodeId, NodeSpec, ServiceId, ServiceMode, ServiceSpec,
    SpreadPreference, SubnetSpec, TaskReport, TaskSpec, TaskState, TaskStatus, Timestamp,
    UpdateConfig, Version, VolumeCommand, VolumeCopy, VolumeId, VolumeReport,
    format::SchemaCapabilities,
};
use bramble_planner::{Contact, Planner, SessionView};

#[global_allocator]
static HEAP: CountingAllocator = CountingAllocator(AtomicUsize::new(0));

/// Wraps the firmware's allocator and counts the allocated bytes.
struct CountingAllocator(AtomicUsize);

// SAFETY: every call is forwarded unchanged.
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        self.0.fetch_add(layout.size(), Relaxed);
        // SAFETY: the caller upholds the `GlobalAlloc` contract.
        unsafe { Allocator.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        self.0.fetch_sub(layout.size(), Relaxed);
        // SAFETY: the caller upholds the `GlobalAlloc` contract.
        unsafe { Allocator.dealloc(pointer, layout) }
    }
}

/// A leader whose plans commit immediately.
#[derive(Default)]
struct Leader {
    state: ClusterState,
    sessions: SessionView,
    now: Timestamp,
    planner: Planner,
    /// The total planning time, in milliseconds.
    planning_millis: f64,
}

const LARGE: &str = "plan-large";

/// Turns a plain service spec into a benchmark variant.
type Variant = fn(&mut ServiceSpec);

/// Each exercises a different path through the planner.
const VARIANTS: [Variant; 4] = [
    spread_over_racks,
    |spec| {
        Arc::make_mut(&mut spec.task).placement.max_replicas_per_node = 2;
    },
    |spec| {
        let (name, labels, options) = (spec.name.clone(), Labels::new(), Labels::new());
        let kind = MountKind::Volume { name, labels, no_copy: false, options };
        let mount = Mount { kind, target: "/data".to_owned(), is_read_only: false };
        Arc::make_mut(&mut spec.task).container.mounts.push(mount);
    },
    |spec| spec.mode = ServiceMode::Global,
];

fn main() {
    measure_plain("plan-small", 10, 6, 50);
    measure_plain(LARGE, 1_000, 100, 1_000);
    for kind in VARIANTS {
        let mut leader = Leader::of(1_000);
        leader.create(100, 1_000, kind);
        println!("{LARGE}-place|{:.2}|ms", leader.planning_millis);
        leader.run_all(1_000);
        leader.fail_node(LARGE);
    }
    measure_halving();
}

fn measure_plain(size: &str, nodes: u32, services: u32, replicas: u32) {
    let mut leader = Leader::of(nodes);
    let without_tasks = leader.state.clone();
    leader.create(services, replicas, |_| {});
    if size == LARGE {
        println!("{size}-place|{:.2}|ms", leader.planning_millis);
    }
    leader.run_all(1);
    leader.fail_node(size);
    if size == LARGE {
        leader.planner = Planner::default();
        let (tasks, with_tasks) = (leader.state.tasks().len(), HEAP.0.load(Relaxed));
        leader.state = without_tasks;
        let bytes = (with_tasks - HEAP.0.load(Relaxed)) / tasks;
        println!("{size}-state|{bytes}|bytes");
    }
}

fn measure_halving() {
    let mut leader = Leader::of(1_000);
    leader.create(1, 1_000, spread_over_racks);
    leader.run_all(1_000);
    let service = leader.state.service(ServiceId::from_random(0)).expect("the service exists");
    let mode = ServiceMode::Replicated { replicas: 500 };
    let spec = Box::new(ServiceSpec { mode, ..service.spec.clone() });
    leader.apply(vec![Command::UpdateService { id: service.id, version: service.version, spec }]);
    leader.planning_millis = 0.0;
    assert!(leader.step(), "the plan stops tasks");
    println!("plan-scale-down|{:.2}|ms", leader.planning_millis);
}

fn spread_over_racks(spec: &mut ServiceSpec) {
    let racks = SpreadPreference { attribute: "node.labels.rack".to_owned() };
    Arc::make_mut(&mut spec.task).placement.preferences.push(racks);
}

impl Leader {
    fn of(nodes: u32) -> Self {
        let (mut leader, first) = (Self::default(), node(1));
        (leader.sessions.leader, leader.sessions.voters) = (first.id, [first.id].into());
        let cluster = Cluster {
            id: ClusterId::from_random(1),
            bootstrap_node: first.id,
            spec: ClusterSpec::default(),
            version: Version(0),
            created_at: leader.now,
            updated_at: leader.now,
            join_secrets: JoinSecrets { worker: [0; 16], manager: [0; 16] },
            authority: CertificateAuthority { certificate: Vec::new(), private_key: Vec::new() },
            unlock_key: None,
            former_authorities: Vec::new(),
        };
        // The default ingress subnet has only 65,536 addresses.
        let subnet = SubnetSpec {
            subnet: "10.0.0.0/14".parse().expect("a valid subnet"),
            gateway: None,
            range: None,
            reserved: Default::default(),
        };
        let ingress = NetworkSpec {
            name: "large".to_owned(),
            is_ingress: true,
            subnets: vec![subnet],
            ..NetworkSpec::default()
        };
        leader.apply(vec![
            Command::Bootstrap { cluster: Box::new(cluster), node: first },
            Command::CreateNetwork { id: NetworkId::from_random(1), spec: Box::new(ingress) },
        ]);
        leader.apply((2..=nodes).map(node).map(Command::AdmitNode).collect());
        leader.advance_one_minute();
        leader.advance_one_minute();
        leader
    }

    fn apply(&mut self, commands: Vec<Command>) {
        for outcome in self.state.apply(&Entry { at: self.now, commands }) {
            outcome.expect("the command is accepted");
        }
    }

    /// Plans once. Returns whether the plan was non-empty.
    fn step(&mut self) -> bool {
        let started_at = Instant::now();
        let plan = self.planner.plan(&self.state, &self.sessions, self.now);
        self.planning_millis += started_at.elapsed().as_secs_f64() * 1e3;
        let has_work = !plan.is_empty();
        self.sessions.voters = plan.voters.unwrap_or_else(|| self.sessions.voters.clone());
        self.apply(plan.commands);
        has_work
    }

    fn settle(&mut self) {
        while self.step() {}
    }

    fn advance_one_minute(&mut self) {
        self.now = self.now + Duration::from_secs(60);
        let contact = Contact { last_contact: self.now, is_connected: true, is_leaving: false };
        self.sessions.contacts = self.state.nodes().keys().map(|node| (*node, contact)).collect();
        self.settle();
    }

    /// Creates services, and plans until all their tasks have nodes, or wait because they are too
    /// large.
    fn create(&mut self, services: u32, replicas: u32, kind: Variant) {
        self.apply((0..services).map(|number| service(number, replicas, kind)).collect());
        if self.state.services().values().any(|service| service.spec.task.writes_data()) {
            self.apply(vec![Command::Volume(VolumeCommand::Track)]);
        }
        self.report_volumes();
        self.planning_millis = 0.0;
        self.settle();
        self.report_volumes();
        assert_eq!(u32::try_from(self.state.tasks().len()), Ok(services * replicas));
        for task in self.state.tasks().values() {
            assert_eq!(task.is_alive(), task.spec.resources.reserved_memory_bytes == 0);
        }
    }

    /// All nodes create their new volumes and report them.
    fn report_volumes(&mut self) {
        let (volumes, seen) = (self.state.volumes(), self.state.version());
        let reports = self.state.nodes().keys().filter(|_| volumes.is_tracked()).map(|&node| {
            let copies = volumes.on_node(node).map(|it| VolumeCopy {
                id: VolumeId::derive(node, &it.copy.name, 0),
                ..it.copy.clone()
            });
            let report = VolumeReport { node, seen, copies: copies.collect(), failures: [].into() };
            Command::Volume(VolumeCommand::Report(report))
        });
        self.apply(reports.collect());
    }

    /// Reports all tasks as running, with `batch_size` nodes per entry.
    fn run_all(&mut self, batch_size: usize) {
        let status = TaskStatus { state: TaskState::Running, ..TaskStatus::default() };
        for nodes in Vec::from_iter(self.state.nodes().keys().copied()).chunks(batch_size) {
            let report = |&node| {
                let tasks = self.state.tasks_on(node);
                let reports = tasks.map(|it| TaskReport { id: it.id, status: status.clone() });
                Command::ReportTasks { node, reports: reports.collect() }
            };
            self.apply(nodes.iter().map(report).collect());
            self.settle();
        }
        self.advance_one_minute();
    }

    fn fail_node(&mut self, size: &str) {
        self.sessions.contacts.pop_last();
        self.planning_millis = 0.0;
        assert!(self.step(), "the failure is detected");
        println!("{size}-failover|{:.2}|ms", self.planning_millis);
    }
}

fn node(number: u32) -> Box<NodeAdmission> {
    let mut key = [0; 32];
    key[..4].copy_from_slice(&number.to_le_bytes());
    Box::new(NodeAdmission {
        id: NodeId::from_random(number.into()),
        spec: NodeSpec {
            labels: [("rack".to_owned(), (number % 25).to_string())].into(),
            ..NodeSpec::default()
        },
        description: NodeDescription {
            hostname: format!("pi-{number}"),
            capabilities: SchemaCapabilities::own().clone(),
            ..NodeDescription::default()
        },
        key: Digest::from_bytes(key),
    })
}

fn service(number: u32, replicas: u32, kind: Variant) -> Command {
    let mut task = TaskSpec::default();
    "whoami".clone_into(&mut task.container.image.name);
    let mut spec = ServiceSpec {
        name: format!("web-{number}"),
        labels: Labels::new(),
        mode: ServiceMode::Replicated { replicas },
        task: Arc::new(task),
        update: UpdateConfig::default(),
        rollback: UpdateConfig::default(),
        endpoint: EndpointSpec::default(),
        registry_login: Default::default(),
    };
    kind(&mut spec);
    Command::CreateService { id: ServiceId::from_random(number.into()), spec: Box::new(spec) }
}
