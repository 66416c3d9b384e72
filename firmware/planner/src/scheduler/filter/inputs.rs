//! Keeps a task away from the nodes on which a read-only bind mount would be empty.

use bramble_cluster::{
    ClusterState, Feature, InputReports, InputState, Node, NodeId, NodeState, Service, ServiceSpec,
    TaskSpec, VOLUME_LABEL,
};

use super::meets;
use crate::volumes::{inputs, wait::Wait};

/// An input that has had content, and that a node has reported to lack.
pub(crate) fn absent_input<'a>(
    state: &'a ClusterState,
    spec: &TaskSpec,
    node: NodeId,
) -> Option<&'a str> {
    let absent = inputs::reports(state, spec).find(|(_, reports)| {
        reports.get(&node).is_some_and(|found| !found.is_present())
            && !origins(state, spec, reports).is_empty()
    });
    absent.map(|(path, _)| path.as_str())
}

/// Whether its inputs allow a service to start on a node.
pub(crate) fn finds_inputs(state: &ClusterState, service: &Service, node: NodeId) -> bool {
    missing_input(state, service, node).is_none()
}

/// An input that keeps a service from starting on a node.
pub(crate) fn missing_input<'a>(
    state: &'a ClusterState,
    service: &Service,
    node: NodeId,
) -> Option<&'a str> {
    absent_input(state, &service.spec.task, node).filter(|_| needs_inputs(&service.spec))
}

pub(crate) fn needs_inputs(spec: &ServiceSpec) -> bool {
    !spec.mode.is_global() && !spec.may_leave_volumes()
}

/// Fails while the location of an input is unknown, or its content is unavailable.
pub(crate) fn await_inputs(
    state: &ClusterState,
    service: &Service,
    spec: &TaskSpec,
) -> Result<(), Wait> {
    let mut paths = inputs::paths(state, spec);
    if paths.is_empty() || !needs_inputs(&service.spec) || !state.supports(Feature::Trash) {
        return Ok(());
    }
    // The survey covers only the current specification.
    let current = inputs::paths(state, &service.spec.task);
    paths.retain(|path| current.contains(path));
    paths.iter().try_for_each(|path| await_input(state, spec, path))
}

fn await_input(state: &ClusterState, spec: &TaskSpec, path: &str) -> Result<(), Wait> {
    let Some(reports) = state.volumes().survey().inputs.get(path) else {
        return Err(Wait::Brief(format!("locating {path}")));
    };
    let is_down = |node: &Node| node.status.state == NodeState::Down;
    let pending = state
        .task_nodes()
        .filter(|node| !node.has_left && !reports.contains_key(&node.id) && meets(node, spec))
        .min_by_key(|node| is_down(node));
    let origins = origins(state, spec, reports);
    let remedy =
        format!("put the files on a node, or set the label {VOLUME_LABEL}=leave to start empty");
    if let Some(node) = pending {
        let text = format!("waits for {} to report whether it has {path}", state.hostname(node.id));
        if !is_down(node) {
            return Err(Wait::Brief(text));
        }
        if origins.is_empty() {
            return Err(Wait::Outage(format!("{text}: {remedy}")));
        }
    }
    let mut causes = Vec::new();
    for id in origins {
        let host = state.hostname(id);
        causes.push(match state.member(id) {
            None => format!("node {host} has left the cluster"),
            Some(node) if is_down(node) => format!("{host} is down"),
            Some(_) if reports[&id].is_present() => return Ok(()),
            Some(_) => format!("they are missing on {host}"),
        });
    }
    if causes.is_empty() {
        return Ok(());
    }
    Err(Wait::Outage(format!("waits for the files in {path} ({}): {remedy}", causes.join(", "))))
}

/// The nodes that have or had content. With a constraint, a path means the one on the nodes that it
/// selects.
fn origins(state: &ClusterState, spec: &TaskSpec, reports: &InputReports) -> Vec<NodeId> {
    let filled = reports.iter().filter(|(_, found)| **found != InputState::Empty);
    let nodes = filled.map(|(id, _)| *id);
    nodes.filter(|id| state.node(*id).is_none_or(|node| meets(node, spec))).collect()
}
