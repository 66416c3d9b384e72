//! Metrics of membership and Raft and, on the leader, of the cluster's objects.
//!
//! Docker's metric names are used where they exist.

use std::collections::BTreeMap;

use bramble_api_types::enum_names::docker_name;
use bramble_cluster::{
    ClusterState, DesiredState, Metric, NodeState, SecretOrConfigKind, TaskState, to_f64,
};
use bramble_manager::Leadership;

use crate::Control;

/// This node's identity, resources and view of Raft.
pub(super) fn of_member(control: &Control) -> Vec<Metric> {
    let (facts, node) = (control.node.facts(), control.cluster.node.to_string());
    let description = &facts.description;
    let hostname = description.hostname.as_str();
    let cluster = control.cluster.state().cluster().map(|cluster| cluster.id.to_string());
    let cluster = cluster.unwrap_or_default();
    let resources = description.resources;
    let mut metrics = vec![
        Metric::gauge("node_meta", "Swarm identity of this node.").with(
            &[
                ("node_id", &node),
                ("node_name", hostname),
                ("container_label_com_docker_swarm_node_id", &node),
            ],
            1.0,
        ),
        Metric::gauge("swarm_node_info", "Node and cluster information.")
            .with(&[("node_id", &node), ("swarm_id", &cluster)], 1.0),
        Metric::gauge("engine_daemon_engine_info", "Firmware and platform information.").with(
            &[
                ("version", &description.engine_version),
                ("architecture", &facts.machine),
                ("kernel", &facts.kernel),
                ("os", "Bramble"),
                ("os_type", "linux"),
                ("graphdriver", "overlay2"),
                ("daemon_id", &node),
            ],
            1.0,
        ),
        Metric::gauge("engine_daemon_engine_cpus_cpus", "Number of CPUs.")
            .with(&[], to_f64(resources.nano_cpus) / 1e9),
        Metric::gauge("engine_daemon_engine_memory_bytes", "Total memory in bytes.")
            .with(&[], to_f64(resources.memory_bytes)),
    ];
    metrics.extend(of_consensus(control, &control.cluster.leadership.borrow()));
    metrics
}

fn of_consensus(control: &Control, leadership: &Leadership) -> Vec<Metric> {
    let is_manager = leadership.is_voter(control.cluster.node);
    let bit = |value: bool| f64::from(u8::from(value));
    let mut metrics = vec![
        Metric::gauge("swarm_node_manager", "Whether this node is a manager.")
            .with(&[], bit(is_manager)),
        Metric::gauge("swarm_manager_leader", "Whether this node is the leader.")
            .with(&[], bit(leadership.is_leader_here)),
    ];
    if is_manager {
        let age = leadership.state_age().as_secs_f64();
        metrics.extend([
            Metric::gauge("bramble_raft_term", "Current Raft term.")
                .with(&[], to_f64(leadership.term)),
            Metric::gauge("bramble_raft_voters", "Number of managers.")
                .with(&[], number(leadership.voters.len())),
            Metric::gauge("bramble_raft_voters_reachable", "Managers reachable from this node.")
                .with(&[], number(leadership.reachable.len())),
            Metric::gauge("bramble_raft_quorum", "Whether the cluster has a quorum.")
                .with(&[], bit(leadership.quorum_lost.is_none())),
            Metric::gauge("bramble_raft_state_age_seconds", "Maximum age of this node's state.")
                .with(&[], age),
            Metric::counter("bramble_raft_applied_entries_total", "Applied Raft log entries.")
                .with(&[], to_f64(control.cluster.state().version().0)),
        ]);
    }
    metrics
}

/// Only the leader reports these, so that nothing is counted twice.
pub(super) fn of_leader(state: &ClusterState) -> Vec<Metric> {
    let mut metrics = vec![
        by_state(
            "swarm_manager_nodes",
            "Number of nodes by state.",
            &[NodeState::Ready, NodeState::Down, NodeState::Unknown].map(docker_name),
            state.nodes().values().map(|node| docker_name(node.status.state)),
        ),
        by_state(
            "swarm_manager_tasks_total",
            "Number of tasks by state, including task history.",
            &[TaskState::Running, TaskState::Pending, TaskState::Failed].map(docker_name),
            state.tasks().values().map(|task| docker_name(task.status.state)),
        ),
    ];
    let objects =
        |kind| state.secrets_and_configs().values().filter(|it| it.spec.kind == kind).count();
    metrics.extend(
        [
            ("services", state.services().len()),
            ("networks", state.networks().len()),
            ("secrets", objects(SecretOrConfigKind::Secret)),
            ("configs", objects(SecretOrConfigKind::Config)),
        ]
        .map(|(kind, count)| {
            let help = format!("Number of {kind}.");
            Metric::untyped(format!("swarm_manager_{kind}_total"), &help).with(&[], number(count))
        }),
    );
    let active = state.tasks().values().filter(|task| task.desired == DesiredState::Running);
    let waiting = active.filter(|task| task.node.is_none()).count();
    let mut ready = Metric::gauge("bramble_board_ready", "Whether the node is ready.");
    for node in state.nodes().values().filter(|node| !node.has_left) {
        // Several nodes may have the same hostname.
        let (id, name) = (node.id.to_string(), node.description.hostname.as_str());
        let is_ready = node.status.state == NodeState::Ready;
        ready.add(&[("node_id", &*id), ("node_name", name)], f64::from(u8::from(is_ready)));
    }
    let mut desired = Metric::gauge("bramble_service_tasks_desired", "Desired tasks.");
    let mut running = Metric::gauge("bramble_service_tasks_running", "Running tasks.");
    for service in state.services().values() {
        let (replicas, labels) = (state.replicas(service), [("service_name", &*service.spec.name)]);
        desired.add(&labels, number(replicas.desired));
        running.add(&labels, number(replicas.running));
    }
    let help = "Tasks waiting to be scheduled.";
    let waiting = Metric::gauge("bramble_scheduler_waiting_tasks", help).with(&[], number(waiting));
    metrics.extend([ready, desired, running, waiting]);
    metrics
}

/// Counts objects by state. The states in `always` are reported even at zero.
fn by_state<'a>(
    name: &str,
    help: &str,
    always: &[&'a str],
    states: impl Iterator<Item = &'a str>,
) -> Metric {
    let mut counts: BTreeMap<&str, usize> = always.iter().map(|state| (*state, 0)).collect();
    states.for_each(|state| *counts.entry(state).or_default() += 1);
    let counted = match name.ends_with("_total") {
        true => Metric::untyped(name, help),
        false => Metric::gauge(name, help),
    };
    counts
        .into_iter()
        .fold(counted, |it, (state, count)| it.with(&[("state", state)], number(count)))
}

fn number(count: usize) -> f64 {
    to_f64(u64::try_from(count).unwrap_or(u64::MAX))
}
