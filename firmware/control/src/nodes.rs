//! The nodes of the cluster, and those that wait for approval.

pub mod pending;
pub mod reset;
pub mod retirement;
pub mod self_test;

use std::collections::BTreeMap;

use bramble_api_types::{
    enum_names::{self, docker_name},
    live::Readings,
    node::{ManagerStatus, Node, NodeSpec, Reachability, effective_role, is_manager},
};
use bramble_cluster::{
    Availability, ClusterState, Command, Feature, NodeId, NodeState, Role, SensorReadings, Version,
};
use bramble_manager::Leadership;
use bramble_planner::node_changes::{release_obstacle, rename_obstacle};

use crate::{
    Control, ControlError, filters::Filters, leader, lookup, peer::Call, swarm::authority,
};

/// Lists nodes.
pub fn list(control: &Control, filters: &Filters) -> Vec<Node> {
    let (state, leadership) = (control.cluster.state(), control.cluster.leadership.borrow());
    let nodes = state.nodes().values().filter(|node| matches(filters, node));
    nodes.map(|node| describe(&state, node, &leadership)).collect()
}

/// Lists all nodes, from any node.
pub async fn list_all(control: &Control) -> Result<Vec<Node>, ControlError> {
    leader::run(control, Call::get("/nodes"), async { Ok(list(control, &Filters::default())) })
        .await
}

/// One node, as shown to a client of the node `origin`.
pub fn inspect(control: &Control, name: &str, origin: NodeId) -> Result<Node, ControlError> {
    let state = control.cluster.state();
    let node = lookup::node(&state, name)?;
    let leadership = control.cluster.leadership.borrow();
    let mut described = describe(&state, node, &leadership);
    if node.id == origin {
        described.manager_status.get_or_insert_with(|| proxy_status(&state, &leadership));
    }
    Ok(described)
}

/// Changes the role, availability and labels of a node.
pub async fn update(
    control: &Control,
    name: &str,
    version: Version,
    spec: NodeSpec,
) -> Result<(), ControlError> {
    let state = control.cluster.state();
    let node = lookup::node(&state, name)?;
    let spec = spec.into_cluster(node)?;
    let is_other_manager = |other: &bramble_cluster::Node| other.id != node.id && is_manager(other);
    let is_demoted = spec.role == Some(Role::Worker) && is_manager(node);
    if is_demoted && !state.task_nodes().any(|other| is_other_manager(other)) {
        let message = "attempting to demote the last manager of the swarm";
        return Err(ControlError::BadRequest(message.to_owned()));
    }
    if let Some(reason) = release_obstacle(&state, node, &spec) {
        return Err(ControlError::Conflict(reason));
    }
    control.cluster.change(Command::UpdateNode { id: node.id, version, spec }).await?;
    Ok(())
}

/// Activates, pauses or drains a node.
pub async fn set_availability(
    control: &Control,
    name: &str,
    availability: Availability,
) -> Result<(), ControlError> {
    let node = lookup::node(&control.cluster.state(), name)?.clone();
    let (id, version) = (node.id, node.version);
    let spec = bramble_cluster::NodeSpec { availability, ..node.spec.clone() };
    control.cluster.change(Command::UpdateNode { id, version, spec }).await.map(drop)
}

/// Removes a node from the cluster.
pub async fn remove(control: &Control, name: &str, is_forced: bool) -> Result<(), ControlError> {
    let state = control.cluster.state();
    let node = lookup::node(&state, name)?;
    let (id, hostname) = (node.id, &node.description.hostname);
    if is_manager(node) && node.status.state != NodeState::Down && !is_forced {
        return Err(ControlError::BadRequest(format!(
            "node {hostname} ({id}) is a cluster manager and is a member of the raft cluster: it is not \
             down and can't be removed without force"
        )));
    }
    control.cluster.change(Command::RemoveNode { id, is_forced }).await?;
    Ok(())
}

/// Changes the host name of a node.
pub async fn rename(control: &Control, node: &str, name: &str) -> Result<(), ControlError> {
    let state = control.cluster.state();
    let node = lookup::node(&state, node)?;
    state.require(Feature::NodeNames)?;
    state.check_node_name(node.id, name)?;
    if let Some(reason) = rename_obstacle(&state, node, name) {
        let old = &node.description.hostname;
        return Err(ControlError::Conflict(format!("cannot rename {old}: {reason}")));
    }
    control.cluster.change(Command::RenameNode(node.id, name.to_owned())).await.map(drop)
}

/// A node's unused memory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FreeMemory {
    /// Its host name.
    pub hostname: String,
    /// The amount.
    pub free_bytes: u64,
}

/// The other active node with the most free memory, from any node.
pub async fn with_free_memory(control: &Control) -> Result<Option<FreeMemory>, ControlError> {
    let local = async {
        let all = (control.cluster.sensor_readings)();
        Ok(all.iter().map(|(node, sensors)| (node.to_string(), readings(sensors))).collect())
    };
    let sensors: BTreeMap<String, Readings> =
        leader::run(control, Call::get("/bramble/vitals"), local).await?;
    let own = control.cluster.node.to_string();
    let nodes = list_all(control).await?.into_iter().filter(|node| {
        node.id != own
            && node.status.state == enum_names::NodeState::Ready
            && node.spec.availability == "active"
    });
    let free = nodes.filter_map(|node| {
        let sensors = sensors.get(&node.id)?;
        let free_bytes = sensors.memory_total_bytes.saturating_sub(sensors.memory_used_bytes);
        Some(FreeMemory { hostname: node.description.hostname, free_bytes })
    });
    Ok(free.max_by_key(|node| node.free_bytes))
}

/// Sensor readings in the units that clients show.
pub fn readings(readings: &SensorReadings) -> Readings {
    Readings {
        cpu_percent: f64::from(readings.cpu_permille) / 10.0,
        memory_used_bytes: readings.memory_used_bytes,
        memory_total_bytes: readings.memory_total_bytes,
        temperature_celsius: readings
            .temperature_millicelsius
            .map(|degrees| f64::from(degrees) / 1_000.0),
        disk_used_bytes: readings.disk_used_bytes,
        disk_total_bytes: readings.disk_total_bytes,
        uptime_seconds: readings.uptime.as_secs(),
    }
}

/// A node in Docker's format, with its Raft status.
pub fn describe(
    state: &ClusterState,
    node: &bramble_cluster::Node,
    leadership: &Leadership,
) -> Node {
    let mut described = Node::from_cluster(node, leadership.leader, &leadership.reachable);
    if let Some(cluster) = state.cluster() {
        described.description.tls_info = authority::of_node(cluster, node);
    }
    described
}

fn matches(filters: &Filters, node: &bramble_cluster::Node) -> bool {
    filters.accepts("id", |value| lookup::has_prefix(node.id, value))
        && filters.accepts("name", |value| node.description.hostname.starts_with(value))
        && filters.accepts("role", |value| docker_name(effective_role(node)) == value)
        // Pending nodes have no node object.
        && filters.accepts("membership", |value| value == "accepted")
        && filters.matches_labels("node.label", &node.spec.labels)
        && filters.matches_labels("label", &node.description.engine_labels)
        && filters.matches_labels("engine.label", &node.description.engine_labels)
}

/// The manager status that a worker reports about itself to its own clients.
///
/// Every node accepts manager commands, and clients assume that such a node has this status:
/// `docker swarm join-token` prints nothing without it, and Portainer's agent dereferences it. The
/// address is one that a new node can join. Node lists keep showing only the real managers.
fn proxy_status(state: &ClusterState, leadership: &Leadership) -> ManagerStatus {
    let voters = state.nodes().values().filter(|node| node.role == Role::Manager);
    let manager = voters.max_by_key(|node| Some(node.id) == leadership.leader);
    let address = manager.and_then(|node| node.description.addresses.first());
    ManagerStatus {
        leader: false,
        reachability: Reachability::Reachable,
        addr: address.map(ToString::to_string).unwrap_or_default(),
    }
}
