//! The steps that `docker swarm init` and `join` share.

use std::time::Duration;

use bramble_api_types::{
    enum_names::{NodeState, docker_name},
    node::Node,
};
use bramble_cluster::{Availability, ClusterState, Command, NodeId, NodeSpec, Role, Version};
use tokio::time::{Instant, sleep};

use crate::{Control, ControlError, leader, nodes, peer::Call};

/// How long a new member may take to become ready.
const READY_TIMEOUT: Duration = Duration::from_secs(8);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Pins a node's role and sets its availability.
pub(super) async fn pin(
    control: &Control,
    state: &ClusterState,
    node: NodeId,
    role: Role,
    availability: Availability,
) -> Result<(), ControlError> {
    let spec = state.node(node).map(|node| node.spec.clone()).unwrap_or_default();
    let spec = NodeSpec { availability, role: Some(role), ..spec };
    control.cluster.change(Command::UpdateNode { id: node, version: Version(0), spec }).await?;
    Ok(())
}

/// Waits until the cluster reports this node as ready. A timeout only logs a warning.
pub(super) async fn wait_until_ready(control: &Control) {
    let started = Instant::now();
    while started.elapsed() < READY_TIMEOUT {
        if own_node(control).await.is_ok_and(|node| node.status.state == NodeState::Ready) {
            // Register the local images, so that services can use them immediately.
            control.node.images_listed().await;
            return;
        }
        sleep(POLL_INTERVAL).await;
    }
    tracing::warn!("this node has joined, but the cluster does not report it as ready yet");
}

/// This node, as the leader sees it.
async fn own_node(control: &Control) -> Result<Node, ControlError> {
    let node = control.cluster.node;
    let local = async { nodes::inspect(control, &node.to_string(), node) };
    leader::run(control, Call::get(format!("/nodes/{node}")), local).await
}

/// Sets this node's availability.
pub(super) async fn set_availability(
    control: &Control,
    availability: Availability,
) -> Result<(), ControlError> {
    let node = own_node(control).await?;
    let is_manager = node.spec.role == docker_name(Role::Manager);
    let role = Some(if is_manager { Role::Manager } else { Role::Worker });
    let (labels, name) = (node.spec.labels, node.spec.name);
    let spec = NodeSpec { labels, availability, role, name };
    let change = Command::UpdateNode { id: control.cluster.node, version: Version(0), spec };
    control.cluster.change(change).await?;
    Ok(())
}
