//! The cost of fifty containers. This is not a release build, so the bounds are loose and the
//! measurements are printed.

use std::{fs, time::Instant};

use crate::test_node::{TestNode, children_of};

const CONTAINERS: u128 = 50;

#[tokio::test(flavor = "multi_thread")]
async fn fifty_containers_start_quickly_with_little_supervisor_memory() {
    let node = TestNode::start();
    let supervisor = node.connect().await;
    let (memory_before, children_before) = cost(&node);
    let started_at = Instant::now();
    let mut starts = Vec::new();
    for number in 0..CONTAINERS {
        let (supervisor, request) = (supervisor.clone(), node.shell(number, "exec sleep 1000"));
        starts.push(tokio::spawn(async move {
            let id = request.id;
            supervisor.create(request).await.unwrap();
            supervisor.start(id).await.unwrap();
        }));
    }
    for start in starts {
        start.await.unwrap();
    }
    let elapsed = started_at.elapsed();
    // Let the last helper exit.
    tokio::time::sleep(std::time::Duration::from_millis(200)).await;
    let (memory, children) = cost(&node);
    println!("{CONTAINERS} containers in {elapsed:?}; supervisor: {memory_before} -> {memory} kB");
    assert!(elapsed.as_secs() < 10, "{elapsed:?}");
    assert_eq!(children, children_before + 50, "only container processes remain");
    assert!(memory < memory_before + 2_048, "{memory_before} -> {memory} kB");
}

/// The supervisor's own memory in kB, and its children.
fn cost(node: &TestNode) -> (u64, usize) {
    let supervisor = node.supervisor.id();
    let status = fs::read_to_string(format!("/proc/{supervisor}/status")).unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).unwrap();
    (line.trim().trim_end_matches(" kB").parse().unwrap(), children_of(supervisor).len())
}
