//! The cluster's part of `docker info`.

use bramble_api_types::{
    node::is_manager,
    overview::LocalNodeState,
    swarm::Swarm,
    system::{RemoteManager, SwarmInfo},
};
use bramble_cluster::{ClusterState, NodeId, Role};

use crate::{Control, leader, local_node::Facts, membership::MembershipState, peer::Call};

/// The cluster as this node sees it, from any node.
pub async fn local(control: &Control, facts: &Facts) -> SwarmInfo {
    let membership = control.membership.state();
    let local_node_state = membership.into();
    if membership != MembershipState::Member {
        return SwarmInfo { local_node_state, ..SwarmInfo::default() };
    }
    let (node_id, node_addr) = (control.cluster.node.to_string(), facts.address());
    if control.membership.is_locked() {
        let local_node_state = LocalNodeState::Locked;
        return SwarmInfo { node_id, node_addr, local_node_state, ..SwarmInfo::default() };
    }
    let call = Call::get(format!("/bramble/swarm-info/{node_id}"));
    let local = async { Ok(of_cluster(&control.cluster.state(), control.cluster.node)) };
    let known = leader::run(control, call, local).await.unwrap_or_else(|error| SwarmInfo {
        error: error.to_string(),
        control_available: control.cluster.leadership.borrow().is_voter(control.cluster.node),
        ..SwarmInfo::default()
    });
    SwarmInfo { node_id, node_addr, local_node_state, ..known }
}

/// The leader's part of [`local`], for the node `requester`.
pub fn of_cluster(state: &ClusterState, requester: NodeId) -> SwarmInfo {
    let managers = || state.nodes().values().filter(|node| is_manager(node));
    let is_pinned_worker =
        state.node(requester).is_some_and(|node| node.spec.role == Some(Role::Worker));
    let remote = managers().map(|node| RemoteManager {
        node_id: node.id.to_string(),
        addr: node.description.addresses.first().map(ToString::to_string).unwrap_or_default(),
    });
    SwarmInfo {
        // Every node accepts commands, but one that a user demoted reports itself as a Docker worker would.
        control_available: !is_pinned_worker,
        remote_managers: Some(remote.collect()),
        nodes: state.nodes().len(),
        managers: managers().count(),
        cluster: state.cluster().map(Swarm::from_cluster),
        ..SwarmInfo::default()
    }
}
