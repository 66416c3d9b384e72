//! The contents of the node, service and task lists.

use std::time::Duration;

use bramble_api_types::{
    enum_names::{Availability, NodeState, PortProtocol, TaskState, UpdateState},
    live::{Node, Readings, Service, Task},
};

use super::{
    cluster::{Cluster, missing_tasks},
    list::{Cell, Column, List, Row, Severity},
};
use crate::command::human::{binary_size, image_without_digest, short_duration};

const fn column(title: &'static str, drop_priority: u8, is_sortable: bool) -> Column {
    Column { title, drop_priority, is_sortable }
}

const NODES: &[Column] = &[
    column("NODE", 0, false),
    column("ROLE", 6, false),
    column("CPU", 2, true),
    column("MEMORY", 4, true),
    column("TEMP", 3, true),
    column("DISK", 7, true),
    column("TASKS", 5, true),
    column("UPTIME", 8, true),
    column("STATE", 1, false),
];

const SERVICES: &[Column] = &[
    column("SERVICE", 0, false),
    column("RUNS", 1, true),
    column("PORTS", 3, false),
    column("UPDATE", 4, false),
    column("IMAGE", 2, false),
];

/// While a service has a problem, the wide last column describes it.
const SERVICES_WITH_PROBLEMS: &[Column] =
    &[SERVICES[0], SERVICES[1], SERVICES[2], SERVICES[3], column("PROBLEM", 2, false)];
const TASKS: &[Column] = &[
    column("TASK", 0, false),
    column("STATE", 1, false),
    column("FOR", 4, true),
    column("NODE", 2, false),
    column("WHY", 3, false),
];

/// The node or service whose tasks are listed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Subject {
    Node(String),
    Service(String),
}

/// All nodes, sorted by a column.
pub(super) fn nodes(cluster: &Cluster, now: u64, sort_column: usize) -> List {
    let nodes = cluster.nodes.values().filter(|node| !node.has_left);
    let rows = nodes.map(|node| {
        let readings = cluster.readings.get(&node.id).filter(|_| node.state == NodeState::Ready);
        let is_on_node = |task: &&Task| task.board.as_deref() == Some(node.id.as_str());
        let tasks = cluster.current_tasks().filter(is_on_node).count();
        let [cpu, memory, temperature, disk, uptime] = readings.map(meters).unwrap_or_default();
        let tasks = number(tasks);
        let (name, role) = (Cell::new(&node.name), Cell::new(node.role.as_str()));
        let state = state(node, now);
        let cells = vec![name, role, cpu, memory, temperature, disk, tasks, uptime, state];
        Row { id: node.id.clone(), cells }
    });
    List::new("NODE", NODES, rows.collect(), sort_column)
}

fn meters(readings: &Readings) -> [Cell; 5] {
    let temperature = readings.temperature_celsius.map(|degrees| {
        let severity = if degrees >= 80.0 { Severity::Bad } else { Severity::Plain };
        Cell::new(format!("{degrees:.0}°C")).with_sort_key(degrees).with_severity(severity)
    });
    let uptime = Duration::from_secs(readings.uptime_seconds);
    [
        percent(readings.cpu_percent, ""),
        share(readings.memory_used_bytes, readings.memory_total_bytes),
        temperature.unwrap_or_default(),
        share(readings.disk_used_bytes, readings.disk_total_bytes),
        Cell::new(short_duration(uptime)).with_sort_key(uptime.as_secs_f64()),
    ]
}

#[expect(clippy::cast_precision_loss, reason = "two digits are shown")]
fn share(used: u64, total: u64) -> Cell {
    let share = 100.0 * used as f64 / total.max(1) as f64;
    percent(share, &format!(" of {}", binary_size(total)))
}

fn percent(percent: f64, suffix: &str) -> Cell {
    let severity = if percent >= 90.0 { Severity::Warning } else { Severity::Plain };
    Cell::new(format!("{percent:>3.0}%{suffix}")).with_sort_key(percent).with_severity(severity)
}

#[expect(clippy::cast_precision_loss, reason = "counts are small")]
fn number(number: usize) -> Cell {
    Cell::new(number.to_string()).with_sort_key(number as f64)
}

/// Describes a node's state.
fn state(node: &Node, now: u64) -> Cell {
    if node.state != NodeState::Ready {
        let downtime = short_duration(since(node.since, now));
        return Cell::new(format!("down {downtime}")).with_severity(Severity::Bad);
    }
    let mut notes = Vec::new();
    match node.availability {
        Availability::Drain => notes.push("drained"),
        Availability::Pause => notes.push("paused"),
        _ => {}
    }
    notes.extend(node.problems.as_deref());
    let severity = if node.problems.is_some() { Severity::Warning } else { Severity::Plain };
    match notes.is_empty() {
        true => Cell::new("ready").with_severity(Severity::Quiet),
        false => Cell::new(notes.join("; ")).with_severity(severity),
    }
}

/// All services, sorted by a column.
pub(super) fn services(cluster: &Cluster, sort_column: usize) -> List {
    let has_problems = cluster.services.values().any(|it| cluster.problem(it).is_some());
    let rows = cluster.services.values().map(|service| {
        let ports = service.ports.iter().map(|port| match &port.protocol {
            PortProtocol::Tcp => port.published.to_string(),
            protocol => format!("{}/{protocol}", port.published),
        });
        let update =
            service.update.as_ref().filter(|update| update.state != UpdateState::Completed);
        let update = update.map_or_else(Cell::default, |update| {
            let severity = if update.state.is_paused() { Severity::Bad } else { Severity::Plain };
            Cell::new(update.state.as_str().replace('_', " ")).with_severity(severity)
        });
        let last = match cluster.problem(service) {
            Some(problem) => Cell::new(&problem.text).with_severity(Severity::Bad),
            None if has_problems => Cell::default(),
            None => Cell::new(image_without_digest(&service.image)).with_severity(Severity::Quiet),
        };
        let ports = Cell::new(ports.collect::<Vec<_>>().join(" "));
        let cells = vec![Cell::new(&service.name), replicas(service), ports, update, last];
        Row { id: service.id.clone(), cells }
    });
    let columns = if has_problems { SERVICES_WITH_PROBLEMS } else { SERVICES };
    List::new("SERVICE", columns, rows.collect(), sort_column)
}

fn replicas(service: &Service) -> Cell {
    if service.mode.is_job() {
        return Cell::new(format!("{} done", service.completed));
    }
    let missing = missing_tasks(service);
    let severity = if missing > 0 { Severity::Bad } else { Severity::Plain };
    let text = format!("{} of {}", service.running, service.desired);
    Cell::new(text).with_sort_key(number(missing).sort_key).with_severity(severity)
}

/// The tasks of a node or service, sorted by a column.
pub(super) fn tasks(
    cluster: &Cluster,
    subject: Option<&Subject>,
    now: u64,
    sort_column: usize,
) -> List {
    let title = match subject {
        Some(Subject::Node(id)) => format!("TASK ON {}", cluster.node_name(id)),
        Some(Subject::Service(id)) => {
            format!("TASK OF {}", cluster.services.get(id).map_or(id, |service| &service.name))
        }
        None => "TASK".to_owned(),
    };
    let is_selected = |task: &&Task| match subject {
        Some(Subject::Node(id)) => task.board.as_ref() == Some(id),
        Some(Subject::Service(id)) => task.service == *id,
        None => false,
    };
    let rows = cluster.current_tasks().filter(is_selected).map(|task| {
        let elapsed = since(task.since, now);
        let severity = match task.state {
            TaskState::Running | TaskState::Complete => Severity::Plain,
            TaskState::Failed | TaskState::Rejected | TaskState::Orphaned => Severity::Bad,
            _ => Severity::Warning,
        };
        let node = task.board.as_deref().map_or("", |id| cluster.node_name(id));
        let reason = if task.error.is_empty() { &task.message } else { &task.error };
        let cells = vec![
            Cell::new(format!("{}.{}", task.name, cluster.node_name(&task.slot))),
            Cell::new(task.state.as_str()).with_severity(severity),
            // Newest first.
            Cell::new(short_duration(elapsed)).with_sort_key(-elapsed.as_secs_f64()),
            Cell::new(node),
            Cell::new(reason).with_severity(if task.error.is_empty() {
                Severity::Quiet
            } else {
                Severity::Bad
            }),
        ];
        Row { id: task.id.clone(), cells }
    });
    List::new(title, TASKS, rows.collect(), sort_column)
}

fn since(then: u64, now: u64) -> Duration {
    Duration::from_millis(now.saturating_sub(then))
}
