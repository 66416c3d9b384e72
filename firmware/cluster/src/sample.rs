//! Unit test fixtures: a small cluster and a sample of each object.

use std::{collections::BTreeSet, net::IpAddr, sync::Arc, time::Duration};

use crate::{
    Address, Applied, AttachedContainer, Availability, CertificateAuthority, ClientCredential,
    Cluster, ClusterId, ClusterSpec, ClusterState, Command, Constraint, ConstraintOperator,
    ContainerId, ContainerSpec, Content, CredentialId, DesiredState, Digest, Endpoint,
    EndpointMode, EndpointSpec, Entry, FailureAction, Healthcheck, Image, ImageReference,
    JoinSecrets, Labels, LogDriver, Mount, MountKind, NetworkAttachment, NetworkDriver, NetworkId,
    NetworkSpec, NewTask, NodeAdmission, NodeDescription, NodeId, NodeSpec, NodeState, OnPartition,
    Outcome, OverlayAttachment, PasswordHash, Placement, Platform, PortConfig, PortProtocol,
    Propagation, PublishMode, ResourceLimits, Resources, RestartCondition, RestartPolicy, Restarts,
    Role, SecretOrConfigId, SecretOrConfigKind, SecretOrConfigSpec, ServiceId, ServiceMode,
    ServiceSpec, Slot, SpreadPreference, Subnet, SubnetSpec, TaskCause, TaskId, TaskPrivileges,
    TaskReport, TaskSpec, TaskState, TaskStatus, Timestamp, Ulimit, UnlockKey, UpdateConfig,
    UpdateOrder, UpdateState, UpdateStatus, Version,
};

pub(crate) const MIB: u64 = 1 << 20;

pub(crate) fn node_id(number: u128) -> NodeId {
    NodeId::from_random(number)
}

pub(crate) fn service_id(number: u128) -> ServiceId {
    ServiceId::from_random(number)
}

pub(crate) fn task_id(number: u128) -> TaskId {
    TaskId::from_random(number)
}

pub(crate) fn network_id(number: u128) -> NetworkId {
    NetworkId::from_random(number)
}

pub(crate) fn secret_or_config_id(number: u128) -> SecretOrConfigId {
    SecretOrConfigId::from_random(number)
}

/// A secret or config with every field set.
fn full_config() -> SecretOrConfigSpec {
    SecretOrConfigSpec {
        kind: SecretOrConfigKind::Config,
        name: "site.conf".to_owned(),
        labels: labels(&[("a", "b")]),
        content: b"listen 80".to_vec().into(),
        has_templates: true,
    }
}

pub(crate) fn subnet(text: &str) -> Subnet {
    text.parse().unwrap()
}

/// A network spec with every field set.
fn full_network() -> NetworkSpec {
    NetworkSpec {
        name: "back".to_owned(),
        labels: labels(&[("a", "b")]),
        is_internal: true,
        is_attachable: true,
        is_ingress: true,
        has_ipv6: true,
        options: labels(&[("encrypted", "")]),
        subnets: vec![SubnetSpec {
            subnet: subnet("10.9.0.0/16"),
            range: Some(subnet("10.9.1.0/24")),
            gateway: Some(IpAddr::from([10, 9, 0, 7])),
            reserved: Default::default(),
        }],
        driver: NetworkDriver::Mesh,
    }
}

/// A standalone container with every field set.
fn attached_container() -> AttachedContainer {
    let ip = IpAddr::from([10, 9, 1, 6]);
    let attachment = OverlayAttachment {
        network: network_id(4),
        names: strings(&["shop", "db"]),
        ips: vec![ip],
    };
    AttachedContainer {
        id: ContainerId::from_random(70),
        version: Version(300),
        node: node_id(3),
        container: "c0ffee".to_owned(),
        attachments: vec![attachment],
        addresses: vec![Address { network: network_id(4), ip }],
        error: "why".to_owned(),
    }
}

fn full_endpoint() -> Endpoint {
    let address = Address { network: network_id(4), ip: IpAddr::from([10, 9, 1, 5]) };
    Endpoint { addresses: vec![address], ports: full_spec().endpoint.ports }
}

pub(crate) fn credential_id(number: u128) -> CredentialId {
    CredentialId::from_random(number)
}

/// Client credentials with every field set.
pub(crate) fn credential(name: &str, expires_at: u64) -> ClientCredential {
    ClientCredential {
        id: credential_id(5),
        version: Version(0),
        name: name.to_owned(),
        created_at: at(0),
        expires_at: at(expires_at),
        is_read_only: true,
        key: Digest::from_bytes([7; 32]),
        token: None,
        metrics_only: None,
    }
}

pub(crate) fn at(millis: u64) -> Timestamp {
    Timestamp::from_millis(millis)
}

fn labels(pairs: &[(&str, &str)]) -> Labels {
    pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

fn strings(values: &[&str]) -> Vec<String> {
    values.iter().map(|value| (*value).to_owned()).collect()
}

pub(crate) fn admission(number: u128) -> NodeAdmission {
    NodeAdmission {
        id: node_id(number),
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

pub(crate) fn cluster() -> Cluster {
    Cluster {
        id: ClusterId::from_random(42),
        bootstrap_node: node_id(1),
        version: Version(0),
        created_at: at(0),
        updated_at: at(0),
        spec: ClusterSpec::default(),
        authority: CertificateAuthority { certificate: vec![1, 2], private_key: vec![3, 4] },
        join_secrets: JoinSecrets { worker: [5; 16], manager: [6; 16] },
        former_authorities: Vec::new(),
        unlock_key: None,
    }
}

pub(crate) fn spec(name: &str) -> ServiceSpec {
    let mut task = TaskSpec::default();
    "whoami".clone_into(&mut task.container.image.name);
    ServiceSpec {
        name: name.to_owned(),
        labels: Labels::new(),
        mode: ServiceMode::Replicated { replicas: 3 },
        task: Arc::new(task),
        update: UpdateConfig::default(),
        rollback: UpdateConfig::default(),
        endpoint: EndpointSpec::default(),
        registry_login: Content::default(),
    }
}

pub(crate) fn new_task(number: u128, service: u128, slot: u32, node: Option<u128>) -> Command {
    Command::CreateTask(Box::new(NewTask {
        id: task_id(number),
        service: service_id(service),
        service_version: Version(0),
        slot: Slot::Replica(slot),
        node: node.map(node_id),
        cause: TaskCause::Created,
        restarts: Restarts::default(),
        planned_at: Version(0),
        addresses: Vec::new(),
        spec_of: None,
    }))
}

/// Applies commands as one entry.
pub(crate) fn apply(state: &mut ClusterState, millis: u64, commands: Vec<Command>) -> Vec<Outcome> {
    state.apply(&Entry { at: at(millis), commands })
}

/// Applies one command.
pub(crate) fn apply_one(state: &mut ClusterState, millis: u64, command: Command) -> Outcome {
    apply(state, millis, vec![command]).remove(0)
}

/// A two-node cluster with service 7, `web`.
pub(crate) fn bootstrapped() -> ClusterState {
    let mut state = ClusterState::default();
    let outcomes = apply(
        &mut state,
        1_000,
        vec![
            Command::Bootstrap { cluster: Box::new(cluster()), node: Box::new(admission(1)) },
            Command::AdmitNode(Box::new(admission(2))),
            Command::CreateService { id: service_id(7), spec: Box::new(spec("web")) },
        ],
    );
    assert_eq!(
        outcomes,
        [Ok(Applied::Done), Ok(Applied::Done), Ok(Applied::ServiceCreated(service_id(7)))]
    );
    state
}

fn admin_password() -> PasswordHash {
    PasswordHash { rounds: 600_000, salt: [7; 16], hash: [8; 32], crypt: None }
}

/// A service spec with every field set.
pub(crate) fn full_spec() -> ServiceSpec {
    ServiceSpec {
        name: "everything".to_owned(),
        labels: labels(&[("team", "home")]),
        mode: ServiceMode::Replicated { replicas: 2 },
        task: Arc::new(full_task()),
        update: UpdateConfig {
            parallelism: 2,
            delay: Duration::from_millis(1_500),
            failure_action: FailureAction::Rollback,
            monitor: Duration::from_secs(7),
            max_failure_millionths: 250_000,
            order: UpdateOrder::StartFirst,
        },
        rollback: UpdateConfig::default(),
        endpoint: EndpointSpec {
            mode: EndpointMode::Dnsrr,
            ports: vec![PortConfig {
                name: "http".to_owned(),
                protocol: PortProtocol::Udp,
                target: 80,
                published: 8_080,
                mode: PublishMode::Host,
                host_ips: Vec::new(),
            }],
        },
        registry_login: Content::default(),
    }
}

fn full_task() -> TaskSpec {
    TaskSpec {
        container: full_container(),
        resources: ResourceLimits {
            limit_nano_cpus: 2_000_000_000,
            limit_memory_bytes: 128 * MIB,
            limit_pids: 100,
            reserved_nano_cpus: 500_000_000,
            reserved_memory_bytes: 64 * MIB,
        },
        restart: RestartPolicy {
            condition: RestartCondition::OnFailure,
            delay: Some(Duration::from_secs(1)),
            max_attempts: 3,
            window: Some(Duration::from_secs(60)),
        },
        placement: Placement {
            constraints: vec![Constraint {
                attribute: "node.labels.room".to_owned(),
                operator: ConstraintOperator::NotEqual,
                value: "attic".to_owned(),
            }],
            preferences: vec![SpreadPreference { attribute: "engine.labels.rack".to_owned() }],
            max_replicas_per_node: 1,
            platforms: vec![Platform { os: "linux".to_owned(), architecture: "arm64".to_owned() }],
        },
        networks: vec![NetworkAttachment {
            target: "host".to_owned(),
            aliases: strings(&["alias"]),
        }],
        log_driver: Some(LogDriver { name: "ring".to_owned(), options: labels(&[("size", "1m")]) }),
        on_partition: OnPartition::Stop,
        force_update: 4,
        ..TaskSpec::default()
    }
}

fn full_container() -> ContainerSpec {
    let mount = |kind, target: &str| Mount { kind, target: target.to_owned(), is_read_only: true };
    ContainerSpec {
        image: ImageReference {
            name: "whoami:1".to_owned(),
            digest: Some(Digest::from_bytes([9; 32])),
        },
        labels: labels(&[("a", "b")]),
        entrypoint: strings(&["/bin/sh"]),
        arguments: strings(&["-c", "true"]),
        hostname: "{{.Task.Slot}}".to_owned(),
        environment: strings(&["A=1", "B="]),
        directory: "/srv".to_owned(),
        user: "1000:1000".to_owned(),
        groups: strings(&["audio"]),
        has_terminal: true,
        has_open_stdin: true,
        is_read_only: true,
        mounts: vec![
            mount(
                MountKind::Bind {
                    source: "/dev/shm".to_owned(),
                    propagation: Propagation::Private,
                },
                "/bind",
            ),
            mount(
                MountKind::Volume {
                    name: "data".to_owned(),
                    labels: labels(&[("v", "w")]),
                    no_copy: true,
                    options: Labels::new(),
                },
                "/volume",
            ),
            mount(MountKind::Tmpfs { size_bytes: MIB, mode: 0o1777, options: Vec::new() }, "/tmp"),
        ],
        stop_signal: "SIGINT".to_owned(),
        stop_grace_period: Some(Duration::from_secs(5)),
        healthcheck: Some(Healthcheck {
            test: strings(&["CMD", "true"]),
            interval: Some(Duration::from_secs(1)),
            timeout: Some(Duration::from_secs(2)),
            retries: 3,
            start_period: Some(Duration::from_secs(4)),
            start_interval: Some(Duration::from_secs(5)),
        }),
        hosts: strings(&["10.0.0.1 one"]),
        dns_servers: strings(&["10.0.0.2"]),
        dns_search: strings(&["example.org"]),
        dns_options: strings(&["ndots:1"]),
        has_init: Some(true),
        sysctls: labels(&[("net.core.somaxconn", "128")]),
        capabilities_added: strings(&["CAP_NET_ADMIN"]),
        capabilities_dropped: strings(&["ALL"]),
        ulimits: vec![Ulimit { name: "nofile".to_owned(), soft: 100, hard: -1 }],
        oom_score_adjustment: -500,
        shared_memory_bytes: 0,
        storage_bytes: 0,
        secrets_and_configs: Vec::new(),
        privileges: TaskPrivileges::default(),
    }
}

/// An image with the given name and tag time.
pub(crate) fn image(byte: u8, name: &str, named_at: u64) -> Image {
    Image {
        digest: Digest::from_bytes([byte; 32]),
        names: BTreeSet::from([format!("docker.io/library/{name}:latest")]),
        size: 1_000,
        holders: BTreeSet::new(),
        named_at: at(named_at),
    }
}

/// A fully populated state whose encoding is frozen.
pub(crate) fn full_state() -> ClusterState {
    let mut state = bootstrapped();
    let mut pinned = admission(3);
    pinned.spec = NodeSpec {
        labels: labels(&[("room", "kitchen")]),
        availability: Availability::Pause,
        role: Some(Role::Manager),
        name: String::new(),
    };
    pinned.description.engine_version = "0.1.0".to_owned();
    pinned.description.engine_labels = labels(&[("disk", "ssd")]);
    pinned.description.addresses = vec!["192.0.2.3:7420".parse().unwrap()];
    let outcomes = apply(
        &mut state,
        2_000,
        vec![
            Command::AdmitNode(Box::new(pinned)),
            Command::CreateService { id: service_id(8), spec: Box::new(full_spec()) },
            new_task(1, 8, 1, Some(3)),
            new_task(2, 7, 1, None),
            new_task(3, 7, 2, Some(2)),
            Command::ReportImages { node: node_id(2), images: vec![image(9, "whoami", 1_500)] },
            Command::SetDesiredState { id: task_id(3), desired: DesiredState::Shutdown },
        ],
    );
    assert!(outcomes.iter().all(Result::is_ok), "{outcomes:?}");
    let mut changed = full_spec();
    Arc::make_mut(&mut changed.task).force_update = 5;
    let outcomes = apply(
        &mut state,
        3_000,
        vec![
            Command::UpdateService {
                id: service_id(8),
                version: Version(2),
                spec: Box::new(changed),
            },
            Command::ReportImages { node: node_id(3), images: vec![image(8, "web", 2_500)] },
            Command::RemoveNode { id: node_id(2), is_forced: true },
            Command::AddCredential(Box::new(credential("laptop", 9_000))),
            Command::SetAdminPassword { password: admin_password(), is_unauthenticated: false },
        ],
    );
    assert!(outcomes.iter().all(Result::is_ok), "{outcomes:?}");
    state
}

fn cluster_spec(task_history_limit: u32) -> ClusterSpec {
    ClusterSpec { task_history_limit, ..ClusterSpec::default() }
}

/// One of each command, in variant order and with every field set.
#[expect(clippy::too_many_lines, reason = "one of each")]
pub(crate) fn every_command() -> Vec<Command> {
    let (config, attached) = (secret_or_config_id(6), attached_container());
    let (node, to, service, task) = (node_id(3), node_id(2), service_id(8), task_id(1));
    let version = Version(300);
    let text = || "why".to_owned();
    let status = TaskStatus {
        state: TaskState::Failed,
        since: at(5),
        message: text().into(),
        error: text().into(),
        exit_code: Some(-1),
        is_out_of_memory: true,
        pid: Some(77),
        reason: None,
    };
    let update = UpdateStatus {
        state: UpdateState::Paused,
        started_at: at(6),
        completed_at: Some(at(7)),
        message: text(),
        reason: None,
    };
    let secrets = JoinSecrets { worker: [1; 16], manager: [2; 16] };
    vec![
        Command::Bootstrap { cluster: Box::new(cluster()), node: Box::new(admission(1)) },
        Command::AdmitNode(Box::new(admission(3))),
        Command::UpdateNode { id: node, version, spec: NodeSpec::default() },
        Command::RemoveNode { id: node, is_forced: true },
        Command::DescribeNode { id: node, description: admission(3).description },
        Command::SetNodeState { id: node, version, state: NodeState::Down, message: text() },
        Command::SetNodeRole { id: node, role: Role::Manager },
        Command::CreateService { id: service, spec: Box::new(full_spec()) },
        Command::UpdateService { id: service, version, spec: Box::new(spec("web")) },
        Command::RollbackService { id: service, version, message: text(), reason: None },
        Command::RemoveService { id: service },
        Command::SetUpdateStatus { id: service, version, status: update },
        new_task(1, 8, 1, Some(3)),
        Command::AssignTask { id: task, version, node, addresses: Vec::new() },
        Command::ExplainTask { id: task, version, error: text(), reason: None },
        Command::SetDesiredState { id: task, desired: DesiredState::Remove },
        Command::RemoveTask { id: task },
        Command::ReportTasks { node, reports: vec![TaskReport { id: task, status }] },
        Command::OrphanTask { id: task, message: text() },
        Command::ReportImages { node, images: vec![image(9, "whoami", 1_500)] },
        Command::UpdateCluster { version, spec: cluster_spec(9) },
        Command::RotateJoinSecrets { secrets },
        Command::ActivateAfterUpdate { id: node },
        Command::AddCredential(Box::new(credential("laptop", 9_000))),
        Command::RemoveCredential { id: credential_id(5) },
        Command::SetAdminPassword { password: admin_password(), is_unauthenticated: true },
        Command::CreateNetwork { id: network_id(4), spec: Box::new(full_network()) },
        Command::RemoveNetwork { id: network_id(4) },
        Command::SetSubnets { id: network_id(4), version, subnets: vec![subnet("10.1.0.0/24")] },
        Command::SetEndpoint { id: service, endpoint: full_endpoint() },
        Command::NumberNode { id: node, number: 3 },
        Command::CreateSecretOrConfig { id: config, spec: Box::new(full_config()) },
        Command::UpdateSecretOrConfig { id: config, version, spec: Box::new(full_config()) },
        Command::RemoveSecretOrConfig { id: config },
        Command::MarkNodeLeft { id: node },
        Command::MoveVolumes { names: vec![text()], from: node, to, planned_at: version },
        Command::PutAttachedContainer(Box::new(attached_container())),
        Command::SettleAttachedContainer {
            id: attached.id,
            version,
            addresses: attached.addresses,
            error: text(),
        },
        Command::RemoveAttachedContainer { id: attached.id },
        Command::ReplaceAuthority {
            version,
            authority: Box::new(cluster().authority),
            digest: Digest::from_bytes([8; 32]),
            successor: vec![7],
        },
        Command::DistrustAuthorities { digest: Digest::from_bytes([8; 32]) },
        Command::SetUnlockKey { key: Some(UnlockKey([9; 32])) },
    ]
}
