//! Tests of a node that is partitioned from the leader.

use std::{
    sync::atomic::Ordering,
    time::{Duration, Instant},
};

use bramble_cluster::TaskState;
use bramble_planner::timing::{CUT_OFF_AFTER, DOWN_AFTER};

use crate::test_node::{TestNode, pid, session};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_partitioned_node_stops_only_at_most_once_tasks() {
    let (node, mut listener) = TestNode::start().await;
    let agent = node.agent().await;
    let mut leader = session(&mut listener).await;
    let ignores_sigterm = {
        let mut task = node.singleton(3);
        let container = &mut std::sync::Arc::make_mut(&mut task.spec).container;
        container.arguments[1] = "trap '' TERM; while :; do sleep 0.02; done".to_owned();
        task
    };
    let tasks = [node.sleeper(1), node.singleton(2), ignores_sigterm];
    leader.assign(&tasks).await;
    leader.wait_for_state(&tasks, TaskState::Running).await;
    // Heartbeats keep it alive far beyond the limit.
    tokio::time::sleep(CUT_OFF_AFTER * 2).await;
    assert!(pid(agent.supervisor(), 2).is_some());
    leader.acks_heartbeats.store(false, Ordering::SeqCst);
    let partitioned_at = Instant::now();
    let mut containers = agent.supervisor().containers();
    let gone =
        containers.wait_for(|_| [2, 3].iter().all(|it| pid(agent.supervisor(), *it).is_none()));
    tokio::time::timeout(DOWN_AFTER, gone)
        .await
        .expect("stopped before replacements start")
        .expect("the channel is open");
    let elapsed = partitioned_at.elapsed();
    println!("partition -> at-most-once tasks stopped: {elapsed:?}");
    assert!(elapsed >= CUT_OFF_AFTER - Duration::from_millis(250), "{elapsed:?}");
    assert!(pid(agent.supervisor(), 1).is_some(), "other tasks keep running");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_daemon_restart_is_not_a_partition() {
    let (node, mut listener) = TestNode::start().await;
    let agent = node.agent().await;
    let mut leader = session(&mut listener).await;
    let tasks = [node.singleton(1)];
    leader.assign(&tasks).await;
    leader.wait_for_state(&tasks, TaskState::Running).await;
    tokio::time::sleep(Duration::from_millis(500)).await;
    let before = pid(agent.supervisor(), 1);
    agent.shut_down();
    drop((agent, leader));
    let agent = node.agent().await;
    let mut leader = session(&mut listener).await;
    leader.assign_with_version(2, &tasks).await;
    leader.wait_for_state(&tasks, TaskState::Running).await;
    tokio::time::sleep(CUT_OFF_AFTER * 2).await;
    assert_eq!(pid(agent.supervisor(), 1), before);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn at_most_once_tasks_stop_when_the_daemon_hangs() {
    let (node, mut listener) = TestNode::start().await;
    let agent = node.agent().await;
    let mut leader = session(&mut listener).await;
    let tasks = [node.sleeper(1), node.singleton(2)];
    leader.assign(&tasks).await;
    leader.wait_for_state(&tasks, TaskState::Running).await;
    tokio::time::sleep(CUT_OFF_AFTER).await;
    let supervisor = agent.supervisor().clone();
    // The agent stops completely, but the supervisor keeps running.
    agent.shut_down();
    let mut containers = supervisor.containers();
    let gone = containers.wait_for(|_| pid(&supervisor, 2).is_none());
    tokio::time::timeout(DOWN_AFTER, gone)
        .await
        .expect("stopped before replacements start")
        .expect("the channel is open");
    assert!(pid(&supervisor, 1).is_some(), "other tasks keep running");
}
