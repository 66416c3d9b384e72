//! Slow flushes delay writes and elections, but neither depose a leader nor weaken durability.

use std::{
    thread::{self, sleep},
    time::{Duration, Instant},
};

use crate::{
    board::{Boards, missing, node, wait_until},
    disk::SlowDisk,
    snapshots::write_much,
};

/// Several times the lease, the election timeout and the time after which a proposal fails without
/// a quorum.
const STALL: Duration = Duration::from_secs(3);

/// Three idle managers: the leader and its followers.
fn cluster() -> (Boards, usize, [usize; 2]) {
    let boards = Boards::managing(3);
    boards.create(boards.await_leader(), 0);
    boards.await_agreement(0..3);
    let leader = boards.await_leader();
    (boards, leader, [(leader + 1) % 3, (leader + 2) % 3])
}

fn slow_down(boards: &Boards, count: usize, delay: Duration) -> Vec<SlowDisk> {
    (0..count).map(|board| SlowDisk::new(&boards.directory(board), delay)).collect()
}

fn throughout(duration: Duration, check: impl Fn()) {
    let started = Instant::now();
    while started.elapsed() < duration {
        check();
        sleep(Duration::from_millis(5));
    }
}

fn assert_leads(boards: &Boards, leader: usize, term: u64) {
    let seen = boards.leadership(leader);
    assert!(seen.is_leader_here && seen.term == term, "term {term} has ended: {seen:?}");
}

#[test]
fn a_write_waits_for_stalled_followers_and_does_not_disturb_the_leader() {
    let (boards, leader, followers) = cluster();
    let term = boards.leadership(leader).term;
    thread::scope(|scope| {
        let boards = &boards;
        let [first, _second] = followers.map(|it| SlowDisk::stalled(&boards.directory(it)));
        let writes = [(leader, 1), (followers[1], 2)]
            .map(|(through, service)| scope.spawn(move || boards.create(through, service)));
        wait_until("a follower flushes", || first.is_flushing());
        throughout(STALL, || {
            assert_leads(boards, leader, term);
            assert!(!writes.iter().any(|it| it.is_finished()), "no quorum has flushed the write");
            assert_eq!(missing(&boards.state(leader), [1, 2]).len(), 2);
            assert_eq!(boards.leadership(followers[0]).leader, Some(node(leader)));
        });
        drop(first);
        writes.into_iter().for_each(|write| write.join().expect("the write succeeds"));
    });
    assert_leads(&boards, leader, term);
}

#[test]
fn a_burst_of_stalls_on_all_disks_does_not_disturb_the_leader() {
    let (boards, leader, _) = cluster();
    let term = boards.leadership(leader).term;
    let disks = slow_down(&boards, 3, Duration::ZERO);
    let delays = [[2_000, 2_000, 2_000], [0, 0, 0], [0, 1_500, 700], [900, 0, 2_000], [600; 3]];
    for (service, delays) in (1..).zip(delays) {
        for (disk, delay) in disks.iter().zip(delays) {
            disk.set_delay(Duration::from_millis(delay));
        }
        boards.create(service % 3, service);
        assert_leads(&boards, leader, term);
    }
    assert!(missing(&boards.await_agreement(0..3), 0..=5).is_empty());
}

#[test]
fn a_write_outlasts_an_election_with_one_second_flushes() {
    let (boards, leader, [follower, _]) = cluster();
    let _disks = slow_down(&boards, 3, Duration::from_secs(1));
    boards.fabric.cut(node(leader));
    wait_until("the loss is noticed", || boards.leadership(follower).leader != Some(node(leader)));
    boards.create(follower, 1);
    boards.fabric.heal(node(leader));
    assert!(missing(&boards.await_agreement(0..3), [0, 1]).is_empty());
}

#[test]
fn a_cluster_starts_with_two_second_flushes() {
    let (mut boards, ..) = cluster();
    (0..3).for_each(|board| boards.kill(board));
    (0..3).for_each(|board| boards.start(board));
    let _disks = slow_down(&boards, 3, Duration::from_secs(2));
    boards.create(boards.await_leader(), 1);
    assert!(missing(&boards.await_agreement(0..3), [0, 1]).is_empty());
}

#[test]
fn five_managers_with_disks_of_different_speeds_elect_a_leader() {
    let mut boards = Boards::managing(5);
    let leader = boards.await_leader();
    boards.kill(leader);
    let _disks = [(1, 0), (2, 0), (3, 1_000), (4, 2_000)].map(|(offset, delay)| {
        SlowDisk::new(&boards.directory((leader + offset) % 5), Duration::from_millis(delay))
    });
    boards.create(boards.await_leader(), 1);
}

#[test]
fn a_vote_counts_only_after_it_is_flushed() {
    let (mut boards, leader, [fast, slow]) = cluster();
    // With the shorter log, the slow node cannot be the candidate.
    boards.kill(slow);
    boards.create(leader, 1);
    boards.kill(leader);
    boards.fabric.cut(node(slow));
    boards.start(slow);
    let disk = SlowDisk::stalled(&boards.directory(slow));
    boards.fabric.heal(node(slow));
    wait_until("the vote is being flushed", || disk.is_flushing());
    wait_until("the loss is noticed", || boards.leadership(fast).leader != Some(node(leader)));
    throughout(STALL, || assert_eq!(boards.leadership(fast).leader, None));
    drop(disk);
    assert_eq!(boards.await_leader(), fast);
    boards.create(slow, 2);
}

#[test]
fn a_stalled_snapshot_does_not_disturb_the_leader() {
    let (mut boards, leader, [follower, late]) = cluster();
    boards.kill(late);
    let saving = SlowDisk::stalled(&boards.directory(follower).join("snapshot"));
    write_much(&boards, leader);
    wait_until("the follower saves a snapshot", || saving.is_flushing());
    boards.create(follower, 1);
    drop(saving);

    let leader = boards.await_leader();
    let term = boards.leadership(leader).term;
    let installing = SlowDisk::stalled(&boards.directory(late).join("snapshot"));
    boards.start(late);
    wait_until("the late node installs a snapshot", || installing.is_flushing());
    // The quorum now depends on the node that is installing.
    boards.kill(3 - leader - late);
    throughout(STALL, || assert_leads(&boards, leader, term));
    drop(installing);
    boards.create(leader, 2);
    assert!(missing(&boards.await_agreement([leader, late]), 0..=2).is_empty());
}
