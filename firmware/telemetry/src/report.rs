//! The JSON state payloads of nodes, services and the cluster.

use std::collections::{BTreeMap, BTreeSet};

use bramble_api_types::{
    json::rfc3339,
    live::Problem,
    problem::{ProblemKind, SubjectKind},
    replication::Replication,
};
use bramble_cluster::{
    Availability, ClusterId, ClusterState, Node, NodeId, NodeState, Role, SensorReadings, Service,
    Timestamp, UpdateState,
};
use bramble_host::mailbox::Throttled;
use serde_json::{Value, json};

use crate::offers::Offers;

/// The service states, best first.
pub(crate) const CONDITIONS: [&str; 7] =
    ["running", "updating", "update_paused", "crash_loop", "incomplete", "down", "stopped"];
/// The node states, best first.
pub(crate) const NODE_STATES: [&str; 5] = ["ready", "paused", "drained", "joining", "down"];
/// Home Assistant's length limit for a state.
const TEXT_MAX: usize = 255;
/// The number of problems that one message describes.
const PROBLEMS_MAX: usize = 20;

/// A node's report of its own state.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct NodeReport {
    /// Its host name.
    pub(crate) hostname: String,
    /// The firmware's version.
    pub(crate) version: String,
    /// `leader`, `manager`, `worker` or `seeking`.
    pub(crate) role: &'static str,
    /// How many containers run on it.
    pub(crate) tasks_running: usize,
    /// Its health warnings.
    pub(crate) problems: Vec<String>,
    /// The warnings about failed and overdue backups.
    pub(crate) backup_problems: Vec<String>,
    /// When each of its volumes with a schedule was last backed up.
    pub(crate) backups: BTreeMap<String, Option<Timestamp>>,
    /// Its sensor readings.
    pub(crate) sensor_readings: SensorReadings,
    /// The SHA-256 of its dashboard's certificate, if the dashboard is served.
    pub(crate) page_fingerprint: Option<String>,
    /// Its cluster.
    pub(crate) cluster: Option<ClusterId>,
    /// The firmware's undervoltage and throttling flags, if available.
    pub(crate) power: Option<Throttled>,
    /// Whether it can reboot itself, which a Linux host cannot.
    pub(crate) can_reboot: bool,
    /// The flash wear in percent, if the device reports it.
    pub(crate) card_wear: Option<u8>,
}

/// The payload of `bramble/board/<id>/state`. Units are degrees Celsius, bytes, percent and
/// seconds. A node without a thermal sensor has no `temperature`.
pub(crate) fn node_state(id: NodeId, report: &NodeReport) -> Value {
    let readings = &report.sensor_readings;
    let mut state = json!({
        "id": id.to_string(),
        "name": report.hostname,
        "hostname": report.hostname,
        "cluster_id": report.cluster.map(|cluster| cluster.to_string()),
        "version": report.version,
        "role": report.role,
        "tasks": report.tasks_running,
        "cpu_percent": f64::from(readings.cpu_permille) / 10.0,
        "memory_used": readings.memory_used_bytes,
        "memory_total": readings.memory_total_bytes,
        "memory_percent": percent(readings.memory_used_bytes, readings.memory_total_bytes),
        "disk_used": readings.disk_used_bytes,
        "disk_total": readings.disk_total_bytes,
        "disk_percent": percent(readings.disk_used_bytes, readings.disk_total_bytes),
        "uptime": readings.uptime.as_secs(),
        "has_problems": !report.problems.is_empty(),
        "problems": report.problems,
        "backup_problems": report.backup_problems,
        "page_fingerprint": report.page_fingerprint,
    });
    if let Some(temperature) = readings.temperature_millicelsius {
        state["temperature"] = json!(f64::from(temperature) / 1000.0);
    }
    if let Some(oldest) = report.backups.values().min() {
        state["oldest_backup"] = json!(oldest.map(rfc3339));
        state["backups"] = report
            .backups
            .iter()
            .map(|(volume, at)| (volume.clone(), json!(at.map(rfc3339))))
            .collect();
    }
    if let Some(wear) = report.card_wear {
        state["card_wear"] = wear.into();
    }
    if let Some(power) = report.power {
        state["undervoltage"] = power.is_undervolted().into();
        state["slowed"] = power.is_throttled().into();
    }
    state
}

/// `None` if `total` is 0, as it is before the first reading.
fn percent(used: u64, total: u64) -> Option<u64> {
    used.saturating_mul(100).checked_div(total)
}

/// Truncates text to Home Assistant's limit.
pub(crate) fn truncate(text: &str) -> String {
    text.chars().take(TEXT_MAX).collect()
}

/// The payload of `bramble/cluster/<id>/state`.
pub(crate) fn cluster_state(state: &ClusterState, leader: &str, problems: &[Problem]) -> Value {
    let count = |predicate: &dyn Fn(&Node) -> bool| {
        state.nodes().values().filter(|node| predicate(node)).count()
    };
    let running = state.services().values().map(|service| state.replicas(service).running);
    let lost = state.nodes().values().filter(|node| node.status.state == NodeState::Down);
    let lost = BTreeSet::from_iter(lost.map(|node| &node.description.hostname));
    let payload = json!({
        "id": state.cluster().map(|cluster| cluster.id.to_string()),
        "lost_boards": lost,
        "leader": leader,
        "boards": state.nodes().len(),
        "boards_ready": count(&|node| node.status.state == NodeState::Ready),
        "boards_down": count(&|node| node.status.state == NodeState::Down),
        "managers": count(&|node| node.role == Role::Manager),
        "services": state.services().len(),
        "tasks_running": running.sum::<usize>(),
        "holds_updates": state.cluster().is_some_and(|cluster| cluster.spec.holds_updates),
    });
    with_problems(payload, &problems.iter().collect::<Vec<_>>())
}

/// The payload of `bramble/cluster/<id>/board/<id>/state`: the leader's view of a node.
pub(crate) fn member_state(
    state: &ClusterState,
    node: &Node,
    offers: &Offers,
    problems: &[Problem],
) -> Value {
    let payload = json!({
        "id": node.id.to_string(),
        "name": node.description.hostname,
        "state": state_name(node),
        "takes_tasks": node.spec.availability == Availability::Active,
        "tasks": state.running_on(node.id),
        "update": offers.of_node(node),
    });
    with_problems(payload, &problems_of(problems, &SubjectKind::Node, &node.id.to_string()))
}

/// One of [`NODE_STATES`].
fn state_name(node: &Node) -> &'static str {
    match (node.status.state, node.spec.availability) {
        (NodeState::Down, _) => "down",
        (NodeState::Unknown, _) => "joining",
        (NodeState::Ready, Availability::Active) => "ready",
        (NodeState::Ready, Availability::Pause) => "paused",
        (NodeState::Ready, Availability::Drain) => "drained",
    }
}

/// The payload of `bramble/cluster/<id>/service/<id>/state`.
pub(crate) fn service_state(
    state: &ClusterState,
    service: &Service,
    offers: &Offers,
    problems: &[Problem],
) -> Value {
    let replicas = state.replicas(service);
    let running = state.tasks_of(service.id).filter(|task| state.runs(task));
    let nodes: BTreeSet<&str> = running
        .filter_map(|task| Some(state.node(task.node?)?.description.hostname.as_str()))
        .collect();
    let problems = problems_of(problems, &SubjectKind::Service, &service.id.to_string());
    let payload = json!({
        "id": service.id.to_string(),
        "name": service.spec.name,
        "stack": service.spec.stack(),
        "image": truncate(&service.spec.task.container.image.name),
        "mode": service.spec.mode.name(),
        "state": condition(state, service, &problems),
        "replicas": replicas.desired,
        "running": replicas.running,
        "boards": nodes,
        "update": offers.of_service(state, service),
        "update_check_failed": offers.unknown.contains(&service.id),
    });
    with_problems(payload, &problems)
}

/// The payload of `bramble/cluster/<id>/volume/<id>/state`.
pub(crate) fn volume_state(volume: &Replication, problems: &[Problem]) -> Value {
    let hostname = |index: usize| volume.copies.get(index).map(|copy| &copy.hostname);
    let payload = json!({
        "id": volume.id,
        "name": volume.name,
        "state": volume.state,
        "primary": hostname(0),
        "secondary": hostname(1),
        "size": volume.size,
        "copies_in_sync": volume.copies_in_sync(),
        "sync_percent": if volume.copies_in_sync() > 1 { Some(100) } else { volume.sync_percent },
    });
    with_problems(payload, &problems_of(problems, &SubjectKind::Volume, &volume.id))
}

/// One of [`CONDITIONS`].
fn condition(state: &ClusterState, service: &Service, problems: &[&Problem]) -> &'static str {
    let replicas = state.replicas(service);
    match service.update_status.as_ref().map(|status| status.state) {
        Some(UpdateState::Updating | UpdateState::RollbackStarted) => "updating",
        Some(UpdateState::Paused | UpdateState::RollbackPaused) => "update_paused",
        _ if replicas.desired == 0 => "stopped",
        _ if replicas.running == 0 => "down",
        _ if replicas.running < replicas.desired => "incomplete",
        _ if problems.iter().any(|it| it.kind == ProblemKind::CrashLoop) => "crash_loop",
        _ => "running",
    }
}

fn problems_of<'a>(problems: &'a [Problem], object: &SubjectKind, id: &str) -> Vec<&'a Problem> {
    problems.iter().filter(|it| it.object == *object && it.id == id).collect()
}

fn with_problems(mut payload: Value, problems: &[&Problem]) -> Value {
    let texts = problems.iter().take(PROBLEMS_MAX).map(|it| format!("{} {}", it.name, it.text));
    let kinds: BTreeSet<_> = problems.iter().map(|it| &it.kind).collect();
    payload["has_problems"] = (!problems.is_empty()).into();
    payload["problems"] = texts.collect();
    payload["problem_kinds"] = json!(kinds);
    payload
}
