//! Memory, PID and CPU limits are enforced.

use bramble_cluster::{LogDriver, ResourceLimits};
use bramble_containers::ContainerRequest;

use crate::test_node::{TestNode, log, output, run, wait_for_exit};

const MIB: u64 = 1024 * 1024;

fn limited(
    node: &TestNode,
    number: u128,
    line: &str,
    resources: ResourceLimits,
) -> ContainerRequest {
    ContainerRequest { resources, ..node.shell(number, line) }
}

#[tokio::test]
async fn an_oom_kill_is_reported() {
    let node = TestNode::start();
    let supervisor = node.connect().await;
    let resources = ResourceLimits { limit_memory_bytes: 16 * MIB, ..ResourceLimits::default() };
    // `tail` buffers its input until a newline, which never comes.
    let request = limited(&node, 1, "exec tail /dev/zero", resources);
    let exit = run(&supervisor, request).await;
    assert_eq!((exit.code, exit.is_out_of_memory), (137, true));
    let request = limited(&node, 2, "sleep 1000", resources);
    let id = request.id;
    supervisor.create(request).await.unwrap();
    supervisor.start(id).await.unwrap();
    supervisor.signal(id, 9).await.unwrap();
    let exit = wait_for_exit(&supervisor, id).await;
    assert_eq!((exit.code, exit.is_out_of_memory), (137, false));
}

#[tokio::test]
async fn a_container_cannot_have_more_processes_than_its_limit() {
    let node = TestNode::start();
    let supervisor = node.connect().await;
    let resources = ResourceLimits { limit_pids: 5, ..ResourceLimits::default() };
    let line = "for i in 1 2 3 4 5 6 7 8; do sleep 1000 & done; echo all";
    let (_, log) = output(&supervisor, limited(&node, 1, line, resources)).await;
    assert!(log.contains("can't fork") && !log.contains("all"), "{log}");
}

#[tokio::test]
async fn a_container_cannot_exceed_its_cpu_limit() {
    let node = TestNode::start();
    let supervisor = node.connect().await;
    let resources = ResourceLimits { limit_nano_cpus: 200_000_000, ..ResourceLimits::default() };
    // Measures the CPU time used during one second of wall-clock time.
    let line = "busy() { while true; do :; done; }; busy & sleep 1; kill $!; wait; times";
    let started_at = std::time::Instant::now();
    let (_, log) = output(&supervisor, limited(&node, 1, line, resources)).await;
    let seconds: f64 = log
        .split_whitespace()
        .filter_map(|word| word.split_once('m')?.1.trim_end_matches('s').parse::<f64>().ok())
        .sum();
    let share = seconds / started_at.elapsed().as_secs_f64();
    assert!((0.02..0.4).contains(&share), "{share} of a core: {log}");
}

#[tokio::test]
async fn an_invalid_limit_is_rejected_by_field() {
    let node = TestNode::start();
    let supervisor = node.connect().await;
    let resources = ResourceLimits { limit_memory_bytes: 4_096, ..ResourceLimits::default() };
    let error = supervisor.create(limited(&node, 1, "true", resources)).await.unwrap_err();
    assert_eq!(
        error.to_string(),
        "resources.limit_memory_bytes: 4096 is below the minimum of 6 MiB"
    );
}

#[tokio::test]
async fn a_log_flood_does_not_block_and_keeps_the_newest_lines() {
    let node = TestNode::start();
    let supervisor = node.connect().await;
    let line = "i=0; while [ $i -lt 40000 ]; do echo \"$i a line that says nothing\"; \
        i=$((i+1)); done; head -c 100000 /dev/zero | tr '\\0' x; echo; echo last";
    let mut request = node.shell(1, line);
    let options = [("max-size", "256k"), ("max-file", "1")];
    let options = options.map(|(name, value)| (name.to_owned(), value.to_owned()));
    request.log_driver = Some(LogDriver { name: "json-file".to_owned(), options: options.into() });
    let id = request.id;
    supervisor.create(request).await.unwrap();
    supervisor.start(id).await.unwrap();
    assert_eq!(wait_for_exit(&supervisor, id).await.code, 0);
    let directory = node.layout.log(id);
    let bytes: u64 = std::fs::read_dir(directory)
        .unwrap()
        .map(|entry| entry.unwrap().metadata().unwrap().len())
        .sum();
    assert!((128 * 1024..512 * 1024).contains(&bytes), "{bytes} bytes");
    let text = log(&supervisor, id).await;
    assert!(text.ends_with("\nlast\n") && !text.starts_with("0 a line"));
    assert!(text.contains("39999 a line"), "{}", &text[..200]);
}
