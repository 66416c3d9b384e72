//! The contents of the node, service and task lists.

use std::time::Duration;

use bramble_api_types::live::{Node, Readings, Service, Task};

use super::{
    cluster::{Cluster, lacks},
    list::{Cell, Column, List, Row, Tone},
};
use crate::command::human::{binary_size, image_without_digest, short_duration};

const fn column(title: &'static str, expendable: u8, has_order: bool) -> Column {
    Column { title, expendable, has_order }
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
pub(super) fn nodes(cluster: &Cluster, now: u64, order: usize) -> List {
    let nodes = cluster.nodes.values().filter(|node| !node.has_left);
    let rows = nodes.map(|node| {
        let readings = cluster.readings.get(&node.id).filter(|_| node.state == "ready");
        let on_it = |task: &&Task| task.board.as_deref() == Some(node.id.as_str());
        let tasks = cluster.current_tasks().filter(on_it).count();
        let [cpu, memory, temperature, disk, uptime] = readings.map(meters).unwrap_or_default();
        let tasks = number(tasks);
        let (name, role) = (Cell::new(&node.name), Cell::new(&node.role));
        let state = state(node, now);
        let cells = vec![name, role, cpu, memory, temperature, disk, tasks, uptime, state];
        Row { id: node.id.clone(), cells }
    });
    List::new("NODE", NODES, rows.collect(), order)
}

fn meters(readings: &Readings) -> [Cell; 5] {
    let temperature = readings.temperature_celsius.map(|degrees| {
        let tone = if degrees >= 80.0 { Tone::Bad } else { Tone::Plain };
        Cell::new(format!("{degrees:.0}°C")).weighing(degrees).toned(tone)
    });
    let uptime = Duration::from_secs(readings.uptime_seconds);
    [
        percent(readings.cpu_percent, ""),
        share(readings.memory_used_bytes, readings.memory_total_bytes),
        temperature.unwrap_or_default(),
        share(readings.disk_used_bytes, readings.disk_total_bytes),
        Cell::new(short_duration(uptime)).weighing(uptime.as_secs_f64()),
    ]
}

#[expect(clippy::cast_precision_loss, reason = "two digits are shown")]
fn share(used: u64, total: u64) -> Cell {
    let share = 100.0 * used as f64 / total.max(1) as f64;
    percent(share, &format!(" of {}", binary_size(total)))
}

fn percent(percent: f64, of: &str) -> Cell {
    let tone = if percent >= 90.0 { Tone::Warning } else { Tone::Plain };
    Cell::new(format!("{percent:>3.0}%{of}")).weighing(percent).toned(tone)
}

#[expect(clippy::cast_precision_loss, reason = "counts are small")]
fn number(number: usize) -> Cell {
    Cell::new(number.to_string()).weighing(number as f64)
}

/// Describes a node's state.
fn state(node: &Node, now: u64) -> Cell {
    if node.state != "ready" {
        let silence = short_duration(since(node.since, now));
        return Cell::new(format!("down {silence}")).toned(Tone::Bad);
    }
    let mut printed = Vec::new();
    match node.availability.as_str() {
        "drain" => printed.push("drained"),
        "pause" => printed.push("paused"),
        _ => {}
    }
    printed.extend(node.problems.as_deref());
    let tone = if node.problems.is_some() { Tone::Warning } else { Tone::Plain };
    match printed.is_empty() {
        true => Cell::new("ready").toned(Tone::Quiet),
        false => Cell::new(printed.join("; ")).toned(tone),
    }
}

/// All services, sorted by a column.
pub(super) fn services(cluster: &Cluster, order: usize) -> List {
    let has_problems = cluster.services.values().any(|it| cluster.problem(it).is_some());
    let rows = cluster.services.values().map(|service| {
        let ports = service.ports.iter().map(|port| match port.protocol.as_str() {
            "tcp" => port.published.to_string(),
            protocol => format!("{}/{protocol}", port.published),
        });
        let update = service.update.as_ref().filter(|update| update.state != "completed");
        let update = update.map_or_else(Cell::default, |update| {
            let tone = if update.state.ends_with("paused") { Tone::Bad } else { Tone::Plain };
            Cell::new(update.state.replace('_', " ")).toned(tone)
        });
        let last = match cluster.problem(service) {
            Some(problem) => Cell::new(&problem.text).toned(Tone::Bad),
            None if has_problems => Cell::default(),
            None => Cell::new(image_without_digest(&service.image)).toned(Tone::Quiet),
        };
        let ports = Cell::new(ports.collect::<Vec<_>>().join(" "));
        let cells = vec![Cell::new(&service.name), replicas(service), ports, update, last];
        Row { id: service.id.clone(), cells }
    });
    let columns = if has_problems { SERVICES_WITH_PROBLEMS } else { SERVICES };
    List::new("SERVICE", columns, rows.collect(), order)
}

fn replicas(service: &Service) -> Cell {
    if service.mode.ends_with("job") {
        return Cell::new(format!("{} done", service.completed));
    }
    let lacking = lacks(service);
    let tone = if lacking > 0 { Tone::Bad } else { Tone::Plain };
    let text = format!("{} of {}", service.running, service.desired);
    Cell::new(text).weighing(number(lacking).weight).toned(tone)
}

/// The tasks of a node or service, sorted by a column.
pub(super) fn tasks(cluster: &Cluster, subject: Option<&Subject>, now: u64, order: usize) -> List {
    let title = match subject {
        Some(Subject::Node(id)) => format!("TASK ON {}", cluster.node_name(id)),
        Some(Subject::Service(id)) => {
            format!("TASK OF {}", cluster.services.get(id).map_or(id, |service| &service.name))
        }
        None => "TASK".to_owned(),
    };
    let is_meant = |task: &&Task| match subject {
        Some(Subject::Node(id)) => task.board.as_ref() == Some(id),
        Some(Subject::Service(id)) => task.service == *id,
        None => false,
    };
    let rows = cluster.current_tasks().filter(is_meant).map(|task| {
        let elapsed = since(task.since, now);
        let tone = match task.state.as_str() {
            "running" | "complete" => Tone::Plain,
            "failed" | "rejected" | "orphaned" => Tone::Bad,
            _ => Tone::Warning,
        };
        let node = task.board.as_deref().map_or("", |id| cluster.node_name(id));
        let why = if task.error.is_empty() { &task.message } else { &task.error };
        let cells = vec![
            Cell::new(format!("{}.{}", task.name, cluster.node_name(&task.slot))),
            Cell::new(&task.state).toned(tone),
            // Newest first.
            Cell::new(short_duration(elapsed)).weighing(-elapsed.as_secs_f64()),
            Cell::new(node),
            Cell::new(why).toned(if task.error.is_empty() { Tone::Quiet } else { Tone::Bad }),
        ];
        Row { id: task.id.clone(), cells }
    });
    List::new(title, TASKS, rows.collect(), order)
}

fn since(then: u64, now: u64) -> Duration {
    Duration::from_millis(now.saturating_sub(then))
}
