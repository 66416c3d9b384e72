//! Quorum loss.

use std::time::{Duration, Instant};

use bramble_manager::consensus::ProposeError;

use crate::board::{Boards, TIMEOUT, creation, missing, node, wait_until};

/// Asserts that a proposal fails promptly with a clear error.
fn assert_no_quorum(boards: &Boards, through: usize, service: usize) {
    let began = Instant::now();
    let error = boards.propose(through, creation(service)).expect_err("there is no quorum");
    println!("refused after {:?}: {error}", began.elapsed());
    assert!(began.elapsed() < TIMEOUT, "{:?}", began.elapsed());
    assert_eq!(error.to_string(), "no quorum: 1 of 3 managers reachable");
}

#[test]
fn a_leader_without_a_quorum_rejects_writes_immediately_and_still_serves_reads() {
    let mut boards = Boards::managing(3);
    let leader = boards.await_leader();
    boards.create(leader, 1);
    for other in (0..3).filter(|it| *it != leader) {
        boards.kill(other);
    }
    wait_until("it detects the lost quorum", || {
        boards.leadership(leader).reachable.len() == 1 && boards.leadership(leader).leader.is_none()
    });
    assert_no_quorum(&boards, leader, 2);
    let age = boards.leadership(leader).state_age();
    std::thread::sleep(Duration::from_millis(300));
    assert!(boards.leadership(leader).state_age() >= age + Duration::from_millis(300));
    assert!(missing(&boards.state(leader), [1]).is_empty(), "reads still work");
    let other = (leader + 1) % 3;
    boards.start(other);
    let began = Instant::now();
    wait_until("there is a quorum", || boards.leader().is_some());
    println!("a quorum again after {:?}", began.elapsed());
    let leader = boards.await_leader();
    boards.create(leader, 3);
    assert_eq!(boards.leadership(leader).state_age(), Duration::ZERO);
}

#[test]
fn a_follower_without_a_quorum_rejects_writes_immediately() {
    let mut boards = Boards::managing(3);
    let leader = boards.await_leader();
    boards.create(leader, 1);
    let alone = (leader + 1) % 3;
    boards.await_agreement(0..3);
    for other in (0..3).filter(|it| *it != alone) {
        boards.kill(other);
    }
    wait_until("it detects the lost quorum", || {
        boards.leadership(alone).reachable.len() == 1 && boards.leadership(alone).leader.is_none()
    });
    assert_no_quorum(&boards, alone, 2);
    assert!(missing(&boards.state(alone), [1]).is_empty(), "reads still work");
    assert!(boards.leadership(alone).state_age() > Duration::ZERO);
}

#[test]
fn an_in_flight_write_fails_when_the_quorum_is_lost() {
    let boards = Boards::managing(3);
    let leader = boards.await_leader();
    for other in (0..3).filter(|it| *it != leader) {
        boards.fabric.cut(node(other));
    }
    // The leader has not noticed yet and accepts the proposal.
    let began = Instant::now();
    let error = boards.propose(leader, creation(1)).expect_err("there is no quorum");
    println!("refused after {:?}: {error}", began.elapsed());
    assert!(began.elapsed() < TIMEOUT, "{:?}", began.elapsed());
    let expected = ProposeError::NoQuorum { reachable: 1, managers: 3, may_apply: true };
    assert_eq!(error, expected);
    for other in (0..3).filter(|it| *it != leader) {
        boards.fabric.heal(node(other));
    }
    let leader = boards.await_leader();
    boards.create(leader, 2);
    assert!(missing(&boards.await_agreement(0..3), [2]).is_empty());
}

#[test]
fn a_node_that_restarts_without_a_quorum_keeps_its_state() {
    let mut boards = Boards::managing(3);
    let leader = boards.await_leader();
    for service in 0..10 {
        boards.create(leader, service);
    }
    boards.await_agreement(0..3);
    let follower = (leader + 1) % 3;
    for board in 0..3 {
        boards.kill(board);
    }
    boards.start(follower);
    // The last commit may be missing, because no later entry records it; so may one more, if the
    // follower learned of that commit after the last entry.
    assert!(missing(&boards.state(follower), 0..8).is_empty());
    assert!(boards.state(follower).cluster().is_some());
    wait_until("it reports the lost quorum", || boards.leadership(follower).quorum_lost.is_some());
}

#[test]
fn a_surviving_manager_forces_a_new_cluster_and_readmits_returning_nodes() {
    let mut boards = Boards::managing(3);
    let leader = boards.await_leader();
    boards.create(leader, 1);
    boards.await_agreement(0..3);
    let (alone, returning) = ((leader + 1) % 3, (leader + 2) % 3);
    for other in [leader, returning] {
        boards.kill(other);
    }
    wait_until("it detects the lost quorum", || boards.leadership(alone).leader.is_none());
    boards.go_on_alone(alone);
    assert_eq!(boards.await_leader(), alone);
    boards.create(alone, 2);
    boards.kill(alone);
    boards.start(alone);
    assert_eq!(boards.await_leader(), alone, "this survives a restart");
    assert!(missing(&boards.state(alone), [1, 2]).is_empty());
    boards.start(returning);
    wait_until("it detects its removal as a manager", || boards.consensus(returning).is_dormant());
    boards.change_voters(alone, [alone, returning]).expect("the voters changed");
    assert!(missing(&boards.await_agreement([alone, returning]), [1, 2]).is_empty());
}

#[test]
fn a_worker_proposes_through_any_reachable_manager() {
    let mut boards = Boards::started(4);
    boards.bootstrap(0);
    boards.change_voters(0, 0..3).expect("the voters changed");
    let worker = 3;
    assert!(boards.consensus(worker).is_dormant());
    boards.create(worker, 1);
    let leader = boards.await_leader();
    boards.kill(leader);
    let successor = boards.await_leader();
    boards.create(worker, 2);
    assert!(missing(&boards.state(successor), [1, 2]).is_empty());
    for other in (0..3).filter(|it| *it != leader && *it != successor) {
        boards.kill(other);
    }
    wait_until("it detects the lost quorum", || {
        boards.leadership(successor).leader.is_none()
            && boards.leadership(successor).reachable.len() == 1
    });
    assert_no_quorum(&boards, worker, 3);
}
