//! Queries on the response of `GET /bramble/cluster`.

use bramble_api_types::overview::{ClusterOverview, NodeOverview};

pub(crate) fn leader(overview: &ClusterOverview) -> Option<&NodeOverview> {
    overview.nodes.iter().find(|node| node.role == "leader")
}

/// The number of Ready nodes, or 0 until the cluster has its leader and its voters.
pub(crate) fn ready_nodes(overview: &ClusterOverview) -> usize {
    let ready = overview.nodes.iter().filter(|node| node.state == "ready").count();
    let voters = overview.nodes.iter().filter(|node| node.role != "worker").count();
    // With fewer than three voters, the cluster would not survive the loss of its leader.
    if leader(overview).is_some() && (ready < 3 || voters >= 3) { ready } else { 0 }
}
