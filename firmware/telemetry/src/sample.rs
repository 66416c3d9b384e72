//! A cluster for unit tests: two nodes, a global service, and a service with two replicas.

use bramble_cluster::{
    CertificateAuthority, Cluster, ClusterId, ClusterSpec, ClusterState, Command, ContainerSpec,
    Digest, Entry, ImageReference, JoinSecrets, NodeAdmission, NodeDescription, NodeId, NodeSpec,
    NodeState, ServiceId, ServiceMode, ServiceSpec, TaskSpec, Timestamp, Version,
};

pub(crate) const CLUSTER: ClusterId = ClusterId::from_random(42);

pub(crate) fn node(number: u8) -> NodeId {
    NodeId::from_random(number.into())
}

/// `web`, with two replicas.
pub(crate) fn service() -> ServiceId {
    ServiceId::from_random(7)
}

/// `probe`, a global service.
fn global() -> ServiceId {
    ServiceId::from_random(8)
}

pub(crate) fn sample_state() -> ClusterState {
    let cluster = Cluster {
        id: CLUSTER,
        bootstrap_node: node(1),
        version: Version(0),
        created_at: Timestamp::default(),
        updated_at: Timestamp::default(),
        spec: ClusterSpec::default(),
        authority: CertificateAuthority { certificate: vec![1], private_key: vec![2] },
        join_secrets: JoinSecrets { worker: [5; 16], manager: [6; 16] },
        former_authorities: Vec::new(),
        unlock_key: None,
    };
    [
        Command::Bootstrap { cluster: Box::new(cluster), node: Box::new(admission(1)) },
        Command::AdmitNode(Box::new(admission(2))),
        create(service(), "web", ServiceMode::Replicated { replicas: 2 }),
        create(global(), "probe", ServiceMode::Global),
    ]
    .into_iter()
    .fold(ClusterState::default(), applied)
}

/// The state after a command, which must not be rejected.
pub(crate) fn applied(mut state: ClusterState, command: Command) -> ClusterState {
    let entry = Entry { at: Timestamp::from_millis(1_000), commands: vec![command] };
    for outcome in state.apply(&entry) {
        outcome.expect("the command is accepted");
    }
    state
}

pub(crate) fn lost_node(number: u8) -> Command {
    Command::SetNodeState {
        id: node(number),
        version: Version(0),
        state: NodeState::Down,
        message: "missed heartbeats".to_owned(),
    }
}

pub(crate) fn admission(number: u8) -> NodeAdmission {
    let hostname = format!("pi-{number}");
    NodeAdmission {
        id: node(number),
        spec: NodeSpec::default(),
        description: NodeDescription { hostname, ..NodeDescription::default() },
        key: Digest::from_bytes([number; 32]),
    }
}

fn create(id: ServiceId, name: &str, mode: ServiceMode) -> Command {
    let image = ImageReference { name: "nginx:1.27".to_owned(), digest: None };
    let container = ContainerSpec { image, ..ContainerSpec::default() };
    let spec = ServiceSpec {
        name: name.to_owned(),
        labels: Default::default(),
        mode,
        task: TaskSpec { container, ..TaskSpec::default() }.into(),
        update: Default::default(),
        rollback: Default::default(),
        endpoint: Default::default(),
        registry_login: Default::default(),
    };
    Command::CreateService { id, spec: Box::new(spec) }
}
