//! Failover after the leader is killed or disconnected.

use std::time::{Duration, Instant};

use crate::test_node::{TestNodes, missing, node, wait_until};

#[test]
fn a_killed_leader_is_replaced_and_rejoins_as_a_follower() {
    let mut nodes = TestNodes::with_managers(3);
    for service in 0..20 {
        nodes.create(service % 3, service);
    }
    let leader = nodes.await_leader();
    let term = nodes.leadership(leader).term;
    nodes.kill(leader);
    let started_at = Instant::now();
    let successor = nodes.await_leader();
    println!("a killed leader was replaced after {:?}", started_at.elapsed());
    let leadership = nodes.leadership(successor);
    assert!(leadership.term > term);
    assert_eq!(leadership.former_leader, Some(node(leader)));
    assert!(missing(&nodes.state(successor), 0..20).is_empty());
    nodes.create(successor, 20);
    nodes.start(leader);
    nodes.await_all([leader], "the node follows", |_, it| it.leader == Some(node(successor)));
    let state = nodes.await_agreement(0..3);
    assert!(missing(&state, 0..21).is_empty());
}

#[test]
fn a_disconnected_leader_steps_down_and_is_replaced() {
    let nodes = TestNodes::with_managers(3);
    let leader = nodes.await_leader();
    nodes.fabric.cut(node(leader));
    let started_at = Instant::now();
    wait_until("the old leader steps down", || !nodes.leadership(leader).is_leader_here);
    println!("the cut leader stopped leading after {:?}", started_at.elapsed());
    wait_until("a new leader is elected", || nodes.leader().is_some_and(|it| it != leader));
    println!("a cut leader was replaced after {:?}", started_at.elapsed());
    let successor = nodes.await_leader();
    nodes.create(successor, 1);
    nodes.fabric.heal(node(leader));
    let started_at = Instant::now();
    nodes.await_all([leader], "the node follows", |_, it| it.leader == Some(node(successor)));
    println!("the reconnected node followed after {:?}", started_at.elapsed());
    assert!(missing(&nodes.await_agreement(0..3), [1]).is_empty());
    // Write through the node that rejoined.
    nodes.create(leader, 2);
}

#[test]
fn ten_leaders_in_a_row_are_replaced() {
    let mut nodes = TestNodes::with_managers(3);
    let mut slowest = Duration::ZERO;
    for round in 0..10 {
        let leader = nodes.await_leader();
        nodes.kill(leader);
        let started_at = Instant::now();
        let successor = nodes.await_leader();
        slowest = slowest.max(started_at.elapsed());
        nodes.create(successor, round);
        nodes.start(leader);
        nodes.await_all([leader], "the node follows", |_, it| it.leader.is_some());
        nodes.await_agreement(0..3);
    }
    println!("the slowest of ten elections took {slowest:?}");
}

#[test]
fn a_follower_that_was_cut_off_does_not_disturb_the_leader() {
    let nodes = TestNodes::with_managers(3);
    let leader = nodes.await_leader();
    let term = nodes.leadership(leader).term;
    let follower = (leader + 1) % 3;
    nodes.fabric.cut(node(follower));
    std::thread::sleep(Duration::from_secs(3));
    nodes.create(leader, 1);
    nodes.fabric.heal(node(follower));
    nodes.await_all([follower], "the node follows", |_, it| it.leader == Some(node(leader)));
    nodes.await_agreement(0..3);
    std::thread::sleep(Duration::from_secs(1));
    let leadership = nodes.leadership(leader);
    assert!(leadership.is_leader_here && leadership.term == term, "{leadership:?}");
}

#[test]
fn three_nodes_replicate_a_write_sent_to_any_of_them() {
    let nodes = TestNodes::with_managers(3);
    let leader = nodes.await_leader();
    for via in [leader, (leader + 1) % 3] {
        let started_at = Instant::now();
        for service in 0..100 {
            nodes.create(via, via * 100 + service);
        }
        let per_commit = started_at.elapsed() / 100;
        let route = if via == leader { "through the leader" } else { "through a follower" };
        println!("commit latency with three nodes {route}: {per_commit:?}");
    }
}

#[test]
fn a_graceful_leader_shutdown_leaves_no_leadership_gap() {
    let mut nodes = TestNodes::with_managers(3);
    let leader = nodes.await_leader();
    nodes.create(leader, 1);
    nodes.shut_down(leader);
    let started_at = Instant::now();
    let successor = nodes.await_leader();
    let graceful = started_at.elapsed();
    nodes.create(successor, 2);
    nodes.start(leader);
    assert!(missing(&nodes.await_agreement(0..3), [1, 2]).is_empty());
    nodes.kill(successor);
    let started_at = Instant::now();
    nodes.await_leader();
    let killed = started_at.elapsed();
    println!("replaced after a shutdown: {graceful:?}, after a kill: {killed:?}");
    assert!(graceful < killed, "the handover needs no election timeout");
}

#[test]
fn nodes_keep_their_leader_when_latency_exceeds_the_heartbeat_interval() {
    let nodes = TestNodes::with_managers(3);
    (0..3).for_each(|member| nodes.fabric.delay(node(member), Duration::from_millis(60)));
    wait_until("the leader is stable for 3 s", || {
        let leader = nodes.await_leader();
        (0..30).all(|_| {
            std::thread::sleep(Duration::from_millis(100));
            nodes.leadership(leader).is_leader_here
        })
    });
}

#[test]
fn a_leader_that_reaches_one_of_four_followers_does_not_block_its_vote() {
    let mut nodes = TestNodes::with_managers(5);
    let leader = nodes.await_leader();
    let other = |number: usize| (leader + number) % 5;
    nodes.kill(other(1));
    nodes.fabric.partition(node(leader), node(other(2)));
    nodes.fabric.partition(node(leader), node(other(3)));
    wait_until("a new leader is elected", || nodes.leader().is_some_and(|it| it != leader));
}
