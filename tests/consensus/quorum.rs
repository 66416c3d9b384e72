//! Quorum loss.

use std::time::{Duration, Instant};

use bramble_manager::consensus::ProposeError;

use crate::test_node::{TIMEOUT, TestNodes, create_command, missing, node, wait_until};

/// Asserts that a proposal fails promptly with a clear error.
fn assert_no_quorum(nodes: &TestNodes, via: usize, service: usize) {
    let started_at = Instant::now();
    let error = nodes.propose(via, create_command(service)).expect_err("there is no quorum");
    println!("refused after {:?}: {error}", started_at.elapsed());
    assert!(started_at.elapsed() < TIMEOUT, "{:?}", started_at.elapsed());
    assert_eq!(error.to_string(), "no quorum: 1 of 3 managers reachable");
}

#[test]
fn a_leader_without_a_quorum_rejects_writes_immediately_and_still_serves_reads() {
    let mut nodes = TestNodes::with_managers(3);
    let leader = nodes.await_leader();
    nodes.create(leader, 1);
    for other in (0..3).filter(|it| *it != leader) {
        nodes.kill(other);
    }
    wait_until("the node detects the lost quorum", || {
        nodes.leadership(leader).reachable.len() == 1 && nodes.leadership(leader).leader.is_none()
    });
    assert_no_quorum(&nodes, leader, 2);
    let age = nodes.leadership(leader).state_age();
    std::thread::sleep(Duration::from_millis(300));
    assert!(nodes.leadership(leader).state_age() >= age + Duration::from_millis(300));
    assert!(missing(&nodes.state(leader), [1]).is_empty(), "reads still work");
    let other = (leader + 1) % 3;
    nodes.start(other);
    let started_at = Instant::now();
    wait_until("there is a quorum", || nodes.leader().is_some());
    println!("a quorum again after {:?}", started_at.elapsed());
    let leader = nodes.await_leader();
    nodes.create(leader, 3);
    assert_eq!(nodes.leadership(leader).state_age(), Duration::ZERO);
}

#[test]
fn a_follower_without_a_quorum_rejects_writes_immediately() {
    let mut nodes = TestNodes::with_managers(3);
    let leader = nodes.await_leader();
    nodes.create(leader, 1);
    let survivor = (leader + 1) % 3;
    nodes.await_agreement(0..3);
    for other in (0..3).filter(|it| *it != survivor) {
        nodes.kill(other);
    }
    wait_until("the node detects the lost quorum", || {
        nodes.leadership(survivor).reachable.len() == 1
            && nodes.leadership(survivor).leader.is_none()
    });
    assert_no_quorum(&nodes, survivor, 2);
    assert!(missing(&nodes.state(survivor), [1]).is_empty(), "reads still work");
    assert!(nodes.leadership(survivor).state_age() > Duration::ZERO);
}

#[test]
fn an_in_flight_write_fails_when_the_quorum_is_lost() {
    let nodes = TestNodes::with_managers(3);
    let leader = nodes.await_leader();
    for other in (0..3).filter(|it| *it != leader) {
        nodes.fabric.cut(node(other));
    }
    // The leader has not noticed yet and accepts the proposal.
    let started_at = Instant::now();
    let error = nodes.propose(leader, create_command(1)).expect_err("there is no quorum");
    println!("refused after {:?}: {error}", started_at.elapsed());
    assert!(started_at.elapsed() < TIMEOUT, "{:?}", started_at.elapsed());
    let expected = ProposeError::NoQuorum { reachable: 1, managers: 3, may_apply: true };
    assert_eq!(error, expected);
    for other in (0..3).filter(|it| *it != leader) {
        nodes.fabric.heal(node(other));
    }
    let leader = nodes.await_leader();
    nodes.create(leader, 2);
    assert!(missing(&nodes.await_agreement(0..3), [2]).is_empty());
}

#[test]
fn a_node_that_restarts_without_a_quorum_keeps_its_state() {
    let mut nodes = TestNodes::with_managers(3);
    let leader = nodes.await_leader();
    for service in 0..10 {
        nodes.create(leader, service);
    }
    nodes.await_agreement(0..3);
    let follower = (leader + 1) % 3;
    for node in 0..3 {
        nodes.kill(node);
    }
    nodes.start(follower);
    // The last commit may be missing, because no later entry records it; so may one more, if the
    // follower learned of that commit after the last entry.
    assert!(missing(&nodes.state(follower), 0..8).is_empty());
    assert!(nodes.state(follower).cluster().is_some());
    wait_until("the node reports the lost quorum", || {
        nodes.leadership(follower).quorum_lost.is_some()
    });
}

#[test]
fn a_surviving_manager_forces_a_new_cluster_and_readmits_returning_nodes() {
    let mut nodes = TestNodes::with_managers(3);
    let leader = nodes.await_leader();
    nodes.create(leader, 1);
    nodes.await_agreement(0..3);
    let (survivor, returning) = ((leader + 1) % 3, (leader + 2) % 3);
    nodes.await_complete_log(survivor);
    for other in [leader, returning] {
        nodes.kill(other);
    }
    wait_until("the node detects the lost quorum", || nodes.leadership(survivor).leader.is_none());
    nodes.force_new_cluster(survivor);
    assert_eq!(nodes.await_leader(), survivor);
    nodes.create(survivor, 2);
    nodes.kill(survivor);
    nodes.start(survivor);
    assert_eq!(nodes.await_leader(), survivor, "this survives a restart");
    assert!(missing(&nodes.state(survivor), [1, 2]).is_empty());
    nodes.start(returning);
    wait_until("the node detects its removal as a manager", || {
        nodes.consensus(returning).is_dormant()
    });
    nodes.change_voters(survivor, [survivor, returning]).expect("the voters changed");
    assert!(missing(&nodes.await_agreement([survivor, returning]), [1, 2]).is_empty());
}

#[test]
fn a_worker_proposes_through_any_reachable_manager() {
    let mut nodes = TestNodes::started(4);
    nodes.bootstrap(0);
    nodes.change_voters(0, 0..3).expect("the voters changed");
    let worker = 3;
    assert!(nodes.consensus(worker).is_dormant());
    nodes.create(worker, 1);
    let leader = nodes.await_leader();
    nodes.kill(leader);
    let successor = nodes.await_leader();
    nodes.create(worker, 2);
    assert!(missing(&nodes.state(successor), [1, 2]).is_empty());
    for other in (0..3).filter(|it| *it != leader && *it != successor) {
        nodes.kill(other);
    }
    wait_until("the node detects the lost quorum", || {
        nodes.leadership(successor).leader.is_none()
            && nodes.leadership(successor).reachable.len() == 1
    });
    assert_no_quorum(&nodes, worker, 3);
}
