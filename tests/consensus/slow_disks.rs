//! Slow flushes delay writes and elections, but neither depose a leader nor weaken durability.

use std::{
    thread::{self, sleep},
    time::{Duration, Instant},
};

use crate::{
    disk::SlowDisk,
    snapshots::write_until_snapshot,
    test_node::{TestNodes, missing, node, wait_until},
};

/// Several times the lease, the election timeout and the time after which a proposal fails without
/// a quorum.
const STALL: Duration = Duration::from_secs(3);

/// Three idle managers: the leader and its followers.
fn cluster() -> (TestNodes, usize, [usize; 2]) {
    let nodes = TestNodes::with_managers(3);
    nodes.create(nodes.await_leader(), 0);
    nodes.await_agreement(0..3);
    let leader = nodes.await_leader();
    (nodes, leader, [(leader + 1) % 3, (leader + 2) % 3])
}

fn slow_down(nodes: &TestNodes, count: usize, delay: Duration) -> Vec<SlowDisk> {
    (0..count).map(|node| SlowDisk::new(&nodes.directory(node), delay)).collect()
}

fn throughout(duration: Duration, check: impl Fn()) {
    let started = Instant::now();
    while started.elapsed() < duration {
        check();
        sleep(Duration::from_millis(5));
    }
}

fn assert_leads(nodes: &TestNodes, leader: usize, term: u64) {
    let leadership = nodes.leadership(leader);
    assert!(
        leadership.is_leader_here && leadership.term == term,
        "term {term} has ended: {leadership:?}"
    );
}

#[test]
fn a_write_waits_for_stalled_followers_and_does_not_disturb_the_leader() {
    let (nodes, leader, followers) = cluster();
    let term = nodes.leadership(leader).term;
    thread::scope(|scope| {
        let nodes = &nodes;
        let [first, _second] = followers.map(|it| SlowDisk::stalled(&nodes.directory(it)));
        let writes = [(leader, 1), (followers[1], 2)]
            .map(|(via, service)| scope.spawn(move || nodes.create(via, service)));
        wait_until("a follower flushes", || first.is_flushing());
        throughout(STALL, || {
            assert_leads(nodes, leader, term);
            assert!(!writes.iter().any(|it| it.is_finished()), "no quorum has flushed the write");
            assert_eq!(missing(&nodes.state(leader), [1, 2]).len(), 2);
            assert_eq!(nodes.leadership(followers[0]).leader, Some(node(leader)));
        });
        drop(first);
        writes.into_iter().for_each(|write| write.join().expect("the write succeeds"));
    });
    assert_leads(&nodes, leader, term);
}

#[test]
fn a_burst_of_stalls_on_all_disks_does_not_disturb_the_leader() {
    let (nodes, leader, _) = cluster();
    let term = nodes.leadership(leader).term;
    let disks = slow_down(&nodes, 3, Duration::ZERO);
    let delays = [[2_000, 2_000, 2_000], [0, 0, 0], [0, 1_500, 700], [900, 0, 2_000], [600; 3]];
    for (service, delays) in (1..).zip(delays) {
        for (disk, delay) in disks.iter().zip(delays) {
            disk.set_delay(Duration::from_millis(delay));
        }
        nodes.create(service % 3, service);
        assert_leads(&nodes, leader, term);
    }
    assert!(missing(&nodes.await_agreement(0..3), 0..=5).is_empty());
}

#[test]
fn a_write_outlasts_an_election_with_one_second_flushes() {
    let (nodes, leader, [follower, _]) = cluster();
    let _disks = slow_down(&nodes, 3, Duration::from_secs(1));
    nodes.fabric.cut(node(leader));
    wait_until("the loss is noticed", || nodes.leadership(follower).leader != Some(node(leader)));
    nodes.create(follower, 1);
    nodes.fabric.heal(node(leader));
    assert!(missing(&nodes.await_agreement(0..3), [0, 1]).is_empty());
}

#[test]
fn a_cluster_starts_with_two_second_flushes() {
    let (mut nodes, ..) = cluster();
    (0..3).for_each(|node| nodes.kill(node));
    (0..3).for_each(|node| nodes.start(node));
    let _disks = slow_down(&nodes, 3, Duration::from_secs(2));
    nodes.create(nodes.await_leader(), 1);
    assert!(missing(&nodes.await_agreement(0..3), [0, 1]).is_empty());
}

#[test]
fn five_managers_with_disks_of_different_speeds_elect_a_leader() {
    let mut nodes = TestNodes::with_managers(5);
    let leader = nodes.await_leader();
    nodes.kill(leader);
    let _disks = [(1, 0), (2, 0), (3, 1_000), (4, 2_000)].map(|(offset, delay)| {
        SlowDisk::new(&nodes.directory((leader + offset) % 5), Duration::from_millis(delay))
    });
    nodes.create(nodes.await_leader(), 1);
}

#[test]
fn a_vote_counts_only_after_it_is_flushed() {
    let (mut nodes, leader, [fast, slow]) = cluster();
    // With the shorter log, the slow node cannot be the candidate.
    nodes.kill(slow);
    nodes.create(leader, 1);
    nodes.kill(leader);
    nodes.fabric.cut(node(slow));
    nodes.start(slow);
    let disk = SlowDisk::stalled(&nodes.directory(slow));
    nodes.fabric.heal(node(slow));
    wait_until("the vote is being flushed", || disk.is_flushing());
    wait_until("the loss is noticed", || nodes.leadership(fast).leader != Some(node(leader)));
    throughout(STALL, || assert_eq!(nodes.leadership(fast).leader, None));
    drop(disk);
    assert_eq!(nodes.await_leader(), fast);
    nodes.create(slow, 2);
}

#[test]
fn a_stalled_snapshot_does_not_disturb_the_leader() {
    let (mut nodes, leader, [follower, late]) = cluster();
    nodes.kill(late);
    let saving = SlowDisk::stalled(&nodes.directory(follower).join("snapshot"));
    write_until_snapshot(&nodes, leader);
    wait_until("the follower saves a snapshot", || saving.is_flushing());
    nodes.create(follower, 1);
    drop(saving);

    let leader = nodes.await_leader();
    let term = nodes.leadership(leader).term;
    let installing = SlowDisk::stalled(&nodes.directory(late).join("snapshot"));
    nodes.start(late);
    wait_until("the late node installs a snapshot", || installing.is_flushing());
    // The quorum now depends on the node that is installing.
    nodes.kill(3 - leader - late);
    throughout(STALL, || assert_leads(&nodes, leader, term));
    drop(installing);
    nodes.create(leader, 2);
    assert!(missing(&nodes.await_agreement([leader, late]), 0..=2).is_empty());
}
