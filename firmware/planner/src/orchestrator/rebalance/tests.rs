use std::time::Duration;

use bramble_cluster::{SpreadPreference, TaskCause, TaskState, UpdateOrder};

use crate::{
    timing::{REBALANCE_AFTER, REBALANCE_COOL_DOWN},
    world::{World, id, spec},
};

/// Node 2 has returned after its tasks failed over to node 1.
fn returned(replicas: u32) -> (World, bramble_cluster::ServiceId) {
    let mut world = World::new(2);
    let service = world.create(spec("web", replicas));
    world.converge();
    world.fail_node(2);
    world.converge();
    world.record_heartbeat(2);
    world.converge();
    (world, service)
}

#[test]
fn a_returning_node_gets_no_tasks_until_it_is_stable() {
    let (mut world, service) = returned(4);
    world.run_for(REBALANCE_AFTER - Duration::from_millis(500));
    assert_eq!(world.spread(service), [4, 0]);
}

#[test]
fn a_returning_node_gets_its_share_one_task_at_a_time() {
    let (mut world, service) = returned(4);
    world.run_for(REBALANCE_AFTER);
    assert_eq!(world.spread(service), [3, 1]);
    world.run_for(REBALANCE_COOL_DOWN - Duration::from_millis(500));
    assert_eq!(world.spread(service), [3, 1], "the cooldown applies");
    world.run_for(Duration::from_millis(500));
    assert_eq!(world.spread(service), [2, 2]);
    let tasks = world.state.tasks().len();
    world.run_for(Duration::from_secs(120));
    assert_eq!(world.spread(service), [2, 2], "rebalancing ends");
    assert_eq!(world.state.tasks().len(), tasks);
}

#[test]
fn rebalancing_is_start_first() {
    let (mut world, service) = returned(4);
    world.advance_clock(REBALANCE_AFTER);
    world.settle();
    assert_eq!(world.spread(service), [4, 0]);
    assert_eq!(world.alive(service).len(), 5);
    let moved = world.claims(service).into_iter().find(|task| task.cause == TaskCause::Balanced);
    assert_eq!(moved.unwrap().node, Some(id(2)));
}

#[test]
fn a_failed_move_is_abandoned_and_the_node_avoided() {
    let (mut world, service) = returned(4);
    world.advance_clock(REBALANCE_AFTER);
    world.settle();
    let moved =
        world.claims(service).into_iter().find(|task| task.cause == TaskCause::Balanced).unwrap();
    world.report(&moved, TaskState::Rejected);
    world.run_for(Duration::from_secs(60));
    assert_eq!(world.spread(service), [4, 0]);
    assert_eq!(world.claims(service).len(), 4);
}

#[test]
fn a_single_replica_is_not_rebalanced_unless_it_may_overlap() {
    for (order, expected) in [(UpdateOrder::StopFirst, [2, 0]), (UpdateOrder::StartFirst, [1, 1])] {
        let mut world = World::new(2);
        world.drain(2);
        let services = ["a", "b"].map(|name| {
            let mut single = spec(name, 1);
            single.update.order = order;
            world.create(single)
        });
        world.converge();
        world.change_node(2, |spec| spec.availability = bramble_cluster::Availability::Active);
        world.run_for(Duration::from_secs(60));
        let sum: Vec<usize> = (0..2)
            .map(|node| services.iter().map(|service| world.spread(*service)[node]).sum())
            .collect();
        assert_eq!(sum, expected);
    }
}

#[test]
fn nodes_are_balanced_across_services_too() {
    let mut world = World::new(3);
    world.drain(3);
    let services = ["a", "b", "c"].map(|name| world.create(spec(name, 2)));
    world.converge();
    world.change_node(3, |spec| spec.availability = bramble_cluster::Availability::Active);
    world.run_for(Duration::from_secs(60));
    let sum: Vec<usize> = (0..3)
        .map(|node| services.iter().map(|service| world.spread(*service)[node]).sum())
        .collect();
    assert_eq!(sum, [2, 2, 2]);
    for service in services {
        assert!(world.spread(service).iter().all(|count| *count <= 1), "no node has two");
    }
}

#[test]
fn rebalancing_respects_spread_preferences() {
    let mut world = World::new(3);
    for (node, room) in [(1, "attic"), (2, "attic"), (3, "cellar")] {
        world.label(node, "room", room);
    }
    let mut web = spec("web", 4);
    std::sync::Arc::make_mut(&mut web.task)
        .placement
        .preferences
        .push(SpreadPreference { attribute: "node.labels.room".to_owned() });
    let service = world.create(web);
    world.converge();
    assert_eq!(world.spread(service), [1, 1, 2]);
    world.run_for(Duration::from_secs(60));
    assert_eq!(world.spread(service), [1, 1, 2]);
}
