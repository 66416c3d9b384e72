//! Tests of the standby and the witness.

use std::collections::BTreeSet;

use bramble_cluster::{
    Availability, Command, Entry, NodeId, NodeSpec, Role, ServiceMode, ServiceSpec, UnlockKey,
    Version, format::SchemaCapabilities,
};

use super::standby;
use crate::{
    network_map,
    timing::DEAD_AFTER,
    world::{World, admission, id, spec},
};

fn ids(numbers: &[u128]) -> BTreeSet<NodeId> {
    numbers.iter().copied().map(id).collect()
}

fn join(world: &mut World, number: u128, is_witness: bool) {
    let mut node = admission(number);
    node.description.is_witness = is_witness;
    node.description.capabilities = SchemaCapabilities::own().clone();
    node.spec.role = is_witness.then_some(Role::Manager);
    world.apply(vec![Command::AdmitNode(Box::new(node))]);
    world.record_heartbeat(number);
    world.settle();
}

#[test]
fn a_sole_voter_has_one_standby() {
    let chosen = |world: &World| standby(&world.state, &world.sessions.voters, &ids(&[2]));
    let mut world = World::new(1);
    join(&mut world, 2, false);
    assert_eq!(chosen(&world), Some(id(2)));
    world.fail_node(2);
    world.settle();
    assert_eq!(chosen(&world), Some(id(2)), "it keeps its copy while it is down");
    join(&mut world, 3, false);
    assert_eq!(chosen(&world), Some(id(3)));
    world.record_heartbeat(2);
    world.settle();
    assert_eq!(chosen(&world), None, "three nodes vote");
}

#[test]
fn older_releases_and_pinned_workers_with_autolock_get_no_copy() {
    let chosen = |world: &World| standby(&world.state, &ids(&[1]), &ids(&[]));
    let mut world = World::new(1);
    join(&mut world, 9, true);
    assert_eq!(chosen(&world), None);
    join(&mut world, 2, false);
    world.change_node(2, |spec| spec.role = Some(Role::Worker));
    assert_eq!(chosen(&world), Some(id(2)));
    world.apply(vec![Command::SetUnlockKey { key: Some(UnlockKey([1; 32])) }]);
    assert_eq!(chosen(&world), None);
    world.change_node(2, |spec| spec.role = None);
    assert_eq!(chosen(&world), Some(id(2)));
    let mut description = admission(2).description;
    description.capabilities = SchemaCapabilities::default();
    world.apply(vec![Command::DescribeNode { id: id(2), description }]);
    assert_eq!(chosen(&world), None);
}

#[test]
fn at_most_one_witness_votes_and_only_where_it_helps() {
    for (nodes, voters) in [(1, ids(&[1])), (2, ids(&[1, 2, 8])), (3, ids(&[1, 2, 3]))] {
        let mut world = World::new(nodes);
        join(&mut world, 8, true);
        join(&mut world, 9, true);
        assert_eq!(world.sessions.voters, voters);
    }
}

#[test]
fn a_witness_is_replaced_and_never_votes_alone() {
    let mut world = World::new(2);
    join(&mut world, 8, true);
    world.fail_node(8);
    join(&mut world, 9, true);
    assert_eq!(world.sessions.voters, ids(&[1, 2, 9]));
    world.fail_node(1);
    world.sessions.leader = id(9);
    world.settle();
    world.advance_clock(2 * DEAD_AFTER);
    world.settle();
    assert_eq!(world.sessions.voters, ids(&[1, 2, 9]));
    world.apply(vec![Command::RemoveNode { id: id(1), is_forced: true }]);
    assert_eq!(world.plan().voters, Some(ids(&[2])));
}

#[test]
fn a_witness_gets_no_work_and_cannot_be_given_any() {
    let mut world = World::new(2);
    join(&mut world, 9, true);
    world.create(spec("web", 6));
    world.create(ServiceSpec { mode: ServiceMode::Global, ..spec("agent", 0) });
    world.converge();
    assert_eq!((world.state.tasks().len(), world.state.tasks_on(id(9)).count()), (8, 0));
    let map = network_map(&world.state, 1);
    assert!(map.members.contains_key(&id(9)) && !map.nodes.contains_key(&id(9)));

    let update = |availability, role| {
        let spec = NodeSpec { availability, role, ..NodeSpec::default() };
        Command::UpdateNode { id: id(9), version: Version(0), spec }
    };
    let commands = vec![
        update(Availability::Active, None),
        update(Availability::Drain, Some(Role::Manager)),
        Command::DescribeNode { id: id(9), description: admission(9).description },
    ];
    for outcome in world.state.apply(&Entry { at: world.now, commands }) {
        assert!(outcome.unwrap_err().to_string().contains("witness"));
    }
}

#[test]
fn a_drained_sole_voter_hands_over_except_for_an_os_update() {
    for (is_update, other, voter) in [
        (false, Availability::Active, 2),
        (false, Availability::Drain, 1),
        (true, Availability::Active, 1),
    ] {
        let mut world = World::new(2);
        world.change_node(2, |spec| spec.availability = other);
        if is_update {
            world.label(1, bramble_cluster::DRAINED_LABEL, "true");
        }
        world.drain(1);
        world.settle();
        assert_eq!(world.sessions.voters, ids(&[1]), "the other node may be drained next");
        world.advance_clock(super::HANDOVER_DELAY * 2);
        world.settle();
        assert_eq!(world.sessions.voters, ids(&[voter]));
    }
}
