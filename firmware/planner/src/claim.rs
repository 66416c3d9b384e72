//! Whether a visitor may claim a cluster by choosing its first admin password.

use bramble_cluster::{ClusterState, Feature, NodeId, Timestamp};

/// A node's first hour as a member since it booted. It is measured in uptime, so setting the clock
/// does not affect it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ClaimWindow {
    /// The node is starting, or is about to set the password from its own configuration.
    #[default]
    Pending,
    /// The hour since the node bootstrapped or joined the cluster.
    Joined,
    /// The hour since the node booted as a member.
    Rebooted,
    /// The hour is over.
    Closed,
}

/// Whether the cluster can be claimed, given the `window` of its `leader`. Neither a reboot nor a
/// new node opens a cluster that has content: a power cut proves nothing about the next visitor.
pub fn is_open(state: &ClusterState, leader: NodeId, window: ClaimWindow, now: Timestamp) -> bool {
    let Some(cluster) = state.cluster() else { return false };
    let is_new = state.is_first_visit(now);
    let is_permitted = match window {
        ClaimWindow::Pending | ClaimWindow::Closed => false,
        ClaimWindow::Joined => is_new || cluster.bootstrap_node == leader || !state.has_content(),
        ClaimWindow::Rebooted => !state.has_content(),
    };
    is_permitted
        && state.admin_password().is_none()
        && (is_new || state.supports(Feature::FirstPassword))
}
