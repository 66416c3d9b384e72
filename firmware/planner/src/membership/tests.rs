use std::{collections::BTreeSet, time::Duration};

use bramble_cluster::{Command, NodeId, Role};

use crate::{
    timing::DEAD_AFTER,
    world::{World, admission, id},
};

fn ids(numbers: &[u128]) -> BTreeSet<NodeId> {
    numbers.iter().map(|number| id(*number)).collect()
}

fn remove(world: &mut World, number: u128) {
    world.apply(vec![Command::RemoveNode { id: id(number), is_forced: true }]);
    world.sessions.contacts.remove(&id(number));
    world.settle();
}

#[test]
fn the_voter_count_follows_the_cluster_size() {
    for (nodes, voters) in [(1, 1), (2, 1), (3, 3), (4, 3), (6, 3), (7, 5), (9, 5)] {
        let world = World::new(nodes);
        assert_eq!(world.sessions.voters.len(), voters, "of {nodes}");
        assert!(world.sessions.voters.contains(&id(1)), "the leader stays");
    }
}

#[test]
fn roles_follow_the_voter_set() {
    let world = World::new(4);
    for node in world.state.nodes().values() {
        let is_voter = world.sessions.voters.contains(&node.id);
        assert_eq!(node.role == Role::Manager, is_voter);
    }
}

#[test]
fn a_voter_that_is_down_is_replaced_once_and_not_put_back() {
    let mut world = World::new(4);
    assert_eq!(world.sessions.voters, ids(&[1, 2, 3]));
    world.fail_node(2);
    let plan = world.step();
    assert_eq!(plan.voters, Some(ids(&[1, 3, 4])));
    assert!(plan.reasons.iter().any(|reason| reason.text == "pi-4 replaces pi-2 as a voter"));
    world.settle();
    world.record_heartbeat(2);
    world.settle();
    assert_eq!(world.sessions.voters, ids(&[1, 3, 4]));
}

#[test]
fn dead_nodes_do_not_raise_the_voter_count() {
    let mut world = World::new(7);
    for number in [7, 6, 5, 4] {
        world.fail_node(number);
        world.settle();
    }
    assert_eq!(world.sessions.voters.len(), 5, "recently failed nodes still count");
    assert!(world.plan().wake_at.is_some(), "a wake-up is scheduled");
    world.advance_clock(DEAD_AFTER);
    world.settle();
    assert_eq!(world.sessions.voters, ids(&[1, 2, 3]));
    world.fail_node(3);
    world.advance_clock(DEAD_AFTER);
    world.settle();
    assert_eq!(world.sessions.voters, ids(&[1, 2, 3]), "three voters remain");
    for number in 3..=7 {
        world.record_heartbeat(number);
    }
    world.settle();
    assert_eq!(world.sessions.voters.len(), 5);
}

#[test]
fn a_down_voter_stays_without_a_replacement() {
    let mut world = World::new(3);
    world.fail_node(2);
    world.settle();
    assert_eq!(world.sessions.voters, ids(&[1, 2, 3]));
}

#[test]
fn a_cluster_grows_to_three_voters_only_when_three_nodes_are_ready() {
    let mut world = World::new(2);
    world.apply(vec![Command::AdmitNode(Box::new(admission(3)))]);
    world.settle();
    assert_eq!(world.sessions.voters, ids(&[1]), "the third has not opened a session");
    world.record_heartbeat(3);
    world.settle();
    assert_eq!(world.sessions.voters, ids(&[1, 2, 3]));
}

#[test]
fn a_cluster_shrinks_to_one_voter_when_nodes_are_removed() {
    let mut world = World::new(3);
    remove(&mut world, 3);
    assert_eq!(world.sessions.voters, ids(&[1]));
}

#[test]
fn membership_changes_never_lose_quorum() {
    let mut world = World::new(3);
    world.fail_node(2);
    world.fail_node(3);
    world.apply(vec![Command::AdmitNode(Box::new(admission(4)))]);
    world.record_heartbeat(4);
    let plan = world.step();
    assert_eq!(plan.voters, None, "one of three is not a quorum");
}

#[test]
fn a_pinned_manager_votes_and_a_pinned_worker_does_not() {
    let mut world = World::new(4);
    world.change_node(4, |spec| spec.role = Some(Role::Manager));
    world.settle();
    assert!(world.sessions.voters.contains(&id(4)));
    assert_eq!(world.sessions.voters.len(), 3);
    world.change_node(4, |spec| spec.role = Some(Role::Worker));
    world.settle();
    assert_eq!(world.sessions.voters, ids(&[1, 2, 3]));
    world.change_node(1, |spec| spec.role = Some(Role::Worker));
    world.settle();
    assert_eq!(world.sessions.voters, ids(&[2]), "only two nodes may vote");
}

#[test]
fn two_nodes_both_vote_only_if_both_are_pinned() {
    let mut world = World::new(2);
    for node in [1, 2] {
        world.change_node(node, |spec| spec.role = Some(Role::Manager));
    }
    world.settle();
    assert_eq!(world.sessions.voters, ids(&[1, 2]));
}

#[test]
fn the_last_voter_keeps_its_vote_even_if_pinned_as_worker() {
    let mut world = World::new(1);
    world.change_node(1, |spec| spec.role = Some(Role::Worker));
    world.settle();
    assert_eq!(world.sessions.voters, ids(&[1]));
}

#[test]
fn a_pinned_manager_that_is_down_is_replaced_as_any_other_and_comes_back() {
    let mut world = World::new(4);
    world.change_node(2, |spec| spec.role = Some(Role::Manager));
    world.fail_node(2);
    world.settle();
    assert_eq!(world.sessions.voters, ids(&[1, 3, 4]));
    world.record_heartbeat(2);
    world.settle();
    assert!(world.sessions.voters.contains(&id(2)));
}

#[test]
fn voters_do_not_change_for_no_reason() {
    let mut world = World::new(9);
    let before = world.sessions.voters.clone();
    world.drain(1);
    world.advance_clock(Duration::from_secs(100));
    world.converge();
    assert_eq!(world.sessions.voters, before);
}

#[test]
fn a_departing_voter_is_replaced_before_it_leaves() {
    let mut world = World::new(2);
    world.apply(vec![Command::MarkNodeLeft { id: id(1) }]);
    assert_eq!(world.step().voters, Some(ids(&[2])));
    let mut world = World::new(2);
    for node in [1, 2] {
        world.change_node(node, |spec| spec.role = Some(Role::Manager));
    }
    world.settle();
    world.apply(vec![Command::MarkNodeLeft { id: id(2) }]);
    assert_eq!(world.step().voters, Some(ids(&[1])), "the two live voters form a quorum");
    let mut world = World::new(4);
    world.apply(vec![Command::MarkNodeLeft { id: id(2) }]);
    world.settle();
    assert_eq!(world.sessions.voters, ids(&[1, 3, 4]));
}

#[test]
fn an_unknown_voter_set_is_left_unchanged() {
    let mut world = World::new(3);
    world.sessions.voters.clear();
    assert!(world.plan().is_empty());
}
