//! A single node bootstraps, commits and restarts.

use std::time::Instant;

use bramble_manager::consensus::{BootstrapError, LogError, StartError};

use crate::test_node::{TestNodes, bootstrap_command, missing, wait_until};

#[test]
fn a_bootstrap_node_leads_commits_and_recovers_its_state() {
    let mut nodes = TestNodes::started(1);
    assert!(nodes.consensus(0).is_dormant());
    assert!(!nodes.directory(0).exists(), "a dormant node has nothing on its disk");
    nodes.bootstrap(0);
    let started_at = Instant::now();
    for service in 0..100 {
        nodes.create(0, service);
    }
    let per_commit = started_at.elapsed() / 100;
    println!("commit latency with one node: {per_commit:?}");
    let before = nodes.state(0);
    nodes.kill(0);
    let started_at = Instant::now();
    nodes.start(0);
    wait_until("the node leads again", || nodes.leadership(0).is_leader_here);
    println!("re-elected after {:?}", started_at.elapsed());
    assert_eq!(nodes.state(0), before);
}

#[test]
fn a_cluster_is_bootstrapped_once() {
    let nodes = TestNodes::started(1);
    nodes.bootstrap(0);
    let again = futures_util::FutureExt::now_or_never(
        nodes.consensus(0).bootstrap(vec![bootstrap_command(0)]),
    );
    assert!(matches!(again, Some(Err(BootstrapError::AlreadyMember))));
}

#[test]
fn entry_timestamps_are_monotonic() {
    let nodes = TestNodes::started(1);
    nodes.bootstrap(0);
    for service in 0..20 {
        nodes.create(0, service);
    }
    let state = nodes.state(0);
    let mut times: Vec<_> =
        state.services().values().map(|service| (service.version, service.created_at)).collect();
    times.sort();
    assert!(times.is_sorted_by_key(|(_, at)| *at));
    assert!(nodes.consensus(0).now() >= times.last().unwrap().1);
}

#[test]
fn a_node_that_leaves_erases_its_state() {
    let nodes = TestNodes::started(1);
    nodes.bootstrap(0);
    nodes.create(0, 1);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime
        .expect("build the runtime")
        .block_on(nodes.consensus(0).leave())
        .expect("leave the cluster");
    assert!(nodes.consensus(0).is_dormant());
    assert!(!nodes.directory(0).exists());
    assert!(nodes.state(0).cluster().is_none());
    nodes.bootstrap(0);
    assert_eq!(missing(&nodes.state(0), [1]).len(), 1);
}

#[test]
fn corruption_before_the_tail_stops_the_node_and_a_torn_tail_does_not() {
    let mut nodes = TestNodes::started(1);
    nodes.bootstrap(0);
    for service in 0..10 {
        nodes.create(0, service);
    }
    nodes.kill(0);
    let path = nodes.directory(0).join("log/0000000000000001.log");
    let valid = std::fs::read(&path).unwrap();
    let end = valid.iter().rposition(|byte| *byte != 0).unwrap();

    let mut corrupt = valid.clone();
    corrupt[end / 2] ^= 0x10;
    std::fs::write(&path, &corrupt).expect("write succeeds");
    let refused = nodes.try_start(0).expect_err("corruption is an error");
    assert!(matches!(refused, StartError::Log(LogError::Damaged { .. })), "{refused}");

    let mut torn = valid.clone();
    torn[end - 3..].fill(0);
    std::fs::write(&path, &torn).expect("write succeeds");
    nodes.start(0);
    wait_until("the node leads again", || nodes.leadership(0).is_leader_here);
    // The last frame held only the commit marker or the last service creation.
    assert!(missing(&nodes.state(0), 0..10).iter().all(|service| *service == 9));
}
