//! Queries on the response of `GET /bramble/cluster`.

use bramble_api_types::{
    enum_names::NodeState,
    node::NodeRole,
    overview::{ClusterOverview, NodeOverview},
};

pub(crate) fn leader(overview: &ClusterOverview) -> Option<&NodeOverview> {
    overview.nodes.iter().find(|node| node.role == NodeRole::Leader)
}

/// The number of Ready nodes, or 0 until the cluster has its leader and its voters.
pub(crate) fn ready_nodes(overview: &ClusterOverview) -> usize {
    let ready = overview.nodes.iter().filter(|node| node.state == NodeState::Ready).count();
    let voters = overview.nodes.iter().filter(|node| node.role != NodeRole::Worker).count();
    // With fewer than three voters, the cluster would not survive the loss of its leader.
    if leader(overview).is_some() && (ready < 3 || voters >= 3) { ready } else { 0 }
}
