//! Changes to the set of voters.

use std::{
    fs,
    time::{Duration, Instant},
};

use bramble_manager::consensus::{ELECTION, VotersError};

use crate::test_node::{TestNodes, create_command, missing, node, wait_until};

#[test]
fn a_removed_voter_erases_its_log_and_can_rejoin() {
    let nodes = TestNodes::with_managers(3);
    let leader = nodes.await_leader();
    nodes.create(leader, 1);
    let demoted = (leader + 1) % 3;
    let others: Vec<usize> = (0..3).filter(|it| *it != demoted).collect();
    nodes.change_voters(leader, others.clone()).expect("the voters changed");
    wait_until("the node is dormant", || nodes.consensus(demoted).is_dormant());
    wait_until("the node has erased its log", || nodes.state(demoted).cluster().is_none());
    assert!(!nodes.directory(demoted).join("snapshot").exists());
    let size: u64 = fs::read_dir(nodes.directory(demoted).join("log"))
        .expect("the log's directory")
        .map(|file| file.unwrap().metadata().unwrap().len())
        .sum();
    assert!(size <= 256 * 1024, "expected only a vote, found {size} bytes");
    nodes.create(demoted, 2);
    nodes.change_voters(leader, 0..3).expect("the voters changed");
    let state = nodes.await_agreement(0..3);
    assert!(missing(&state, [1, 2]).is_empty());
    assert_eq!(nodes.leadership(leader).voters.len(), 3);
}

/// Starts adding two voters over a slow link, and interrupts the change once their votes count.
fn interrupt_voter_change(nodes: &TestNodes) {
    nodes.fabric.delay(node(0), Duration::from_millis(100));
    let (consensus, runtime) = nodes.node_handle(0);
    let mut leadership = consensus.leadership();
    runtime.block_on(async {
        tokio::select! {
            biased;
            _ = leadership.wait_for(|it| it.voters.len() == 3) => {}
            done = consensus.change_voters((0..3).map(node).collect()) => panic!("too late: {done:?}"),
        }
    });
}

/// Regression: their votes counted while they had only a log prefix in which they were not
/// managers. They discarded it when the leader became unreachable, losing quorum permanently.
#[test]
fn new_voters_keep_their_log_if_the_bootstrap_node_becomes_unreachable_while_adding_them() {
    let nodes = TestNodes::started(3);
    nodes.bootstrap(0);
    for service in 0..20 {
        nodes.create(0, service);
    }
    interrupt_voter_change(&nodes);
    nodes.fabric.cut(node(0));
    std::thread::sleep(Duration::from_secs(4));
    assert!((1..3).all(|other| !nodes.consensus(other).is_dormant()));
    nodes.fabric.speed_up(node(0));
    nodes.fabric.heal(node(0));
    wait_until("the node accepts a write", || nodes.propose(0, create_command(20)).is_ok());
    assert!(missing(&nodes.await_agreement(0..3), 0..=20).is_empty());
}

/// Joint consensus needs both voter sets, and the old set is the bootstrap node alone. Regression:
/// a brief loss of leadership left the cluster in that state permanently.
#[test]
fn three_managers_survive_losing_the_bootstrap_node_after_an_interrupted_voter_change() {
    let nodes = TestNodes::started(3);
    nodes.bootstrap(0);
    interrupt_voter_change(&nodes);
    nodes.fabric.speed_up(node(0));
    wait_until("another node leads without node 0", || {
        nodes.fabric.heal(node(0));
        std::thread::sleep(ELECTION.1 * 4);
        nodes.fabric.cut(node(0));
        std::thread::sleep(ELECTION.1 * 4);
        (1..3).any(|other| nodes.leadership(other).is_leader_here)
    });
}

/// The log prefix lists it as the only voter. Regression: it became leader immediately and deposed
/// the real one, repeatedly for a minute.
#[test]
fn a_readmitted_bootstrap_node_does_not_become_leader_from_its_log_prefix() {
    const ITEMS: usize = 50;
    let mut nodes = TestNodes::started(3);
    nodes.bootstrap(0);
    for service in 0..ITEMS {
        nodes.create(0, service);
    }
    nodes.change_voters(0, 0..3).expect("the voters changed");
    nodes.change_voters(0, [1, 2]).expect("the voters changed");
    wait_until("the node is dormant", || nodes.consensus(0).is_dormant());
    let leader = nodes.await_leader();
    let term = nodes.leadership(leader).term;
    nodes.fabric.slow_down(node(0));
    let (consensus, runtime) = nodes.node_handle(leader);
    let all = (0..3).map(node).collect();
    let promotion = runtime.spawn(async move { consensus.change_voters(all).await });
    wait_until("the node has a log prefix", || nodes.leadership(0).voters == [node(0)].into());
    nodes.fabric.cut(node(0));
    for is_restarted in [false, true] {
        if is_restarted {
            nodes.kill(0);
            nodes.start(0);
        }
        std::thread::sleep(ELECTION.1 * 4);
        let leadership = nodes.leadership(0);
        assert_eq!(leadership.voters, [node(0)].into(), "the log has not grown");
        assert!(leadership.leader != Some(node(0)) && leadership.term <= term, "{leadership:?}");
    }
    nodes.fabric.heal(node(0));
    nodes.fabric.speed_up(node(0));
    let _ = runtime.block_on(promotion).unwrap();
    wait_until("the node is a manager again", || nodes.change_voters(leader, 0..3).is_ok());
    assert!(missing(&nodes.await_agreement(0..3), 0..ITEMS).is_empty());
    assert_eq!(nodes.leadership(leader).term, term, "the leader is unchanged");

    // The node is now eligible for election like any other.
    nodes.kill(3 - leader);
    nodes.change_voters(leader, [0, leader]).expect("the voters changed");
    nodes.change_voters(leader, [0]).expect("the voters changed");
    wait_until("the node leads", || nodes.leadership(0).is_leader_here);
    nodes.kill(0);
    nodes.start(0);
    wait_until("the node leads again", || nodes.leadership(0).is_leader_here);
}

#[test]
fn a_new_sole_voter_is_the_leader_before_and_after_a_restart() {
    let mut nodes = TestNodes::started(2);
    nodes.bootstrap(0);
    nodes.create(0, 1);
    nodes.change_voters(0, [1]).expect("the voters changed");
    wait_until("the node leads", || nodes.leadership(1).is_leader_here);
    nodes.kill(0);
    nodes.kill(1);
    nodes.start(1);
    wait_until("the node leads again", || nodes.leadership(1).is_leader_here);
    assert!(missing(&nodes.state(1), [1]).is_empty());
}

#[test]
fn a_leader_transfers_leadership_before_its_removal() {
    let nodes = TestNodes::with_managers(3);
    let leader = nodes.await_leader();
    let others: Vec<usize> = (0..3).filter(|it| *it != leader).collect();
    nodes.change_voters(leader, others.clone()).expect("the voters changed");
    let started_at = Instant::now();
    wait_until("another node leads", || nodes.leader().is_some_and(|it| it != leader));
    println!("a removed leader was replaced after {:?}", started_at.elapsed());
    wait_until("the node is dormant", || nodes.consensus(leader).is_dormant());
    nodes.create(leader, 1);
    assert!(missing(&nodes.await_agreement(others), [1]).is_empty());
}

#[test]
fn a_voter_removed_while_offline_detects_its_removal_on_return() {
    let mut nodes = TestNodes::with_managers(3);
    let leader = nodes.await_leader();
    let offline = (leader + 1) % 3;
    nodes.kill(offline);
    let others: Vec<usize> = (0..3).filter(|it| *it != offline).collect();
    nodes.change_voters(leader, others).expect("the voters changed");
    let term = nodes.leadership(leader).term;
    nodes.start(offline);
    assert!(!nodes.consensus(offline).is_dormant(), "the removal is still undetected");
    wait_until("the node is dormant", || nodes.consensus(offline).is_dormant());
    let leadership = nodes.leadership(leader);
    assert!(leadership.is_leader_here && leadership.term == term, "{leadership:?}");
}

/// It starts no elections, which is how other voters learn of their removal.
#[test]
fn a_voter_removed_while_catching_up_detects_its_removal() {
    let mut nodes = TestNodes::with_managers(3);
    let leader = nodes.await_leader();
    let offline = (leader + 1) % 3;
    nodes.kill(offline);
    fs::write(nodes.directory(offline).join("filling"), "").unwrap();
    let others: Vec<usize> = (0..3).filter(|it| *it != offline).collect();
    nodes.change_voters(leader, others).expect("the voters changed");
    nodes.start(offline);
    wait_until("the node is dormant", || nodes.consensus(offline).is_dormant());
}

#[test]
fn a_dead_manager_is_replaced_by_another_node() {
    let mut nodes = TestNodes::started(4);
    nodes.bootstrap(0);
    nodes.change_voters(0, 0..3).expect("the voters changed");
    let leader = nodes.await_leader();
    let dead = (leader + 1) % 3;
    nodes.kill(dead);
    let started_at = Instant::now();
    let voters: Vec<usize> = (0..4).filter(|it| *it != dead).collect();
    nodes.change_voters(leader, voters.clone()).expect("the voters changed");
    println!("a dead manager was replaced after {:?}", started_at.elapsed());
    nodes.create(leader, 1);
    assert!(missing(&nodes.await_agreement(voters), [1]).is_empty());
}

#[test]
fn an_unreachable_node_does_not_become_a_voter() {
    let nodes = TestNodes::started(2);
    nodes.bootstrap(0);
    nodes.fabric.cut(node(1));
    let started_at = Instant::now();
    let refused = nodes.change_voters(0, 0..2).expect_err("the node does not respond");
    assert!(matches!(refused, VotersError::Lagging { .. }), "{refused}");
    assert!(started_at.elapsed() < Duration::from_secs(30));
    nodes.create(0, 1);
    assert_eq!(nodes.leadership(0).voters.len(), 1);
    nodes.fabric.heal(node(1));
    nodes.change_voters(0, 0..2).unwrap();
    nodes.await_agreement(0..2);
}

/// Regression: it kept receiving the log, including secrets, until the next membership change.
#[test]
fn a_node_erases_its_log_after_an_aborted_promotion() {
    let nodes = TestNodes::started(3);
    nodes.bootstrap(0);
    nodes.fabric.cut(node(2));
    nodes.change_voters(0, 0..3).expect_err("node 2 is unreachable");
    wait_until("node 1 has the log", || nodes.state(1).cluster().is_some());
    wait_until("the node has erased its log", || nodes.state(1).cluster().is_none());
    assert!(nodes.consensus(1).is_dormant());
    assert_eq!(nodes.leadership(0).voters, [node(0)].into());
    nodes.create(0, 1);
}

#[test]
fn a_manager_that_lost_its_log_is_readmitted() {
    let mut nodes = TestNodes::with_managers(3);
    let leader = nodes.await_leader();
    for service in 0..10 {
        nodes.create(leader, service);
    }
    let wiped = (leader + 1) % 3;
    nodes.kill(wiped);
    fs::remove_dir_all(nodes.directory(wiped)).unwrap();
    nodes.start(wiped);
    wait_until("the node is demoted", || nodes.leadership(leader).voters.len() == 2);
    wait_until("the node is a manager again", || match nodes.change_voters(leader, 0..3) {
        Err(VotersError::Busy) => false,
        changed => changed.map(|()| true).expect("the voters changed"),
    });
    assert!(missing(&nodes.await_agreement(0..3), 0..10).is_empty());
}

#[test]
fn only_the_leader_changes_the_voters() {
    let nodes = TestNodes::with_managers(3);
    let follower = (nodes.await_leader() + 1) % 3;
    let refused = nodes.change_voters(follower, 0..2).expect_err("the node does not lead");
    assert!(matches!(refused, VotersError::NotLeader), "{refused}");
    let leader = nodes.await_leader();
    let refused = nodes.change_voters(leader, []).expect_err("the voter set is empty");
    assert!(matches!(refused, VotersError::Empty), "{refused}");
}
