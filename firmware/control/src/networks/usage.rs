//! The services and containers on a network.

use std::collections::BTreeMap;

use bramble_api_types::{
    attachment::with_prefix,
    network::{Container, Service, Task as ServiceTask},
    task::container_name,
};
use bramble_cluster::{
    Address, AttachedContainer, ClusterState, Network, NetworkId, NodeId, NodeState, Task,
    TaskState,
};

/// Whether a service or container uses the network.
pub(super) fn is_used(state: &ClusterState, id: NetworkId) -> bool {
    is_named(state, id) || is_occupied(state, id)
}

/// Whether a service names the network.
pub(super) fn is_named(state: &ClusterState, id: NetworkId) -> bool {
    state.services().values().any(|service| {
        let mut named = service.spec.task.networks.iter();
        named.any(|named| state.network(&named.target).is_some_and(|network| network.id == id))
    })
}

/// Whether an unfinished task or a standalone container is attached to the network.
pub(super) fn is_occupied(state: &ClusterState, id: NetworkId) -> bool {
    let mut tasks = state.tasks().values().filter(|task| !task.status.state.is_terminal());
    tasks.any(|task| task.addresses.iter().any(|address| address.network == id))
        || standalone(state, id).next().is_some()
}

/// The standalone containers on a network.
fn standalone(state: &ClusterState, id: NetworkId) -> impl Iterator<Item = &AttachedContainer> {
    let attached_containers = state.attached_containers().values().map(AsRef::as_ref);
    attached_containers.filter(move |attached: &&AttachedContainer| {
        is_up(state, attached.node) && attached.attachments.iter().any(|place| place.network == id)
    })
}

/// The containers of a node that is down do not count.
fn is_up(state: &ClusterState, node: NodeId) -> bool {
    state.node(node).is_some_and(|node| node.status.state != NodeState::Down)
}

/// The tasks that run on a network, and their addresses there.
fn tasks<'a>(
    state: &'a ClusterState,
    network: &'a Network,
) -> impl Iterator<Item = (&'a Task, &'a Address)> {
    let tasks = state.tasks().values().filter(|task| task.status.state == TaskState::Running);
    tasks.filter_map(|task| {
        task.node.filter(|node| is_up(state, *node))?;
        let address = task.addresses.iter().find(|address| address.network == network.id)?;
        Some((task.as_ref(), address))
    })
}

/// The containers on a network, on all nodes, by ID.
pub(super) fn containers(state: &ClusterState, network: &Network) -> BTreeMap<String, Container> {
    let tasks = tasks(state, network).map(|(task, _)| {
        let id = task.id.to_string();
        (id.clone(), container(network, id, container_name(task), &task.addresses))
    });
    let attached_containers = standalone(state, network.id).map(|attached| {
        let (id, name) = (attached.container.clone(), attached.name().to_owned());
        (id.clone(), container(network, id, name, &attached.addresses))
    });
    tasks.chain(attached_containers).collect()
}

fn container(network: &Network, id: String, name: String, addresses: &[Address]) -> Container {
    let of_family = |is_ipv4: bool| {
        let mut attached = addresses.iter().filter(|it| it.network == network.id);
        let address = attached.find(|address| address.ip.is_ipv4() == is_ipv4);
        address.and_then(|address| with_prefix(network, address)).unwrap_or_default()
    };
    Container {
        name,
        endpoint_id: id,
        mac_address: String::new(),
        ipv4_address: of_family(true),
        ipv6_address: of_family(false),
    }
}

/// The services with tasks on a network, by name.
pub(super) fn services(state: &ClusterState, network: &Network) -> BTreeMap<String, Service> {
    let mut services: BTreeMap<String, Service> = BTreeMap::new();
    for (task, address) in tasks(state, network) {
        let node = task.node.and_then(|node| state.node(node));
        let host = node.and_then(|node| node.description.addresses.first());
        let host = host.map(|address| ("Host IP".to_owned(), address.ip().to_string()));
        let service = services
            .entry(task.service_name.clone())
            .or_insert_with(|| described(state, network, task));
        service.tasks.push(ServiceTask {
            name: container_name(task),
            endpoint_id: task.id.to_string(),
            endpoint_ip: address.ip.to_string(),
            info: host.into_iter().collect(),
        });
    }
    services
}

/// The service of a task, without its tasks.
fn described(state: &ClusterState, network: &Network, task: &Task) -> Service {
    let Some(service) = state.service(task.service) else { return Service::default() };
    let mut addresses = service.endpoint.addresses.iter();
    let vip = addresses.find(|address| address.network == network.id);
    let ports = service.endpoint.ports.iter();
    let ports = ports.map(|port| format!("Target: {}, Publish: {}", port.target, port.published));
    Service {
        vip: vip.map(|address| address.ip.to_string()).unwrap_or_default(),
        ports: ports.collect(),
        ..Service::default()
    }
}
