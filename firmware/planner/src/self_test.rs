//! Decides when a node may reboot for its self-test, and how it returns to service.
//!
//! The node asks the leader until it may. Its label records the drain, so any leader can continue.

use std::collections::BTreeSet;

use bramble_cluster::{
    Activity, ActivityScope, Availability, ClusterState, DRAINED_LABEL, Node, NodeId, NodeSpec,
    NodeState, Role, SELF_TEST_LABEL,
};

/// The leader's view of Raft.
#[derive(Debug, Clone, Copy)]
pub struct Quorum<'a> {
    /// The nodes with a vote.
    pub voters: &'a BTreeSet<NodeId>,
    /// The nodes that the leader reaches.
    pub reachable: &'a BTreeSet<NodeId>,
}

/// What must happen before a node reboots.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// The cluster cannot spare the node, for this reason.
    Refuse(String),
    /// Give the node this spec.
    Drain(NodeSpec),
    /// The drain is not complete, for this reason.
    Wait(String),
    /// Nothing.
    Reboot,
}

/// The next step for `node`. Without another node to take them, its tasks stop while it reboots.
pub fn next_step(state: &ClusterState, node: &Node, quorum: Quorum<'_>) -> Step {
    let is_peer = |other: &Node| other.id != node.id && other.status.state == NodeState::Ready;
    let peers = Vec::from_iter(state.task_nodes().filter(|other| is_peer(other)));
    let is_sole_voter = quorum.voters.len() == 1 && quorum.voters.contains(&node.id);
    let can_hand_over = node.spec.role != Some(Role::Manager)
        && peers.iter().any(|peer| {
            peer.spec.availability == Availability::Active && peer.spec.role != Some(Role::Worker)
        });
    let is_drained = is_drained(node);
    if let Some(reason) = other_activity(state, node.id) {
        return Step::Refuse(reason);
    }
    if let Some(reason) = quorum_loss(node.id, quorum) {
        // The successor of a sole voter gets its vote before the drained node loses its own.
        let is_handing_over = is_drained && quorum.voters.is_subset(quorum.reachable);
        return if is_handing_over { Step::Wait(reason) } else { Step::Refuse(reason) };
    }
    if is_sole_voter && !peers.is_empty() && !can_hand_over {
        let reason = "it is the only manager, and no other node can take its vote: promote one";
        return Step::Refuse(reason.to_owned());
    }
    if let Some(volume) = state.volume_depending_on(node.id) {
        let reason = format!("volume {} does not have two copies in sync", volume.copy.name);
        return if is_drained { Step::Wait(reason) } else { Step::Refuse(reason) };
    }
    if peers.is_empty() {
        Step::Reboot
    } else if !is_drained {
        Step::Drain(drained(&node.spec))
    } else if state.running_on(node.id) > 0 {
        Step::Wait("its tasks have not stopped".to_owned())
    } else if is_sole_voter {
        Step::Wait("it has not handed its vote to another node".to_owned())
    } else {
        Step::Reboot
    }
}

/// The spec that ends a node's drain; `None` if the self-test has not changed it. An availability
/// that the owner has set meanwhile stays.
pub fn released(spec: &NodeSpec) -> Option<NodeSpec> {
    let mut spec = spec.clone();
    let previous = spec.labels.remove(SELF_TEST_LABEL)?;
    if spec.availability == Availability::Drain {
        spec.availability = match previous.as_str() {
            "drain" => Availability::Drain,
            "pause" => Availability::Pause,
            _ => Availability::Active,
        };
    }
    Some(spec)
}

/// Describes the self-test for which a node other than `except` is drained.
pub(crate) fn running(state: &ClusterState, except: Option<NodeId>) -> Option<String> {
    let node = state.task_nodes().find(|node| Some(node.id) != except && is_drained(node))?;
    Some(format!("the self-test of {} is running", node.description.hostname))
}

/// Whether its self-test has taken a node out of service.
pub(crate) fn is_drained(node: &Node) -> bool {
    node.spec.availability == Availability::Drain && node.spec.labels.contains_key(SELF_TEST_LABEL)
}

fn drained(spec: &NodeSpec) -> NodeSpec {
    let previous = match spec.availability {
        Availability::Active => "active",
        Availability::Pause => "pause",
        Availability::Drain => "drain",
    };
    let mut labels = spec.labels.clone();
    labels.insert(SELF_TEST_LABEL.to_owned(), previous.to_owned());
    NodeSpec { availability: Availability::Drain, labels, ..spec.clone() }
}

fn other_activity(state: &ClusterState, node: NodeId) -> Option<String> {
    let is_updating = state.os_rollout().is_some_and(|rollout| rollout.state.is_active())
        || state.task_nodes().any(|other| other.spec.labels.contains_key(DRAINED_LABEL));
    if is_updating {
        return Some("an OS update is running".to_owned());
    }
    let conflict = state.check_start(Activity::OsUpdate, &ActivityScope::of_node(node)).err();
    conflict.map(|conflict| conflict.to_string()).or_else(|| running(state, Some(node)))
}

fn quorum_loss(node: NodeId, Quorum { voters, reachable }: Quorum<'_>) -> Option<String> {
    let total = voters.len();
    let left = voters.intersection(reachable).filter(|voter| **voter != node).count();
    (voters.contains(&node) && total > 1 && left <= total / 2)
        .then(|| format!("only {left} of {total} managers would be left, which is no quorum"))
}

#[cfg(test)]
mod tests;
