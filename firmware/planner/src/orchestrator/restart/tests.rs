use std::{sync::Arc, time::Duration};

use bramble_cluster::{RestartCondition, RestartPolicy, ServiceId, TaskState};

use crate::{
    timing::{BACKOFF_RESET_AFTER, RESTART_MAX},
    world::{World, spec},
};

fn world(policy: RestartPolicy) -> (World, ServiceId) {
    let mut world = World::new(1);
    let mut spec = spec("web", 1);
    Arc::make_mut(&mut spec.task).restart = policy;
    let service = world.create(spec);
    world.converge();
    (world, service)
}

/// Makes the service's task exit, and returns the delay until its replacement, if any.
fn exit_with(world: &mut World, service: ServiceId, state: TaskState) -> Option<Duration> {
    let task = world.claims(service).last().unwrap().clone();
    world.report(&task, state);
    world.settle();
    let start = world.now;
    while world.claims(service).last().unwrap().id == task.id {
        let wake = world.plan().wake_at?;
        if wake > start + RESTART_MAX * 2 {
            return None;
        }
        world.advance_clock(wake.since(world.now).min(Duration::from_secs(1)));
        world.settle();
    }
    let waited = world.now.since(start);
    world.converge();
    Some(waited)
}

fn is_replaced(condition: RestartCondition, state: TaskState) -> bool {
    let (mut world, service) = world(RestartPolicy { condition, ..RestartPolicy::default() });
    let task = world.claims(service)[0].clone();
    world.report(&task, state);
    world.run_for(Duration::from_secs(2));
    world.claims(service)[0].id != task.id
}

#[test]
fn back_off_doubles_from_a_tenth_of_a_second_to_half_a_minute() {
    let (mut world, service) = world(RestartPolicy::default());
    let waits: Vec<u128> = (0..11)
        .filter_map(|_| exit_with(&mut world, service, TaskState::Failed))
        .map(|wait| wait.as_millis())
        .collect();
    assert_eq!(waits, [100, 200, 400, 800, 1_600, 3_200, 6_400, 12_800, 25_600, 30_000, 30_000]);
}

#[test]
fn a_good_run_resets_the_back_off() {
    let (mut world, service) = world(RestartPolicy::default());
    for _ in 0..4 {
        exit_with(&mut world, service, TaskState::Failed);
    }
    world.advance_clock(BACKOFF_RESET_AFTER);
    assert_eq!(exit_with(&mut world, service, TaskState::Failed), Some(Duration::from_millis(100)));
    assert_eq!(exit_with(&mut world, service, TaskState::Failed), Some(Duration::from_millis(200)));
}

#[test]
fn an_explicit_delay_does_not_grow() {
    let delay = Some(Duration::from_secs(3));
    let (mut world, service) = world(RestartPolicy { delay, ..RestartPolicy::default() });
    for _ in 0..3 {
        assert_eq!(exit_with(&mut world, service, TaskState::Failed), delay);
    }
}

#[test]
fn the_condition_selects_which_exits_restart() {
    use RestartCondition::{Any, None, OnFailure};
    use TaskState::{Complete, Failed, Rejected};
    for (condition, state, expected) in [
        (Any, Complete, true),
        (Any, Failed, true),
        (Any, Rejected, true),
        (OnFailure, Complete, false),
        (OnFailure, Failed, true),
        (OnFailure, Rejected, true),
        (None, Complete, false),
        (None, Failed, false),
    ] {
        assert_eq!(is_replaced(condition, state), expected, "{condition:?} after {state:?}");
    }
}

#[test]
fn a_task_stopped_by_its_node_is_always_replaced() {
    assert!(is_replaced(RestartCondition::None, TaskState::Shutdown));
}

#[test]
fn restart_attempts_are_limited() {
    let policy = RestartPolicy { max_attempts: 2, ..RestartPolicy::default() };
    let (mut world, service) = world(policy);
    assert!(exit_with(&mut world, service, TaskState::Failed).is_some());
    assert!(exit_with(&mut world, service, TaskState::Failed).is_some());
    assert_eq!(exit_with(&mut world, service, TaskState::Failed), None);
}

#[test]
fn attempts_before_the_window_do_not_count() {
    let policy = RestartPolicy {
        max_attempts: 1,
        window: Some(Duration::from_secs(60)),
        ..RestartPolicy::default()
    };
    let (mut world, service) = world(policy);
    assert!(exit_with(&mut world, service, TaskState::Failed).is_some());
    world.advance_clock(Duration::from_secs(61));
    assert!(exit_with(&mut world, service, TaskState::Failed).is_some());
    assert_eq!(exit_with(&mut world, service, TaskState::Failed), None);
}

#[test]
fn a_new_leader_backs_off_as_the_old_one_did() {
    let (mut world, service) = world(RestartPolicy::default());
    for _ in 0..5 {
        exit_with(&mut world, service, TaskState::Failed);
    }
    world.sessions.leading_since = world.now;
    world.record_heartbeat(1);
    assert_eq!(
        exit_with(&mut world, service, TaskState::Failed),
        Some(Duration::from_millis(3_200))
    );
}

#[test]
fn a_completed_task_runs_again_only_when_the_service_changes() {
    let policy =
        RestartPolicy { condition: RestartCondition::OnFailure, ..RestartPolicy::default() };
    let (mut world, service) = world(policy);
    let task = world.claims(service)[0].clone();
    world.report(&task, TaskState::Complete);
    world.run_for(Duration::from_secs(60));
    assert_eq!(world.claims(service)[0].id, task.id);
    world.change_task(service, |task| task.force_update = 1);
    world.converge();
    assert_eq!(world.claims(service)[0].status.state, TaskState::Running);
}

#[test]
fn power_cuts_neither_use_nor_restore_attempts() {
    let (mut world, service) = world(RestartPolicy { max_attempts: 2, ..RestartPolicy::default() });
    for is_restarted in [true, true, false] {
        for _ in 0..3 {
            assert!(exit_with(&mut world, service, TaskState::Shutdown).is_some());
        }
        assert_eq!(exit_with(&mut world, service, TaskState::Failed).is_some(), is_restarted);
    }
}
