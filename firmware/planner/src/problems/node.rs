//! The problem of a node that is down.

use std::time::Duration;

use bramble_cluster::{Availability, ClusterState, DRAINED_LABEL, Node, NodeState, Timestamp};

use super::{Action, Finding, Problem, ProblemKind, Remedy, SETTLE, Severity, Subject};
use crate::self_test;

/// A node that is down for longer is not just rebooting.
pub(super) const REBOOT_TIMEOUT: Duration = Duration::from_secs(600);

pub(super) fn finding(state: &ClusterState, now: Timestamp, node: &Node) -> Option<Finding> {
    let since = node.status.since.max(node.created_at);
    let is_joining = node.status.state == NodeState::Unknown && now.since(since) < SETTLE;
    if node.has_left || node.status.state == NodeState::Ready || is_joining {
        return None;
    }
    let (name, is_recent) = (&node.description.hostname, now.since(since) < REBOOT_TIMEOUT);
    let volumes = state.volumes().all().values().filter(|it| !it.is_superseded);
    let volumes = Vec::from_iter(volumes.filter(|it| it.nodes().any(|id| id == node.id)));
    let is_needed = volumes.iter().any(|it| !state.services_using(it).is_empty());
    let is_updating = is_updating(state, node);
    let is_testing = self_test::is_drained(node);
    let is_drained_by_owner =
        node.spec.availability == Availability::Drain && !is_updating && !is_testing;
    let (is_planned, condition, cause) = if is_updating && is_recent {
        (true, "is rebooting", "It is installing an OS update.")
    } else if is_testing && is_recent {
        (true, "is rebooting", "It is running its self-test.")
    } else if is_drained_by_owner && !is_needed {
        (true, "is off", "It is drained, and no service needs it.")
    } else {
        (false, "is down", "It does not respond. Check its power supply and network connection.")
    };
    let mut remedies = vec![Remedy::on_node(Action::Inspect, node)];
    if !is_recent && volumes.is_empty() {
        remedies.push(Remedy::on_node(Action::RemoveNode, node));
    } else if !volumes.is_empty() && !node.is_retiring() {
        // It shows its plan first, and stops if the node returns.
        remedies.push(Remedy::on_node(Action::RetireNode, node));
    }
    let problem = Problem {
        severity: if node.description.is_witness { Severity::Warning } else { Severity::Critical },
        title: format!("Node {name} {condition}"),
        cause: cause.to_owned(),
        remedies,
        is_planned,
        ..Problem::new(ProblemKind::NodeDown, Subject::node(node), since)
    };
    Some(Finding { problem, causes: Vec::new() })
}

/// Whether an OS update has taken a node out of service.
pub(super) fn is_updating(state: &ClusterState, node: &Node) -> bool {
    let rollout = state.os_rollout().filter(|it| it.state.is_active());
    node.spec.labels.contains_key(DRAINED_LABEL)
        || rollout.and_then(|it| it.current).is_some_and(|it| it.id == node.id)
}
