//! Builds the network map that the leader sends to all nodes.

use std::collections::{BTreeMap, BTreeSet};

use bramble_cluster::{
    AttachedContainer, Changes, ClientCredential, Cluster, ClusterState, ContainerNetwork,
    DesiredState, Digest, Feature, Generation, MappedAttachedContainer, MappedAuthority,
    MappedEndpoint, MappedNetwork, MappedNode, MappedTask, NetworkId, NetworkMap, Node, NodeState,
    Service, ServiceId, ServiceSpec, Task, TaskState, template::Context,
};

use crate::{
    allocator::addresses::{node_address_count, overlay_attachments},
    ingress,
    prefetch::can_fail_over,
    references::References,
};

/// The service label that enables session affinity.
const AFFINITY_LABEL: &str = "bramble.affinity";

/// Builds the network map from the state and the leader's term.
pub fn network_map(state: &ClusterState, term: u64) -> NetworkMap {
    let services = state.services().values();
    let tasks =
        state.tasks().values().filter_map(|task| Some((task.id, mapped_task(state, task)?)));
    let credentials = state
        .credentials()
        .iter()
        .map(|(id, credential)| (*id, ClientCredential::clone(credential)));
    let networks = state.networks().values().map(|network| {
        let mapped = MappedNetwork {
            name: network.spec.name.clone(),
            subnets: network.subnets.clone(),
            is_ingress: network.spec.is_ingress,
            is_encrypted: network.spec.is_encrypted(),
            driver: network.spec.driver,
        };
        (network.id, mapped)
    });
    // A node that left may have rejoined with a new ID at the same address.
    let nodes = state.task_nodes().filter(|node| !node.has_left);
    NetworkMap {
        generation: Generation { term, version: state.version() },
        nodes: nodes.map(|node| (node.id, mapped_node(state, node))).collect(),
        services: state.services().values().map(|it| (it.id, it.spec.name.clone())).collect(),
        tasks: tasks.collect(),
        credentials: credentials.collect(),
        networks: networks.collect(),
        endpoints: services
            .filter_map(|service| Some((service.id, endpoint(state, service)?)))
            .collect(),
        floating_ip: state.usable_floating_ip(),
        attached_containers: state
            .attached_containers()
            .iter()
            .map(|(id, it)| (*id, mapped_attached_container(state, it)))
            .collect(),
        authority: state.cluster().and_then(authority),
        images: needed_images(state),
        key: state.cluster().and_then(|cluster| cluster.spec.key),
        members: state.nodes().values().map(|node| (node.id, node.key)).collect(),
        volumes: state.volumes().all().iter().map(|(id, it)| (*id, it.clone())).collect(),
        survey: state.supports(Feature::Volumes).then(|| state.volumes().survey().clone()),
        ingress: ingress::mapped(state).map(Into::into),
        disks: state.disks().clone(),
        settings: state.settings().clone(),
        backup_keys: state.backup_keys().clone(),
    }
}

/// Whether the maps of two states may differ. Takes time proportional to the diff.
pub fn may_alter_map(before: &ClusterState, after: &ClusterState) -> bool {
    let changes = Changes::between(before, after);
    let mapped = |it: &Service| {
        let labels = it.spec.task.container.hostname.contains("{{").then(|| it.spec.labels.clone());
        let images = (images(after, it), failover_image(after, it));
        (it.spec.name.clone(), endpoint(after, it), images, labels, it.is_gated)
    };
    !changes.nodes.is_empty()
        || before.cluster() != after.cluster()
        || before.credentials() != after.credentials()
        || before.networks() != after.networks()
        || before.attached_containers() != after.attached_containers()
        || before.images() != after.images()
        || before.volumes() != after.volumes()
        || before.stacks().keys().ne(after.stacks().keys())
        || before.disks() != after.disks()
        || before.backup_keys() != after.backup_keys()
        || (after.is_ingress_enabled() && before.may_alter_proxy(after))
        || changes.services.iter().any(|change| change.alters(mapped))
        || changes.tasks.iter().any(|change| {
            let [old, new] = change.sides().map(|task| mapped_task(after, task?));
            old != new || change.sides().into_iter().flatten().any(|it| it.status.is_slow_start())
        })
}

fn needed_images(state: &ClusterState) -> BTreeMap<ServiceId, BTreeSet<Digest>> {
    let services = || state.services().values();
    let mut needed =
        BTreeMap::from_iter(services().map(|service| (service.id, images(state, service))));
    let failover =
        BTreeSet::from_iter(services().filter_map(|service| failover_image(state, service)));
    if !failover.is_empty() {
        needed.insert(NetworkMap::FAILOVER_IMAGES, failover);
    }
    needed
}

/// The image that a node needs unpacked to take a service over.
fn failover_image(state: &ClusterState, service: &Service) -> Option<Digest> {
    let image = state.image(&service.spec.task.container.image)?;
    can_fail_over(state, service).then_some(image.digest)
}

/// The images of a service's current and previous specs.
fn images(state: &ClusterState, service: &Service) -> BTreeSet<Digest> {
    References::of_service(service).images(state)
}

fn mapped_node(state: &ClusterState, node: &Node) -> MappedNode {
    let ingress = state.ingress().and_then(|network| network.subnets.first());
    let ip = ingress.filter(|it| (1..=node_address_count(**it)).contains(&node.number.into()));
    MappedNode {
        hostname: node.description.hostname.clone(),
        addresses: node.description.addresses.clone(),
        is_ready: node.status.state == NodeState::Ready,
        number: node.number,
        ip: ip.and_then(|subnet| subnet.address(u64::from(node.number))),
        tunnel_key: node.description.tunnel_key,
        former_names: node.former_names().map(str::to_owned).collect(),
    }
}

/// A task's map entry, if it is running.
fn mapped_task(state: &ClusterState, task: &Task) -> Option<MappedTask> {
    let node = state.node(task.node?)?;
    // The task status on a down node is stale.
    let is_node_up = node.status.state != NodeState::Down;
    let is_up = task.status.state == TaskState::Running || serves_unhealthy(state, task);
    // A task on the host network has no gate of its own, so routes must not lead to it.
    let is_closed =
        task.addresses.is_empty() && state.service(task.service).is_some_and(|it| it.is_gated);
    (is_up && is_node_up).then(|| MappedTask {
        service: task.service,
        slot: task.slot,
        node: node.id,
        addresses: task.addresses.to_vec(),
        is_serving: task.desired == DesiredState::Running && !is_closed,
        hostname: hostname(state, task, node),
    })
}

/// A check that can never pass must not make a service unreachable, so a slow start gets connections
/// while its service has no healthy task.
fn serves_unhealthy(state: &ClusterState, task: &Task) -> bool {
    task.status.is_slow_start() && !state.tasks_of(task.service).any(|other| state.runs(other))
}

/// The host name under which a task resolves. Its node's host name keeps resolving to the node.
fn hostname(state: &ClusterState, task: &Task, node: &Node) -> String {
    let name = &task.spec.container.hostname;
    if !name.contains("{{") {
        return name.clone();
    }
    let context = Context {
        service: (task.service, task.service_name.clone()),
        labels: state.service(task.service).map(|it| it.spec.labels.clone()).unwrap_or_default(),
        node: (node.id, node.description.hostname.clone()),
        platform: node.description.platform.clone(),
        task: task.id,
        slot: Some(task.slot),
    };
    context.expand(name).ok().filter(|name| *name != context.node.1).unwrap_or_default()
}

fn mapped_attached_container(
    state: &ClusterState,
    attached: &AttachedContainer,
) -> MappedAttachedContainer {
    let node = state.node(attached.node);
    MappedAttachedContainer {
        node: attached.node,
        attachments: overlay_attachments(state, attached),
        names: attached
            .attachments
            .iter()
            .map(|attachment| (attachment.network, attachment.names.clone()))
            .collect(),
        error: attached.error.clone(),
        is_node_up: node.is_some_and(|node| node.status.state != NodeState::Down),
    }
}

/// The current CA, if it was ever rotated.
fn authority(cluster: &Cluster) -> Option<MappedAuthority> {
    let former = cluster.former_authorities.iter().filter(|former| former.is_trusted).count();
    let former = u32::try_from(former).unwrap_or(u32::MAX);
    Some(MappedAuthority { digest: cluster.authority_digest()?, former })
}

/// See [`MappedEndpoint::compose_name`].
pub(crate) fn compose_name(state: &ClusterState, spec: &ServiceSpec) -> String {
    let stack =
        spec.stack().filter(|_| state.follows_compose(spec) && state.supports(Feature::Updates));
    let Some(stack) = stack else { return String::new() };
    let key = spec.name.strip_prefix(stack).and_then(|rest| rest.strip_prefix('_'));
    format!("{stack}-{}", key.unwrap_or(&spec.name))
}

/// A service's endpoint; `None` unless its tasks have their own network namespace.
fn endpoint(state: &ClusterState, service: &Service) -> Option<MappedEndpoint> {
    let task = &service.spec.task;
    if task.network() != ContainerNetwork::Own {
        return None;
    }
    let mut names: BTreeMap<NetworkId, Vec<String>> = BTreeMap::new();
    for attachment in &task.networks {
        if let Some(network) = state.network(&attachment.target) {
            names.entry(network.id).or_default().extend(attachment.aliases.iter().cloned());
        }
    }
    let endpoint = MappedEndpoint {
        addresses: service.endpoint.addresses.clone(),
        ports: service.endpoint.ports.clone(),
        names,
        has_affinity: service.spec.labels.get(AFFINITY_LABEL).is_some_and(|it| it == "client"),
        compose_name: compose_name(state, &service.spec),
    };
    (endpoint != MappedEndpoint::default()).then_some(endpoint)
}
