use super::*;

fn with_health(phase: Phase, health: Health) -> Observed {
    let mut observed = observed(phase);
    observed.tasks.values_mut().for_each(|task| task.health = health.clone());
    observed
}

fn unhealthy() -> Health {
    Health::Unhealthy { output: "connection refused\n".into() }
}

#[test]
fn a_task_is_starting_until_healthy() {
    let assigned = assignment(vec![assigned_task(1, DesiredState::Running, TaskState::Preparing)]);
    let reported_status = |health| {
        let plan = plan_node(&assigned, &with_health(running(), health), NOW + millis(500));
        assert_eq!(plan.actions, []);
        plan.reports[0].status.clone()
    };
    assert_eq!(reported_status(Health::Starting).state, TaskState::Starting);
    let healthy = reported_status(Health::Healthy);
    assert_eq!((healthy.state, healthy.since), (TaskState::Running, NOW + millis(500)));
    assert_eq!(reported_status(Health::Untested).since, NOW);
}

#[test]
fn an_unhealthy_task_is_stopped_and_fails() {
    let assigned = assignment(vec![assigned_task(1, DesiredState::Running, TaskState::Running)]);
    let plan = plan_node(&assigned, &with_health(running(), unhealthy()), NOW);
    assert_eq!(plan.actions, [signal(StopReason::Unhealthy)]);
    let ended = with_health(ended(0, Some(StopReason::Unhealthy)), unhealthy());
    let status = &plan_node(&assigned, &ended, NOW).reports[0].status;
    assert_eq!(status.state, TaskState::Failed);
    assert_eq!(status.error, "unhealthy container: connection refused");
}

#[test]
fn a_partitioned_node_keeps_unhealthy_tasks() {
    let assigned = assignment(vec![assigned_task(1, DesiredState::Running, TaskState::Running)]);
    let observed = Observed { confirmed_at: None, ..with_health(running(), unhealthy()) };
    assert_eq!(plan_node(&assigned, &observed, NOW).actions, [], "no leader could replace it");
}

#[test]
fn a_slow_start_is_reported_once_and_only_a_later_failure_is_stopped() {
    let starting = assigned_task(1, DesiredState::Running, TaskState::Starting);
    let assigned = assignment(vec![AssignedTask { allows_slow_start: true, ..starting }]);
    let plan_after = |state, is_slow_start| {
        let mut observed = with_health(running(), unhealthy());
        let reported = Reported { state, is_slow_start, at: NOW, is_acknowledged: true };
        observed.tasks.values_mut().for_each(|task| task.reported = Some(reported));
        plan_node(&assigned, &observed, NOW)
    };
    let first = plan_after(TaskState::Starting, false);
    assert_eq!(first.actions, []);
    assert!(first.reports[0].status.is_slow_start());
    assert!(first.reports[0].status.error.ends_with("connection refused"));
    let second = plan_after(TaskState::Starting, true);
    assert_eq!((second.actions.len(), second.reports.len()), (0, 0));
    let later = plan_after(TaskState::Running, false);
    assert_eq!(later.actions, [signal(StopReason::Unhealthy)]);
    assert_eq!(later.reports, []);
}
