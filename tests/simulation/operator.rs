//! Random operator requests: creating, updating and removing services, and draining and
//! reactivating nodes.

use std::{sync::Arc, time::Duration};

use bramble_cluster::{
    AttachedContainer, Availability, Cluster, ClusterId, ClusterSpec, ClusterState, Command,
    Constraint, ConstraintOperator, ContainerId, ContainerSpec, Content, EndpointSpec,
    FailureAction, ImageReference, JoinSecrets, Labels, Mount, MountKind, Network,
    NetworkAttachment, NetworkId, NetworkSpec, NodeState, OnPartition, OverlayAttachment,
    Placement, ResourceLimits, RestartCondition, RestartPolicy, Service, ServiceId, ServiceMode,
    ServiceSpec, SpreadPreference, TaskSpec, Timestamp, UpdateConfig, UpdateOrder, VOLUME_LABEL,
    Version,
};

use super::{
    behaviour::Behaviour,
    consensus::Origin,
    random::Random,
    world::{Event, World},
};

/// The maximum number of services.
const SERVICES: usize = 5;
/// The maximum number of standalone containers, which would otherwise exhaust a network.
const ATTACHED_CONTAINERS: usize = 20;
/// The maximum number of networks. Every third service joins all, so planning would keep slowing
/// down.
const NETWORKS: usize = 5;

impl World {
    pub(super) fn operate(&mut self) {
        if self.is_healing {
            return;
        }
        let delay = self.random.wait(self.conditions.operation);
        self.schedule_in(delay, Event::Operate);
        if self.options.tracks_volumes {
            return self.operate_volumes();
        }
        let Some((term, ..)) = self.leader() else { return };
        if let Some(command) = self.operator_command() {
            let attached = self
                .leader()
                .and_then(|(_, _, state)| attachment_command(state, self.operator_commands));
            self.propose(term, [command].into_iter().chain(attached).collect(), Origin::Operator);
        }
    }

    fn operator_command(&mut self) -> Option<Command> {
        self.operator_commands += 1;
        let number = self.operator_commands;
        // A separate generator avoids a conflict with the borrow of the leader's state.
        let mut random = Random::new(self.random.next_u64());
        let (_, _, state) = self.leader()?;
        if let Some(command) = network_command(state, number) {
            return Some(command);
        }
        let services: Vec<&Service> = state.services().values().map(AsRef::as_ref).collect();
        if services.is_empty() || (services.len() < SERVICES && random.percent(20)) {
            let id = ServiceId::from_random(random.id());
            let (mut spec, behaviour) = service(&mut random, number);
            attach(&mut spec, state, number);
            if self.conditions.has_volumes && number.is_multiple_of(2) {
                add_volume(&mut spec);
            }
            self.behaviours.insert(id, behaviour);
            return Some(Command::CreateService { id, spec: Box::new(spec) });
        }
        let service = *random.pick(&services.iter().collect::<Vec<_>>());
        let version = if random.percent(70) { service.version } else { Version(0) };
        let id = service.id;
        let update = |spec| Some(Command::UpdateService { id, version, spec: Box::new(spec) });
        match random.between(0, 99) {
            0..25 => update(scaled(service, &mut random)),
            25..55 => update(changed(service, &mut random, number)),
            55..63 => {
                Some(Command::RollbackService { id, version, message: String::new(), reason: None })
            }
            63..70 => Some(Command::RemoveService { id }),
            70..95 => node_command(state, &mut random),
            _ => {
                let limit = u32::try_from(random.between(0, 3)).unwrap_or(0);
                // Leases must hold while the timeout grows and shrinks.
                let periods = [None, None, Some(1), Some(2_000)];
                let heartbeat_period = random.pick(&periods).map(Duration::from_millis);
                let spec = ClusterSpec {
                    task_history_limit: limit,
                    heartbeat_period,
                    ..ClusterSpec::default()
                };
                Some(Command::UpdateCluster { version: Version(0), spec })
            }
        }
    }

    /// Bootstraps the cluster on the first node.
    pub(super) fn bootstrap_command(&mut self) -> Command {
        let cluster = Cluster {
            id: ClusterId::from_random(self.random.id()),
            bootstrap_node: self.nodes[0].id,
            version: Version(0),
            created_at: Timestamp::default(),
            updated_at: Timestamp::default(),
            spec: ClusterSpec { task_history_limit: 2, ..ClusterSpec::default() },
            authority: bramble_cluster::CertificateAuthority {
                certificate: vec![1],
                private_key: vec![2],
            },
            join_secrets: JoinSecrets { worker: [1; 16], manager: [2; 16] },
            former_authorities: Vec::new(),
            unlock_key: None,
        };
        let node = super::sessions::admission(&self.nodes[0], 0, self.options.tracks_volumes);
        Command::Bootstrap { cluster: Box::new(cluster), node: Box::new(node) }
    }

    /// Removes the members that no longer exist, as an operator would.
    pub(super) fn remove_dead_nodes(&mut self) {
        let Some((term, _, state)) = self.leader() else { return };
        let is_gone = |id| self.nodes.iter().all(|node| node.id != id);
        let removed: Vec<Command> = state
            .nodes()
            .keys()
            .filter(|id| is_gone(**id))
            .map(|id| Command::RemoveNode { id: *id, is_forced: true })
            .collect();
        if !removed.is_empty() {
            self.propose(term, removed, Origin::Operator);
        }
    }
}

/// Creates or removes a network. Removal is rejected while the network is in use.
fn network_command(state: &ClusterState, number: u64) -> Option<Command> {
    let last = state.networks().values().find(|network| !network.spec.is_ingress);
    match (number % 13, last) {
        (3, _) if state.networks().len() < NETWORKS => {
            let id = NetworkId::from_random(u128::from(number) << 64);
            let name = format!("network-{number}");
            let spec = NetworkSpec { name, is_attachable: true, ..NetworkSpec::default() };
            Some(Command::CreateNetwork { id, spec: Box::new(spec) })
        }
        (9, Some(network)) => Some(Command::RemoveNetwork { id: network.id }),
        _ => None,
    }
}

/// Attaches or removes a standalone container.
fn attachment_command(state: &ClusterState, number: u64) -> Option<Command> {
    let network = state.networks().values().find(|network| !network.spec.is_ingress)?;
    if number.is_multiple_of(3) || state.attached_containers().len() >= ATTACHED_CONTAINERS {
        return state
            .attached_containers()
            .keys()
            .next()
            .map(|id| Command::RemoveAttachedContainer { id: *id });
    }
    let node_index = usize::try_from(number).ok()? % state.nodes().len().max(1);
    let node = *state.nodes().keys().nth(node_index)?;
    let names = vec![format!("container-{number}")];
    let attachments = vec![OverlayAttachment { network: network.id, names, ips: Vec::new() }];
    let id = ContainerId::from_random(number.into());
    Some(Command::PutAttachedContainer(Box::new(AttachedContainer {
        id,
        node,
        attachments,
        ..AttachedContainer::default()
    })))
}

/// Puts every third service on all networks.
fn attach(spec: &mut ServiceSpec, state: &ClusterState, number: u64) {
    if number.is_multiple_of(3) {
        let networks = state.networks().values().filter(|network| !network.spec.is_ingress);
        let attachment = |network: &Arc<Network>| NetworkAttachment {
            target: network.id.to_string(),
            aliases: Vec::new(),
        };
        Arc::make_mut(&mut spec.task).networks = networks.map(attachment).collect();
    }
}

pub(super) fn node_command(state: &ClusterState, random: &mut Random) -> Option<Command> {
    let nodes: Vec<_> = state.nodes().values().collect();
    let node = *random.pick(&nodes.iter().collect::<Vec<_>>());
    let version = if random.percent(70) { node.version } else { Version(0) };
    let mut spec = node.spec.clone();
    match random.between(0, 9) {
        0..3 => spec.availability = Availability::Drain,
        3..4 => spec.availability = Availability::Pause,
        4..7 => spec.availability = Availability::Active,
        7..9 => {
            let room = random.pick(&["kitchen", "attic"]);
            spec.labels.insert("room".to_owned(), room.to_owned());
        }
        _ => {
            let is_down = node.status.state == NodeState::Down;
            // A removed node returns with a blank SD card and a new ID.
            return is_down.then_some(Command::RemoveNode { id: node.id, is_forced: false });
        }
    }
    Some(Command::UpdateNode { id: node.id, version, spec })
}

fn scaled(service: &Service, random: &mut Random) -> ServiceSpec {
    let mut spec = service.spec.clone();
    if let ServiceMode::Replicated { replicas } = &mut spec.mode {
        *replicas = u32::try_from(random.between(0, 8)).unwrap_or(0);
    }
    spec
}

fn changed(service: &Service, random: &mut Random, number: u64) -> ServiceSpec {
    let mut spec = service.spec.clone();
    let mut task = TaskSpec::clone(&spec.task);
    task.container.environment = vec![format!("REVISION={number}")];
    if task.local_volume().is_some() && number.is_multiple_of(4) {
        let value = if spec.may_leave_volumes() { "keep" } else { "leave" };
        spec.labels.insert(VOLUME_LABEL.to_owned(), value.to_owned());
    }
    if random.percent(20) {
        task.placement = placement(random);
    }
    if random.percent(20) {
        task.resources = resources(random);
    }
    if random.percent(20) {
        let order = spec.update.order;
        spec.update = UpdateConfig { order, ..update(random, OnPartition::Keep) };
    }
    spec.task = Arc::new(task);
    spec
}

fn service(random: &mut Random, number: u64) -> (ServiceSpec, Behaviour) {
    let on_partition = random.pick(&[OnPartition::Keep, OnPartition::Keep, OnPartition::Stop]);
    let mode = match random.percent(20) {
        true => ServiceMode::Global,
        false => {
            let replicas = u32::try_from(random.between(1, 6)).unwrap_or(1);
            ServiceMode::Replicated { replicas }
        }
    };
    let mut behaviour = Behaviour::random(random);
    let restart = restart(random);
    if restart.condition != RestartCondition::Any && random.percent(30) {
        behaviour.finishes_after = Some(20_000);
    }
    let grace = random.pick(&[None, Some(Duration::from_millis(300))]);
    let task = TaskSpec {
        container: ContainerSpec {
            image: ImageReference { name: "docker.io/library/whoami:latest".into(), digest: None },
            environment: vec![format!("REVISION={number}")],
            stop_grace_period: grace,
            ..ContainerSpec::default()
        },
        resources: resources(random),
        restart,
        placement: placement(random),
        on_partition,
        ..TaskSpec::default()
    };
    let spec = ServiceSpec {
        name: format!("service-{number}"),
        labels: Labels::new(),
        mode,
        task: Arc::new(task),
        update: update(random, on_partition),
        rollback: update(random, on_partition),
        endpoint: EndpointSpec::default(),
        registry_login: Content::default(),
    };
    (spec, behaviour)
}

/// Adds a local volume, and makes updates stop-first so that no two tasks use it at once.
fn add_volume(spec: &mut ServiceSpec) {
    let kind = MountKind::Volume {
        name: "data".to_owned(),
        labels: Labels::new(),
        no_copy: false,
        options: Labels::new(),
    };
    let mount = Mount { kind, target: "/data".to_owned(), is_read_only: false };
    Arc::make_mut(&mut spec.task).container.mounts.push(mount);
    spec.update.order = UpdateOrder::StopFirst;
    spec.rollback.order = UpdateOrder::StopFirst;
}

fn restart(random: &mut Random) -> RestartPolicy {
    RestartPolicy {
        condition: random.pick(&[
            RestartCondition::Any,
            RestartCondition::Any,
            RestartCondition::Any,
            RestartCondition::OnFailure,
            RestartCondition::None,
        ]),
        delay: random.pick(&[None, None, Some(Duration::ZERO), Some(Duration::from_secs(2))]),
        max_attempts: random.pick(&[0, 0, 0, 3]),
        window: random.pick(&[None, Some(Duration::from_secs(20))]),
    }
}

fn resources(random: &mut Random) -> ResourceLimits {
    ResourceLimits {
        reserved_memory_bytes: random.pick(&[0, 0, 300 << 20, 1_500 << 20]),
        reserved_nano_cpus: random.pick(&[0, 0, 500_000_000, 1_500_000_000]),
        ..ResourceLimits::default()
    }
}

fn placement(random: &mut Random) -> Placement {
    let mut placement = Placement::default();
    if random.percent(15) {
        placement.constraints.push(Constraint {
            attribute: "node.labels.room".to_owned(),
            operator: random.pick(&[ConstraintOperator::Equal, ConstraintOperator::NotEqual]),
            value: "kitchen".to_owned(),
        });
    }
    if random.percent(15) {
        placement.max_replicas_per_node = u32::try_from(random.between(1, 3)).unwrap_or(1);
    }
    if random.percent(15) {
        let attribute = "node.labels.room".to_owned();
        placement.preferences.push(SpreadPreference { attribute });
    }
    placement
}

fn update(random: &mut Random, on_partition: OnPartition) -> UpdateConfig {
    UpdateConfig {
        parallelism: u32::try_from(random.between(0, 3)).unwrap_or(1),
        delay: random.pick(&[Duration::ZERO, Duration::ZERO, Duration::from_secs(2)]),
        failure_action: random.pick(&[
            FailureAction::Pause,
            FailureAction::Continue,
            FailureAction::Rollback,
        ]),
        monitor: random.pick(&[Duration::ZERO, Duration::from_secs(5)]),
        max_failure_millionths: random.pick(&[0, 0, 300_000]),
        // A task that must not run twice cannot be updated start-first.
        order: match (on_partition, random.percent(40)) {
            (OnPartition::Keep, true) => UpdateOrder::StartFirst,
            _ => UpdateOrder::StopFirst,
        },
    }
}
