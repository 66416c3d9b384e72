mod volumes;

use std::{sync::Arc, time::Duration};

use bramble_cluster::{
    Availability, Command, Constraint, ConstraintOperator, DesiredState, NodeState, ServiceMode,
    Slot, TaskCause, TaskState, UpdateOrder,
};

use crate::{
    timing::{ORPHAN_AFTER, SUCCESSOR_TIMEOUT},
    world::{MIB, World, admission, id, spec},
};

fn constraint(attribute: &str, value: &str) -> Constraint {
    Constraint {
        attribute: attribute.to_owned(),
        operator: ConstraintOperator::Equal,
        value: value.to_owned(),
    }
}

#[test]
fn a_service_gets_its_replicas_spread_evenly_in_one_round() {
    let mut world = World::new(3);
    let service = world.create(spec("web", 6));
    let plan = world.step();
    assert_eq!(plan.commands.len(), 6);
    assert!(world.claims(service).iter().all(|task| task.status.state == TaskState::Assigned));
    world.converge();
    assert_eq!(world.spread(service), [2, 2, 2]);
    assert_eq!(world.slots(service), [1, 2, 3, 4, 5, 6]);
}

#[test]
fn scaling_up_fills_the_lowest_free_slots_on_the_least_loaded_nodes() {
    let mut world = World::new(3);
    let service = world.create(spec("web", 4));
    world.converge();
    world.scale(service, 6);
    world.converge();
    assert_eq!(world.spread(service), [2, 2, 2]);
    assert_eq!(world.slots(service), [1, 2, 3, 4, 5, 6]);
}

#[test]
fn scaling_down_keeps_the_spread_even_and_leaves_no_history() {
    let mut world = World::new(3);
    let service = world.create(spec("web", 9));
    world.converge();
    for replicas in [6, 3, 0] {
        world.scale(service, replicas);
        world.converge();
        let each = usize::try_from(replicas / 3).unwrap();
        assert_eq!(world.spread(service), [each; 3]);
        assert_eq!(world.state.tasks().len(), usize::try_from(replicas).unwrap());
    }
}

#[test]
fn scaling_down_removes_non_running_tasks_first() {
    let mut world = World::new(3);
    let service = world.create(spec("web", 3));
    world.converge();
    let second = world.claims(service)[1].clone();
    world.report(&second, TaskState::Failed);
    world.scale(service, 2);
    world.converge();
    assert_eq!(world.slots(service), [1, 3]);
}

#[test]
fn a_slot_scaled_away_and_back_is_filled_when_its_old_task_has_ended() {
    let mut world = World::new(1);
    let service = world.create(spec("web", 1));
    world.converge();
    world.scale(service, 0);
    world.settle();
    world.scale(service, 1);
    world.settle();
    assert_eq!(world.claims(service).len(), 0, "the old task still runs");
    world.converge();
    assert_eq!(world.slots(service), [1]);
}

#[test]
fn the_tasks_of_a_removed_service_stop_and_are_deleted() {
    let mut world = World::new(2);
    let service = world.create(spec("web", 4));
    world.converge();
    world.apply(vec![Command::RemoveService { id: service }]);
    world.settle();
    assert_eq!(world.alive(service).len(), 4);
    assert!(world.alive(service).iter().all(|task| task.desired == DesiredState::Remove));
    world.converge();
    assert!(world.state.tasks().is_empty());
}

#[test]
fn the_tasks_of_a_lost_node_are_replaced_in_the_plan_that_finds_it_down() {
    let mut world = World::new(3);
    let service = world.create(spec("web", 6));
    world.converge();
    world.fail_node(2);
    world.step();
    assert_eq!(world.node_state(2), NodeState::Down);
    let claims = world.claims(service);
    assert_eq!(claims.iter().filter(|task| task.node.is_some_and(|it| it != id(2))).count(), 6);
    world.converge();
    assert_eq!(world.spread(service), [3, 0, 3]);
}

#[test]
fn a_returning_node_stops_its_replaced_tasks() {
    let mut world = World::new(2);
    let service = world.create(spec("web", 2));
    world.converge();
    world.fail_node(2);
    world.converge();
    world.record_heartbeat(2);
    let assigned = crate::assignment(&world.state, id(2), 1);
    assert_eq!(assigned.tasks.len(), 1);
    assert_eq!(assigned.tasks[0].desired, DesiredState::Shutdown);
    world.converge();
    assert_eq!(world.alive(service).len(), 2);
}

#[test]
fn restart_condition_none_does_not_keep_a_task_from_leaving_a_lost_node() {
    let mut world = World::new(2);
    let mut job = spec("web", 2);
    Arc::make_mut(&mut job.task).restart.condition = bramble_cluster::RestartCondition::None;
    let service = world.create(job);
    world.converge();
    world.fail_node(2);
    world.converge();
    assert_eq!(world.spread(service), [2, 0]);
}

#[test]
fn a_drained_node_becomes_empty_and_its_tasks_run_elsewhere_before_they_stop() {
    let mut world = World::new(3);
    let service = world.create(spec("web", 6));
    world.converge();
    world.drain(2);
    world.settle();
    let on_drained: Vec<_> =
        world.alive(service).into_iter().filter(|task| task.node == Some(id(2))).collect();
    assert_eq!(on_drained.len(), 2, "they run until their successors do");
    assert!(on_drained.iter().all(|task| task.desired == DesiredState::Running));
    assert_eq!(world.alive(service).len(), 8);
    world.converge();
    assert_eq!(world.spread(service), [3, 0, 3]);
    assert_eq!(world.alive(service).len(), 6);
}

#[test]
fn a_single_replica_never_overlaps_with_its_successor_unless_updates_start_first() {
    for order in [UpdateOrder::StopFirst, UpdateOrder::StartFirst] {
        let mut world = World::new(2);
        let mut single = spec("db", 1);
        single.update.order = order;
        let service = world.create(single);
        world.converge();
        let host = world.claims(service)[0].node.unwrap();
        world.drain(host.bits());
        world.settle();
        let alive = world.alive(service).len();
        assert_eq!(alive, if order == UpdateOrder::StartFirst { 2 } else { 1 });
        world.converge();
        assert_eq!(world.alive(service).len(), 1);
        assert_ne!(world.claims(service)[0].node, Some(host));
    }
}

#[test]
fn a_drained_node_becomes_empty_even_if_there_is_no_other() {
    let mut world = World::new(1);
    let service = world.create(spec("web", 2));
    world.converge();
    world.drain(1);
    world.converge();
    assert_eq!(world.alive(service).len(), 0);
    let waiting = world.claims(service);
    assert_eq!(waiting.len(), 2);
    assert_eq!(waiting[0].status.error, "no suitable node: 1 drained");
}

#[test]
fn a_drain_waits_a_limited_time_for_a_successor_to_run() {
    let mut world = World::new(2);
    let service = world.create(spec("web", 2));
    world.converge();
    world.drain(2);
    world.settle();
    assert_eq!(world.alive(service).len(), 3);
    world.advance_clock(SUCCESSOR_TIMEOUT);
    world.settle();
    let leaving = world.alive(service).into_iter().find(|task| task.node == Some(id(2))).unwrap();
    assert_eq!(leaving.desired, DesiredState::Shutdown);
}

#[test]
fn tasks_are_replaced_before_a_graceful_shutdown() {
    let mut world = World::new(3);
    let service = world.create(spec("web", 6));
    world.converge();
    world.announce_shutdown(3);
    world.settle();
    let running = |world: &World| world.spread(service).iter().sum::<usize>();
    assert_eq!(running(&world), 6, "none has stopped");
    world.run_agents();
    assert!(running(&world) >= 6);
    world.converge();
    assert_eq!(world.spread(service), [3, 3, 0]);
}

#[test]
fn a_departing_node_keeps_unschedulable_tasks() {
    let mut world = World::new(1);
    let service = world.create(spec("web", 2));
    world.converge();
    world.announce_shutdown(1);
    world.converge();
    assert_eq!(world.spread(service), [2]);
}

#[test]
fn a_paused_node_keeps_its_tasks_and_takes_no_more() {
    let mut world = World::new(2);
    let service = world.create(spec("web", 2));
    world.converge();
    world.change_node(2, |spec| spec.availability = Availability::Pause);
    world.scale(service, 4);
    world.converge();
    assert_eq!(world.spread(service), [3, 1]);
}

#[test]
fn a_task_leaves_a_node_whose_labels_no_longer_meet_its_constraints() {
    let mut world = World::new(2);
    world.label(2, "room", "kitchen");
    let mut service = spec("web", 2);
    Arc::make_mut(&mut service.task)
        .placement
        .constraints
        .push(constraint("node.labels.room", "kitchen"));
    let service = world.create(service);
    world.converge();
    assert_eq!(world.spread(service), [0, 2]);
    world.label(1, "room", "kitchen");
    world.label(2, "room", "attic");
    world.converge();
    assert_eq!(world.spread(service), [2, 0]);
}

#[test]
fn a_removed_nodes_tasks_are_orphaned_and_replaced() {
    let mut world = World::new(3);
    let service = world.create(spec("web", 3));
    world.converge();
    world.apply(vec![Command::RemoveNode { id: id(3), is_forced: true }]);
    world.sessions.contacts.remove(&id(3));
    world.converge();
    assert_eq!(world.spread(service), [2, 1]);
}

#[test]
fn tasks_are_orphaned_when_their_node_is_down_for_a_day() {
    let mut world = World::new(2);
    let service = world.create(spec("web", 2));
    world.converge();
    world.fail_node(2);
    world.converge();
    let lost = world.state.tasks_on(id(2)).find(|task| task.service == service).unwrap().clone();
    assert_eq!(lost.status.state, TaskState::Running, "the last report stands");
    world.advance_clock(ORPHAN_AFTER);
    world.converge();
    assert_eq!(world.state.task(lost.id).unwrap().status.state, TaskState::Orphaned);
    assert!(crate::assignment(&world.state, id(2), 1).tasks.is_empty());
}

fn global(world: &mut World) -> bramble_cluster::ServiceId {
    let mut global_spec = spec("agent", 0);
    global_spec.mode = ServiceMode::Global;
    world.create(global_spec)
}

#[test]
fn a_global_service_runs_once_on_every_node_and_on_those_that_join() {
    let mut world = World::new(2);
    let service = global(&mut world);
    world.converge();
    assert_eq!(world.spread(service), [1, 1]);
    world.apply(vec![Command::AdmitNode(Box::new(admission(3)))]);
    world.converge();
    assert_eq!(world.spread(service), [1, 1, 0]);
    world.record_heartbeat(3);
    world.converge();
    assert_eq!(world.spread(service), [1, 1, 1]);
}

#[test]
fn a_global_service_leaves_a_drained_node_and_comes_back() {
    let mut world = World::new(2);
    let service = global(&mut world);
    world.converge();
    world.drain(2);
    world.converge();
    assert_eq!(world.spread(service), [1, 0]);
    world.change_node(2, |spec| spec.availability = Availability::Active);
    world.converge();
    assert_eq!(world.spread(service), [1, 1]);
}

#[test]
fn global_tasks_continue_after_a_partition() {
    let mut world = World::new(2);
    let service = global(&mut world);
    world.converge();
    let before = world.claims(service);
    world.fail_node(2);
    world.converge();
    world.record_heartbeat(2);
    world.converge();
    let ids =
        |tasks: &[Arc<bramble_cluster::Task>]| tasks.iter().map(|task| task.id).collect::<Vec<_>>();
    assert_eq!(ids(&before), ids(&world.claims(service)));
}

#[test]
fn a_global_task_without_resources_waits_with_a_reason() {
    let mut world = World::new(2);
    let mut big = spec("big", 0);
    big.mode = ServiceMode::Global;
    Arc::make_mut(&mut big.task).resources.reserved_memory_bytes = 2048 * MIB;
    let service = world.create(big);
    world.converge();
    for task in world.claims(service) {
        assert!(matches!(task.slot, Slot::Node(_)));
        assert_eq!(
            task.status.error,
            "no suitable node: insufficient memory on 1 node (needs 2 GiB, 1 GiB free)"
        );
    }
}

#[test]
fn an_exited_task_is_replaced_after_a_tenth_of_a_second() {
    let mut world = World::new(2);
    let service = world.create(spec("web", 1));
    world.converge();
    let task = world.claims(service)[0].clone();
    world.report(&task, TaskState::Failed);
    world.settle();
    assert_eq!(world.claims(service)[0].id, task.id);
    let wake = world.plan().wake_at.unwrap();
    assert_eq!(wake, world.now + Duration::from_millis(100));
    world.advance_clock(Duration::from_millis(100));
    world.step();
    let next = world.claims(service)[0].clone();
    assert_ne!(next.id, task.id);
    assert_eq!((next.cause, next.slot), (TaskCause::Restarted, task.slot));
    assert_eq!(next.status.state, TaskState::Assigned);
    assert_eq!(world.state.task(task.id).unwrap().desired, DesiredState::Shutdown);
}

#[test]
fn a_plan_for_a_stale_service_is_rejected_and_redone() {
    let mut world = World::new(1);
    let service = world.create(spec("web", 1));
    let plan = world.plan();
    world.scale(service, 2);
    let entry = bramble_cluster::Entry { at: world.now, commands: plan.commands };
    let outcomes = world.state.apply(&entry);
    assert!(matches!(outcomes[0], Err(bramble_cluster::Rejection::Stale { .. })), "{outcomes:?}");
    world.converge();
    assert_eq!(world.spread(service), [2]);
}
