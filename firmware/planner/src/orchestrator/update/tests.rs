use std::{sync::Arc, time::Duration};

use bramble_cluster::{
    ClusterSpec, Command, FailureAction, ServiceId, ServiceMode, TaskCause, TaskState, UpdateOrder,
    UpdateState, Version,
};

use crate::world::{MIB, World, spec};

fn rolling(
    world: &mut World,
    replicas: u32,
    config: impl FnOnce(&mut bramble_cluster::UpdateConfig),
) -> ServiceId {
    let mut web = spec("web", replicas);
    config(&mut web.update);
    let service = world.create(web);
    world.converge();
    world.change_task(service, |task| "whoami:2".clone_into(&mut task.container.image.name));
    service
}

fn state(world: &World, service: ServiceId) -> UpdateState {
    world.state.service(service).unwrap().update_status.as_ref().unwrap().state
}

fn message(world: &World, service: ServiceId) -> String {
    world.state.service(service).unwrap().update_status.as_ref().unwrap().message.clone()
}

fn updated(world: &World, service: ServiceId) -> usize {
    let desired = &world.state.service(service).unwrap().spec.task;
    let claims = world.claims(service);
    claims
        .iter()
        .filter(|task| task.spec == *desired && task.status.state == TaskState::Running)
        .count()
}

/// Runs the cluster with every new task of the rollout failing.
fn run_with_failures(world: &mut World, service: ServiceId) {
    for _ in 0..200 {
        world.settle();
        let desired = world.state.service(service).unwrap().spec_version;
        let starting = world.claims(service).into_iter().find(|task| {
            task.spec_version == desired
                && task.cause != TaskCause::Created
                && task.node.is_some()
                && task.status.state < TaskState::Running
        });
        match starting {
            Some(task) if state(world, service) != UpdateState::RollbackStarted => {
                world.report(&task, TaskState::Rejected);
            }
            _ => {
                if !world.run_agents() {
                    return;
                }
            }
        }
    }
}

#[test]
fn an_update_changes_one_slot_after_the_other_and_completes() {
    let mut world = World::new(3);
    let service = rolling(&mut world, 6, |_| {});
    assert_eq!(state(&world, service), UpdateState::Updating);
    for done in 0..6 {
        assert_eq!(updated(&world, service), done);
        world.settle();
        assert_eq!(world.spread(service).iter().sum::<usize>(), 5, "one slot at a time");
        world.run_agents(); // the old task stops
        world.settle();
        assert_eq!(world.alive(service).len(), 6, "the new task is created in the same round");
        world.run_agents(); // the new task runs
    }
    world.converge();
    assert_eq!(updated(&world, service), 6);
    assert_eq!(state(&world, service), UpdateState::Completed);
    assert_eq!(world.spread(service), [2, 2, 2]);
}

#[test]
fn an_update_waits_during_a_hold_and_then_resumes() {
    let mut world = World::new(2);
    let service = rolling(&mut world, 4, |_| {});
    for _ in 0..2 {
        world.settle();
        world.run_agents();
    }
    let hold = |world: &mut World, holds_updates| {
        let spec = ClusterSpec { holds_updates, ..world.state.cluster().unwrap().spec.clone() };
        world.apply(vec![Command::UpdateCluster { version: Version(0), spec }]);
        world.run_for(Duration::from_secs(60));
    };
    hold(&mut world, true);
    assert_eq!(updated(&world, service), 1, "the started slot completes");
    assert_eq!(world.spread(service).iter().sum::<usize>(), 4, "running tasks continue");
    assert_eq!(message(&world, service), "updates are on hold");
    world.scale(service, 5);
    world.run_for(Duration::from_secs(5));
    assert_eq!(world.spread(service).iter().sum::<usize>(), 5, "scaling works");
    hold(&mut world, false);
    assert_eq!(updated(&world, service), 5);
    assert_eq!(state(&world, service), UpdateState::Completed);
}

#[test]
fn a_service_can_be_restarted_while_updates_are_on_hold() {
    let mut world = World::new(2);
    let service = world.create(spec("web", 3));
    world.converge();
    let held = ClusterSpec { holds_updates: true, ..world.state.cluster().unwrap().spec.clone() };
    world.apply(vec![Command::UpdateCluster { version: Version(0), spec: held }]);
    world.change_task(service, |task| task.force_update = 1);
    world.run_for(Duration::from_secs(60));
    assert_eq!(updated(&world, service), 3);
    assert_eq!(state(&world, service), UpdateState::Completed);
}

#[test]
fn one_plan_creates_the_successor_and_stops_the_next_task() {
    let mut world = World::new(1);
    rolling(&mut world, 3, |_| {});
    world.settle();
    world.run_agents();
    world.settle();
    world.run_agents();
    let plan = world.plan();
    assert_eq!(plan.commands.len(), 1, "the next one stops as soon as the first runs: {plan:?}");
    assert!(matches!(plan.commands[0], Command::SetDesiredState { .. }));
}

#[test]
fn parallelism_is_kept_and_zero_means_all_at_once() {
    for (parallelism, expected) in [(1, 1), (2, 2), (5, 5), (0, 6)] {
        let mut world = World::new(3);
        let service = rolling(&mut world, 6, |config| config.parallelism = parallelism);
        world.settle();
        let claims = world.claims(service).len();
        assert_eq!(6 - claims, expected, "parallelism {parallelism}");
    }
}

#[test]
fn the_next_slot_waits_for_the_delay() {
    let mut world = World::new(1);
    let service = rolling(&mut world, 2, |config| config.delay = Duration::from_secs(10));
    world.converge();
    assert_eq!(updated(&world, service), 1);
    world.run_for(Duration::from_millis(9_500));
    assert_eq!(updated(&world, service), 1);
    world.run_for(Duration::from_millis(500));
    assert_eq!(updated(&world, service), 2);
}

#[test]
fn start_first_keeps_all_replicas_running() {
    let mut world = World::new(2);
    let service = rolling(&mut world, 4, |config| config.order = UpdateOrder::StartFirst);
    for _ in 0..40 {
        assert!(world.spread(service).iter().sum::<usize>() >= 4);
        assert!(world.alive(service).len() <= 5);
        world.step();
        world.run_agents();
    }
    assert_eq!(updated(&world, service), 4);
    assert_eq!(state(&world, service), UpdateState::Completed);
}

#[test]
fn start_first_falls_back_to_stop_first_on_a_full_node() {
    let mut world = World::new(1);
    let mut big = spec("big", 1);
    big.update.order = UpdateOrder::StartFirst;
    Arc::make_mut(&mut big.task).resources.reserved_memory_bytes = 600 * MIB;
    let service = world.create(big);
    world.converge();
    world.change_task(service, |task| task.force_update = 1);
    world.converge();
    assert_eq!(updated(&world, service), 0);
    assert_eq!(
        world.claims(service)[1].status.error,
        "no suitable node: insufficient memory on 1 node (needs 600 MiB, 424 MiB free)"
    );
    world.run_for(Duration::from_secs(6));
    assert_eq!(updated(&world, service), 1);
}

#[test]
fn a_failing_update_pauses_after_the_first_slot() {
    let mut world = World::new(2);
    let service = rolling(&mut world, 4, |_| {});
    run_with_failures(&mut world, service);
    assert_eq!(state(&world, service), UpdateState::Paused);
    assert!(message(&world, service).starts_with("update paused due to failure"));
    assert_eq!(world.spread(service).iter().sum::<usize>(), 3, "the others were not touched");
}

#[test]
fn a_paused_update_resumes_on_request_but_not_on_scaling() {
    let mut world = World::new(2);
    let service = rolling(&mut world, 4, |_| {});
    run_with_failures(&mut world, service);
    world.scale(service, 5);
    world.run_for(Duration::from_secs(40));
    assert_eq!(state(&world, service), UpdateState::Paused);
    world.change(service, |_| {});
    world.run_for(Duration::from_secs(40));
    assert_eq!(state(&world, service), UpdateState::Completed);
    assert_eq!(updated(&world, service), 5);
}

#[test]
fn failure_action_continue_does_not_pause_the_update() {
    let mut world = World::new(2);
    let service = rolling(&mut world, 3, |config| config.failure_action = FailureAction::Continue);
    run_with_failures(&mut world, service);
    assert_eq!(state(&world, service), UpdateState::Completed);
    world.run_for(Duration::from_secs(60));
    assert_eq!(updated(&world, service), 3);
}

#[test]
fn a_failing_update_rolls_back_with_a_reason() {
    let mut world = World::new(2);
    let service = rolling(&mut world, 4, |config| config.failure_action = FailureAction::Rollback);
    run_with_failures(&mut world, service);
    world.run_for(Duration::from_secs(5));
    assert_eq!(state(&world, service), UpdateState::RollbackCompleted);
    let image = &world.state.service(service).unwrap().spec.task.container.image.name;
    assert_eq!(image, "whoami");
    let version = world.state.service(service).unwrap().spec_version;
    let claims = world.claims(service);
    let changed = claims.iter().filter(|task| task.spec_version == version).count();
    assert_eq!(changed, 1, "only updated slots were rolled back");
    assert_eq!(world.spread(service).iter().sum::<usize>(), 4);
}

#[test]
fn a_rollback_keeps_unchanged_tasks() {
    let mut world = World::new(2);
    let service = rolling(&mut world, 3, |config| config.delay = Duration::from_secs(60));
    world.converge();
    assert_eq!(updated(&world, service), 1);
    let untouched: Vec<_> = world
        .claims(service)
        .iter()
        .filter(|task| task.cause == TaskCause::Created)
        .cloned()
        .collect();
    assert_eq!(untouched.len(), 2);
    let message = "asked for".to_owned();
    world.apply(vec![Command::RollbackService {
        id: service,
        version: Version(0),
        message,
        reason: None,
    }]);
    world.converge();
    assert_eq!(state(&world, service), UpdateState::RollbackCompleted);
    let claims = world.claims(service);
    assert!(untouched.iter().all(|task| claims.iter().any(|claim| claim.id == task.id)));
}

#[test]
fn failures_up_to_the_ratio_are_tolerated() {
    let mut world = World::new(2);
    let service = rolling(&mut world, 4, |config| config.max_failure_millionths = 250_000);
    world.settle();
    world.run_agents();
    world.settle();
    let first = world
        .claims(service)
        .into_iter()
        .find(|task| task.status.state == TaskState::Assigned)
        .unwrap();
    world.report(&first, TaskState::Failed);
    world.run_for(Duration::from_secs(2));
    assert_eq!(state(&world, service), UpdateState::Completed, "one of four is a quarter");
}

#[test]
fn only_failures_within_the_monitor_period_count() {
    for (after, expected) in [(4, UpdateState::Paused), (6, UpdateState::Completed)] {
        let mut world = World::new(1);
        let service = rolling(&mut world, 1, |config| config.monitor = Duration::from_secs(5));
        world.converge();
        assert_eq!(state(&world, service), UpdateState::Updating, "the monitor period applies");
        world.run_for(Duration::from_secs(after));
        let task = world.claims(service)[0].clone();
        world.report(&task, TaskState::Failed);
        world.settle();
        assert_eq!(state(&world, service), expected, "after {after} s");
    }
}

#[test]
fn a_second_update_supersedes_the_first() {
    let mut world = World::new(2);
    let service = rolling(&mut world, 4, |_| {});
    world.settle();
    world.run_agents();
    world.settle();
    world.change_task(service, |task| "whoami:3".clone_into(&mut task.container.image.name));
    world.converge();
    assert_eq!(updated(&world, service), 4);
    assert_eq!(state(&world, service), UpdateState::Completed);
}

#[test]
fn a_placement_update_keeps_tasks_on_eligible_nodes() {
    let mut world = World::new(2);
    world.label(1, "disk", "ssd");
    let service = world.create(spec("web", 2));
    world.converge();
    let before = world.claims(service);
    world.change_task(service, |task| {
        task.placement.constraints.push(bramble_cluster::Constraint {
            attribute: "node.labels.disk".to_owned(),
            operator: bramble_cluster::ConstraintOperator::Equal,
            value: "ssd".to_owned(),
        });
    });
    world.converge();
    assert_eq!(world.spread(service), [2, 0]);
    let kept = before.iter().find(|task| task.node == Some(crate::world::id(1))).unwrap();
    assert!(world.claims(service).iter().any(|task| task.id == kept.id));
}

#[test]
fn an_unschedulable_task_does_not_block_its_own_update() {
    let mut world = World::new(1);
    let mut big = spec("big", 2);
    Arc::make_mut(&mut big.task).resources.reserved_memory_bytes = 4096 * MIB;
    let service = world.create(big);
    world.converge();
    assert_eq!(world.spread(service), [0]);
    world.change_task(service, |task| task.resources.reserved_memory_bytes = 16 * MIB);
    world.converge();
    assert_eq!(world.spread(service), [2]);
    assert_eq!(state(&world, service), UpdateState::Completed);
}

#[test]
fn a_global_rollout_skips_a_down_node() {
    let mut world = World::new(3);
    let mut global_spec = spec("agent", 0);
    global_spec.mode = ServiceMode::Global;
    let service = world.create(global_spec);
    world.converge();
    world.fail_node(3);
    world.converge();
    world.change_task(service, |task| task.force_update = 1);
    world.converge();
    assert_eq!(updated(&world, service), 2);
    assert_eq!(state(&world, service), UpdateState::Completed);
    world.record_heartbeat(3);
    world.converge();
    assert_eq!(updated(&world, service), 3, "the returning node is updated");
}

#[test]
fn fifty_slots_roll_in_as_many_rounds_as_there_are_steps() {
    let mut world = World::new(3);
    let service = rolling(&mut world, 50, |_| {});
    let mut entries = 0;
    while state(&world, service) == UpdateState::Updating {
        entries += usize::from(!world.step().is_empty());
        world.run_agents();
        assert!(entries < 400);
    }
    assert_eq!(updated(&world, service), 50);
    assert!(entries <= 102, "expected stop, start and completion: {entries}");
}

/// A start-first service whose two replicas fill the only node.
fn on_a_full_node(world: &mut World) -> ServiceId {
    let mut web = spec("web", 2);
    Arc::make_mut(&mut web.task).resources.reserved_memory_bytes = 512 * MIB;
    web.update.order = UpdateOrder::StartFirst;
    let service = world.create(web);
    world.converge();
    service
}

fn waiting(world: &World, service: ServiceId) -> usize {
    world.claims(service).iter().filter(|task| task.node.is_none()).count()
}

#[test]
fn a_rollback_before_the_successor_ran_keeps_the_running_tasks() {
    let mut world = World::new(1);
    let service = on_a_full_node(&mut world);
    let before: Vec<_> = world.claims(service).iter().map(|task| task.id).collect();
    world.change_task(service, |task| task.force_update = 1);
    world.settle();
    assert_eq!(waiting(&world, service), 1);
    let message = String::new();
    let (id, version) = (service, Version(0));
    world.apply(vec![Command::RollbackService { id, version, message, reason: None }]);
    world.converge();
    assert_eq!(world.claims(service).iter().map(|task| task.id).collect::<Vec<_>>(), before);
    assert_eq!(state(&world, service), UpdateState::RollbackCompleted);
}

#[test]
fn a_pending_successor_counts_towards_the_next_rollouts_parallelism() {
    let mut world = World::new(1);
    let service = on_a_full_node(&mut world);
    for revision in 1..5 {
        world.change_task(service, |task| task.force_update = revision);
        world.settle();
        assert_eq!(waiting(&world, service), 1, "revision {revision}");
    }
}

#[test]
fn an_outdated_pending_successor_does_not_displace_its_predecessor() {
    let mut world = World::new(1);
    let service = on_a_full_node(&mut world);
    world.change_task(service, |task| task.force_update = 1);
    world.settle();
    world.advance_clock(crate::timing::CAPACITY_TIMEOUT);
    world.change_task(service, |task| task.force_update = 2);
    world.settle();
    assert_eq!(world.spread(service), [2], "a running task was stopped for a stale successor");
}

#[test]
fn a_rollout_task_lost_before_it_ran_keeps_its_slot_busy() {
    let mut world = World::new(3);
    let service = rolling(&mut world, 3, |_| {});
    world.settle();
    world.run_agents();
    world.step();
    let claims = world.claims(service);
    let first = claims.iter().find(|task| task.cause == TaskCause::Updated).unwrap();
    let lost = first.node.unwrap().bits();
    // The leader's own node is never down.
    world.sessions.leader = crate::world::id(if lost == 1 { 2 } else { 1 });
    world.fail_node(lost);
    world.settle();
    let claims = world.claims(service);
    let changing: Vec<_> = claims.iter().filter(|task| task.cause != TaskCause::Created).collect();
    assert_eq!(changing.len(), 1, "the rollout took another slot");
    assert_eq!((changing[0].slot, changing[0].cause), (first.slot, TaskCause::Updated));
    assert_ne!(changing[0].id, first.id);
}

#[test]
fn an_earlier_successor_that_is_current_again_keeps_its_slot_busy() {
    let mut world = World::new(1);
    let service = on_a_full_node(&mut world);
    world.change_task(service, |task| task.force_update = 1);
    world.settle();
    world.change_task(service, |task| task.force_update = 2);
    let message = String::new();
    let (id, version) = (service, Version(0));
    world.apply(vec![Command::RollbackService { id, version, message, reason: None }]);
    world.settle();
    assert_eq!(waiting(&world, service), 1, "the rollout took another slot");
    world.advance_clock(crate::timing::CAPACITY_TIMEOUT);
    world.settle();
    assert_eq!(world.spread(service), [1], "both tasks stopped at the same time");
}

#[test]
fn an_outdated_pending_successor_beyond_parallelism_is_removed() {
    let mut world = World::new(1);
    let service = on_a_full_node(&mut world);
    world.change(service, |spec| {
        Arc::make_mut(&mut spec.task).force_update = 1;
        spec.update.parallelism = 2;
    });
    world.settle();
    assert_eq!(waiting(&world, service), 2);
    world.change(service, |spec| {
        Arc::make_mut(&mut spec.task).force_update = 2;
        spec.update.parallelism = 1;
    });
    world.settle();
    assert_eq!((waiting(&world, service), world.claims(service).len()), (1, 3));
}
