//! Checks metrics against popular dashboards and `promtool`.

use std::{
    env,
    io::Write,
    path::Path,
    process::{Command, Stdio},
};

use crate::lab::{Lab, all_output};

/// The metrics that "Node Exporter Full" queries on its first page and to discover nodes
/// (rfmoz/grafana-dashboards, April 2026).
const NODE_EXPORTER_FULL: &str = r#"
node_uname_info{nodename="board1"}
node_pressure_cpu_waiting_seconds_total
node_pressure_memory_waiting_seconds_total
node_pressure_io_waiting_seconds_total
node_cpu_seconds_total{cpu="0",mode="idle"}
node_cpu_seconds_total{cpu="0",mode="system"}
node_cpu_seconds_total{cpu="0",mode="user"}
node_cpu_seconds_total{cpu="0",mode="iowait"}
node_cpu_seconds_total{cpu="0",mode="irq"}
node_cpu_seconds_total{cpu="0",mode="softirq"}
node_load1
node_memory_MemTotal_bytes
node_memory_MemAvailable_bytes
node_memory_MemFree_bytes
node_memory_Cached_bytes
node_memory_Buffers_bytes
node_memory_SReclaimable_bytes
node_memory_SwapTotal_bytes
node_memory_SwapFree_bytes
node_filesystem_size_bytes{mountpoint="/",device=,fstype=}
node_filesystem_avail_bytes{mountpoint="/",device=,fstype=}
node_network_receive_bytes_total{device=}
node_network_transmit_bytes_total{device=}
node_time_seconds
node_boot_time_seconds
"#;

/// The metrics that swarmprom's node and service dashboards query (stefanprodan/swarmprom, May
/// 2020), except dockerd's internal metrics.
const SWARMPROM: &str = r#"
node_meta{node_id=,node_name="board1",container_label_com_docker_swarm_node_id=}
node_load5
node_memory_Slab_bytes
node_filesystem_size_bytes{mountpoint="/rootfs"}
node_filesystem_free_bytes{mountpoint="/rootfs"}
node_disk_read_bytes_total{device=}
node_disk_written_bytes_total{device=}
node_disk_reads_completed_total{device=}
node_disk_writes_completed_total{device=}
container_last_seen{container_label_com_docker_swarm_node_id=,container_label_com_docker_swarm_service_name="web"}
container_tasks_state{container_label_com_docker_swarm_node_id=,container_label_com_docker_stack_namespace="shop"}
container_cpu_usage_seconds_total{id="/docker/,name="web.,container_label_com_docker_swarm_service_name="web"}
container_memory_usage_bytes{id="/docker/,name="web.}
container_memory_cache{id="/docker/,container_label_com_docker_swarm_service_name="web"}
container_network_receive_bytes_total{container_label_com_docker_swarm_service_name="web"}
container_network_transmit_bytes_total{container_label_com_docker_swarm_service_name="web"}
container_network_receive_bytes_total{id="/"}
container_network_transmit_bytes_total{id="/"}
container_fs_reads_total
container_fs_writes_total
swarm_node_info{node_id=}
engine_daemon_engine_info{kernel=,os=,graphdriver=,version=}
"#;

#[tier::core]
fn every_metric_that_popular_dashboards_query_is_exposed() {
    let lab = Lab::with_whoami(2);
    let stack = "com.docker.stack.namespace=shop";
    let service = ["service", "create", "--name", "web", "--mode", "global", "--container-label"];
    lab.docker(1, &[&service[..], &[stack, "whoami"]].concat());
    let text = read(&lab, "/metrics");
    for expected in NODE_EXPORTER_FULL.lines().chain(SWARMPROM.lines()).filter(|it| !it.is_empty())
    {
        assert!(
            text.lines().any(|line| matches_metric(line, expected)),
            "{expected} is missing:\n{text}"
        );
    }
    assert_eq!(lint(&text), "");
    let all = read(&lab, "/metrics/cluster");
    assert_eq!(lint(&all), "");
    for node in ["board1", "board2"] {
        let expected = format!("node_uname_info{{instance=\"{node}\",nodename=\"{node}\"}}");
        assert!(
            all.lines().any(|line| matches_metric(line, &expected)),
            "{expected} is missing:\n{all}"
        );
    }
    let targets = lab.get(2, "/metrics/targets").expect("the nodes");
    assert_eq!(targets.as_array().map(Vec::len), Some(2), "{targets}");
}

/// Whether a line is a sample of the wanted metric with all of its labels.
fn matches_metric(line: &str, expected: &str) -> bool {
    let (name, labels) = expected.split_once('{').unwrap_or((expected, ""));
    let rest = line.strip_prefix(name).filter(|rest| rest.starts_with(['{', ' ']));
    let labels = labels.trim_end_matches('}').split(',');
    rest.is_some_and(|rest| labels.clone().all(|label| rest.contains(label)))
}

fn read(lab: &Lab, path: &str) -> String {
    let mut curl = Command::new("curl");
    curl.args(["--silent", "--show-error", "--fail", "--unix-socket"]).arg(lab.socket(1));
    let response = curl.arg(format!("http://board{path}")).output().expect("curl is installed");
    assert!(response.status.success(), "{}", all_output(&response));
    String::from_utf8(response.stdout).expect("UTF-8 text")
}

/// The findings of `promtool`, which also objects to node_exporter's own memory metric names.
fn lint(text: &str) -> String {
    let promtool = env::var_os("BRAMBLE_PROMTOOL");
    let promtool = promtool.expect("BRAMBLE_PROMTOOL: use `tests/run fleet`");
    let mut child = Command::new(Path::new(&promtool));
    child.args(["check", "metrics"]).stdin(Stdio::piped());
    let mut child = child.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("promtool");
    let mut input = child.stdin.take().expect("a pipe");
    input.write_all(text.as_bytes()).expect("write the input");
    drop(input);
    let output_text = all_output(&child.wait_with_output().expect("wait for exit"));
    let warnings = output_text.lines().filter(|line| !line.starts_with("node_memory_"));
    warnings.collect::<Vec<_>>().join("\n")
}
