//! Container metrics, named as in cAdvisor so that existing dashboards work.

use bramble_api_types::service::STACK_LABEL;
use bramble_cluster::{Metric, to_f64};
use bramble_containers::{Process, Usage, now};
use bramble_control::{Control, containers::Subject};

use super::listed::ListedContainer;

/// Maximum number of containers reported; each has about thirty samples.
const MAX_CONTAINERS: usize = 500;
/// Metric labels and the container labels that supply their values.
const LABELS: [(&str, &str); 6] = [
    ("container_label_com_docker_swarm_service_id", "com.docker.swarm.service.id"),
    ("container_label_com_docker_swarm_service_name", "com.docker.swarm.service.name"),
    ("container_label_com_docker_swarm_task_id", "com.docker.swarm.task.id"),
    ("container_label_com_docker_swarm_task_name", "com.docker.swarm.task.name"),
    ("container_label_com_docker_stack_namespace", STACK_LABEL),
    ("container_label_com_docker_compose_project", "com.docker.compose.project"),
];
/// Process states and their kernel codes.
const STATES: [(&str, &str); 4] =
    [("running", "R"), ("sleeping", "SI"), ("stopped", "Tt"), ("uninterruptible", "D")];

/// The network interface counters, in the order in which they are read.
const TRAFFIC: [(&str, &str); 8] = [
    ("receive_bytes", "Bytes received."),
    ("receive_packets", "Packets received."),
    ("receive_errors", "Errors while receiving."),
    ("receive_packets_dropped", "Packets dropped while receiving."),
    ("transmit_bytes", "Bytes transmitted."),
    ("transmit_packets", "Packets transmitted."),
    ("transmit_errors", "Errors while transmitting."),
    ("transmit_packets_dropped", "Packets dropped while transmitting."),
];

/// The resource usage of each running container.
pub(crate) async fn metrics(control: &Control) -> Vec<Metric> {
    let running = Subject::all(control).into_iter().filter_map(|it| Some((it.run()?, it)));
    let mut metrics = Vec::new();
    for (run, subject) in running.take(MAX_CONTAINERS) {
        let listed = ListedContainer::new(control, &subject, crate::view::View::Node);
        let node = control.cluster.node.to_string();
        let (usage, processes) =
            tokio::join!(control.containers.usage(run), control.containers.processes(run));
        metrics.extend(of_container(&labels(&listed, &node), &listed, &usage, &processes));
    }
    metrics
}

fn labels<'a>(listed: &'a ListedContainer, node: &'a str) -> Vec<(&'static str, String)> {
    let mut labels = vec![
        ("id", format!("/docker/{}", listed.id)),
        ("name", listed.name.clone()),
        ("image", listed.image.clone()),
        ("container_label_com_docker_swarm_node_id", node.to_owned()),
    ];
    let present =
        LABELS.iter().filter_map(|(name, label)| Some((*name, listed.labels.get(*label)?)));
    labels.extend(present.map(|(name, value)| (name, value.clone())));
    labels
}

fn of_container(
    labels: &[(&'static str, String)],
    listed: &ListedContainer,
    usage: &Usage,
    processes: &[Process],
) -> Vec<Metric> {
    let labels: Vec<(&str, &str)> = labels.iter().map(|(name, it)| (*name, it.as_str())).collect();
    let with = |name: &'static str, value: &'static str| [&labels[..], &[(name, value)]].concat();
    let memory = |names: [&str; 2]| {
        let found = names.iter().find_map(|name| usage.memory.get(*name));
        found.copied().unwrap_or(0)
    };
    let cached = memory(["file", "total_cache"]);
    let inactive = memory(["inactive_file", "total_inactive_file"]);
    let traffic = |of: fn(&bramble_containers::Traffic) -> u64| usage.disks.values().map(of).sum();
    let seconds = |at: bramble_cluster::Timestamp| to_f64(at.as_millis()) / 1_000.0;
    let counters = [
        ("cpu_usage_seconds", "Total CPU time in seconds.", usage.cpu.as_secs_f64()),
        ("cpu_user_seconds", "User CPU time in seconds.", usage.cpu_in_user_mode.as_secs_f64()),
        ("cpu_system_seconds", "System CPU time in seconds.", usage.cpu_in_kernel.as_secs_f64()),
        ("cpu_cfs_periods", "Elapsed CPU quota periods.", to_f64(usage.periods)),
        (
            "cpu_cfs_throttled_periods",
            "Throttled CPU quota periods.",
            to_f64(usage.throttled_periods),
        ),
        ("fs_reads", "Disk read operations.", to_f64(traffic(|it| it.reads))),
        ("fs_writes", "Disk write operations.", to_f64(traffic(|it| it.writes))),
        ("fs_reads_bytes", "Bytes read from disks.", to_f64(traffic(|it| it.read_bytes))),
        ("fs_writes_bytes", "Bytes written to disks.", to_f64(traffic(|it| it.written_bytes))),
    ]
    .map(|(name, help, value)| {
        Metric::counter(format!("container_{name}_total"), help).with(&labels, value)
    });
    let limit = usage.memory_limit_bytes;
    let gauges = [
        (
            "memory_usage_bytes",
            "Memory usage in bytes, including cache.",
            to_f64(usage.memory_bytes),
        ),
        (
            "memory_working_set_bytes",
            "Working set in bytes.",
            to_f64(usage.memory_bytes.saturating_sub(inactive)),
        ),
        ("memory_rss", "Anonymous memory in bytes.", to_f64(memory(["anon", "total_rss"]))),
        ("memory_cache", "Page cache in bytes.", to_f64(cached)),
        ("spec_memory_limit_bytes", "Memory limit in bytes.", to_f64(limit)),
        ("processes", "Processes and threads.", to_f64(usage.pids)),
        ("start_time_seconds", "Start time in Unix seconds.", seconds(listed.since)),
        ("last_seen", "Time last seen in Unix seconds.", seconds(now())),
    ]
    .map(|(name, help, value)| {
        Metric::gauge(format!("container_{name}"), help).with(&labels, value)
    });
    let mut states = Metric::gauge("container_tasks_state", "Number of processes by state.");
    for (state, codes) in STATES {
        let count = processes.iter().filter(|process| codes.contains(process.state)).count();
        states.add(&with("state", state), to_f64(u64::try_from(count).unwrap_or(u64::MAX)));
    }
    let mut interfaces = TRAFFIC
        .map(|(name, help)| Metric::counter(format!("container_network_{name}_total"), help));
    for (interface, counts) in &usage.interfaces {
        let labels = [&labels[..], &[("interface", interface.as_str())]].concat();
        interfaces.iter_mut().zip(counts).for_each(|(it, count)| it.add(&labels, to_f64(*count)));
    }
    counters.into_iter().chain(gauges).chain([states]).chain(interfaces).collect()
}
