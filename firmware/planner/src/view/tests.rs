use std::{sync::Arc, time::Duration};

use bramble_cluster::{
    Availability, Command, NodeState, OnPartition, ServiceId, ServiceSpec, TaskState, UpdateOrder,
    Version,
};

use crate::{
    assignment,
    timing::{DOWN_AFTER, SUSPECT_AFTER},
    world::{World, id, spec},
};

/// A service whose tasks must not run twice.
fn exclusive(name: &str, replicas: u32) -> ServiceSpec {
    let mut spec = spec(name, replicas);
    Arc::make_mut(&mut spec.task).on_partition = OnPartition::Stop;
    spec
}

/// The numbers of the nodes that the service's tasks should run on.
fn node_numbers(world: &World, service: ServiceId) -> Vec<u128> {
    let nodes = world.claims(service).into_iter().filter_map(|task| task.node);
    let mut numbers: Vec<u128> = nodes.map(|node| node.bits()).collect();
    numbers.sort_unstable();
    numbers
}

#[test]
fn exclusive_tasks_are_replaced_only_after_node_down_commits() {
    let mut world = World::new(2);
    let service = world.create(exclusive("web", 2));
    world.converge();
    world.fail_node(2);
    world.step();
    assert_eq!(world.state.node(id(2)).unwrap().status.state, NodeState::Down);
    assert_eq!(
        node_numbers(&world, service),
        [1, 2],
        "replaced by the plan that marked the node down"
    );
    world.settle();
    assert_eq!(node_numbers(&world, service), [1, 1]);
}

#[test]
fn ordinary_tasks_are_replaced_by_the_plan_that_marks_the_node_down() {
    let mut world = World::new(2);
    let service = world.create(spec("web", 2));
    world.converge();
    world.fail_node(2);
    world.step();
    assert_eq!(node_numbers(&world, service), [1, 1, 2], "the lost task may yet return");
    world.converge();
    assert_eq!(node_numbers(&world, service), [1, 1]);
}

#[test]
fn a_node_that_returns_during_the_commit_keeps_exclusive_tasks() {
    let mut world = World::new(2);
    let service = world.create(exclusive("web", 2));
    world.converge();
    world.fail_node(2);
    world.step();
    world.record_heartbeat(2);
    world.converge();
    assert_eq!(world.spread(service), [1, 1]);
    assert_eq!(world.state.tasks().len(), 2, "nothing was replaced");
}

#[test]
fn the_previous_leader_gets_the_full_timeout_to_stop_exclusive_tasks() {
    let mut world = World::new(3);
    let service = world.create(exclusive("web", 3));
    world.converge();
    world.sessions.leader = id(2);
    world.sessions.leading_since = world.now;
    world.sessions.former_leader = Some(id(1));
    world.sessions.contacts.remove(&id(1));
    world.advance_clock(SUSPECT_AFTER);
    world.settle();
    assert_eq!(world.state.node(id(1)).unwrap().status.state, NodeState::Down);
    assert_eq!(world.spread(service), [1, 1, 1]);
    let remaining = DOWN_AFTER - SUSPECT_AFTER;
    assert_eq!(world.plan().wake_at.map(|at| at.since(world.now) <= remaining), Some(true));
    world.advance_clock(remaining);
    world.converge();
    assert_eq!(world.spread(service)[0], 0);
}

#[test]
fn a_new_leader_waits_out_the_timeout_of_an_already_down_node() {
    let mut world = World::new(3);
    let service = world.create(exclusive("web", 3));
    world.converge();
    world.fail_node(3);
    world.step();
    assert_eq!(world.state.node(id(3)).unwrap().status.state, NodeState::Down);
    world.sessions.leader = id(2);
    world.sessions.former_leader = Some(id(1));
    world.sessions.leading_since = world.now;
    world.record_heartbeat(1);
    world.record_heartbeat(2);
    world.sessions.contacts.remove(&id(3));
    world.settle();
    assert_eq!(
        node_numbers(&world, service),
        [1, 2, 3],
        "the last leader may have just confirmed it"
    );
    world.advance_clock(DOWN_AFTER);
    world.settle();
    assert!(!node_numbers(&world, service).contains(&3));
}

#[test]
fn exclusive_tasks_are_withheld_from_a_down_node() {
    for (on_partition, may_run) in [(OnPartition::Stop, 1), (OnPartition::Keep, 2)] {
        let mut world = World::new(1);
        let mut spec = spec("web", 2);
        Arc::make_mut(&mut spec.task).on_partition = on_partition;
        let service = world.create(spec);
        world.settle();
        let first = world.claims(service)[0].clone();
        world.report(&first, TaskState::Running);
        let (id, version, message) = (id(1), Version(0), String::new());
        for (state, may_run) in [(NodeState::Down, may_run), (NodeState::Ready, 2)] {
            let message = message.clone();
            world.apply(vec![Command::SetNodeState { id, version, state, message }]);
            let tasks = assignment(&world.state, id, 1).tasks;
            assert_eq!(tasks.len(), 2, "it may have started, and unlisted tasks are removed");
            let free: Vec<_> = tasks.iter().filter(|task| !task.is_withheld).collect();
            assert_eq!(free.len(), may_run, "{on_partition:?} {state:?}");
            assert!(free.iter().any(|task| task.id == first.id), "a running task is not withheld");
        }
    }
}

#[test]
fn exclusive_tasks_drain_stop_first() {
    for (order, both) in [(UpdateOrder::StopFirst, false), (UpdateOrder::StartFirst, true)] {
        let mut world = World::new(2);
        let mut spec = exclusive("web", 2);
        spec.update.order = order;
        let service = world.create(spec);
        world.converge();
        world.change_node(2, |spec| spec.availability = Availability::Drain);
        world.settle();
        assert_eq!(world.claims(service).len(), if both { 3 } else { 1 }, "{order:?}");
        world.converge();
        assert_eq!(world.spread(service), [2, 0]);
    }
}

#[test]
fn exclusive_tasks_are_not_rebalanced() {
    let mut world = World::new(2);
    let service = world.create(exclusive("web", 4));
    world.converge();
    world.change_node(2, |spec| spec.availability = Availability::Drain);
    world.converge();
    world.change_node(2, |spec| spec.availability = Availability::Active);
    world.run_for(Duration::from_secs(120));
    assert_eq!(world.spread(service), [4, 0]);
}
