use super::*;

fn task(id: &str, desired: &str, state: &str, error: &str) -> types::task::Task {
    types::task::Task {
        id: id.to_owned(),
        desired_state: desired.into(),
        status: types::task::TaskStatus {
            state: state.into(),
            err: error.to_owned(),
            ..types::task::TaskStatus::default()
        },
        ..types::task::Task::default()
    }
}

fn service(desired_tasks: u64, running_tasks: u64, state: &str) -> types::service::Service {
    let mut service = types::service::Service::default();
    service.spec.name = "web".to_owned();
    service.service_status =
        Some(types::service::ServiceStatus { running_tasks, desired_tasks, completed_tasks: 0 });
    service.update_status = Some(types::service::UpdateStatus {
        state: state.into(),
        message: "too many failed".to_owned(),
        ..types::service::UpdateStatus::default()
    });
    service
}

#[test]
fn only_new_tasks_that_run_count() {
    let tasks = [task("a", "running", "running", ""), task("b", "running", "running", "")];
    let both = BTreeSet::from(["a".to_owned(), "b".to_owned()]);
    let one = BTreeSet::from(["a".to_owned()]);
    let converged = Progress::Converged { desired: 2 };
    assert_eq!(evaluate(&service(2, 2, "completed"), &tasks, &both), converged);
    let converging = Progress::Converging {
        running: 1,
        desired: 2,
        last_error: None,
        is_failing: false,
        is_pulling: false,
    };
    assert_eq!(evaluate(&service(2, 2, "completed"), &tasks, &one), converging);
    let rolling = evaluate(&service(2, 2, "updating"), &tasks, &both);
    assert!(matches!(rolling, Progress::Converging { running: 2, .. }));
    let scaled_down = evaluate(&service(1, 2, ""), &tasks, &both);
    assert!(matches!(scaled_down, Progress::Converging { .. }));
    // The API does not count tasks on unreachable nodes, whatever their last state.
    let lost = evaluate(&service(2, 1, ""), &tasks, &both);
    assert!(matches!(lost, Progress::Converging { running: 1, .. }));
}

#[test]
fn task_errors_are_reported() {
    let current = BTreeSet::from(["a".to_owned()]);
    let progress_of = |state: &str, error: &str| {
        evaluate(&service(1, 0, ""), &[task("a", "running", state, error)], &current)
    };
    let converging = |error: &str, is_failing| {
        let last_error = Some(error.to_owned());
        Progress::Converging { running: 0, desired: 1, last_error, is_failing, is_pulling: false }
    };
    assert_eq!(progress_of("pending", "no board has room"), converging("no board has room", true));
    assert_eq!(
        progress_of("pending", "waits for db to start"),
        converging("waits for db to start", false)
    );
    assert_eq!(
        progress_of("failed", "exit 1"),
        converging("exit 1", false),
        "one failure is tolerated"
    );
    let reason = "service web is paused: too many failed".to_owned();
    let stuck = evaluate(&service(1, 0, "paused"), &[], &current);
    assert_eq!(stuck, Progress::Stuck { reason });
}

#[test]
fn only_repeated_failures_of_current_tasks_count() {
    let tasks = ["a", "b", "c"].map(|id| task(id, "shutdown", "failed", "exit 1"));
    let all = BTreeSet::from(["a", "b", "c"].map(str::to_owned));
    let failing = evaluate(&service(1, 0, ""), &tasks, &all);
    assert!(matches!(failing, Progress::Converging { is_failing: true, .. }), "{failing:?}");
    let fresh = evaluate(&service(1, 0, ""), &tasks, &BTreeSet::new());
    let converging = Progress::Converging {
        running: 0,
        desired: 1,
        last_error: None,
        is_failing: false,
        is_pulling: false,
    };
    assert_eq!(fresh, converging);
}

/// Evaluates one replica whose tasks ended in these states, the latest first.
fn after_exits(condition: &str, max_attempts: u64, states: &[&str]) -> Progress {
    let mut tasks: Vec<Task> =
        states.iter().map(|it| task("a", "shutdown", it, "exit 1")).collect();
    tasks[0].desired_state = DesiredState::Running;
    let policy = tasks[0].spec.restart_policy.get_or_insert_default();
    (policy.condition, policy.max_attempts) = (condition.to_owned(), Some(max_attempts));
    evaluate(&service(1, 0, ""), &tasks, &BTreeSet::from(["a".to_owned()]))
}

#[test]
fn a_one_shot_service_converges_when_it_completes() {
    for condition in ["none", "on-failure"] {
        assert_eq!(after_exits(condition, 0, &["complete"]), Progress::Converged { desired: 1 });
    }
    assert!(matches!(after_exits("any", 0, &["complete"]), Progress::Converging { .. }));
}

#[test]
fn a_failure_without_a_restart_is_reported_at_once() {
    assert!(matches!(after_exits("none", 0, &["failed"]), Progress::Stuck { .. }));
    assert!(matches!(after_exits("on-failure", 1, &["failed"; 2]), Progress::Stuck { .. }));
    for limit in [0, 2] {
        assert!(matches!(
            after_exits("on-failure", limit, &["failed"; 2]),
            Progress::Converging { .. }
        ));
    }
}

#[test]
fn a_scheduled_job_has_converged_before_its_first_run() {
    let mut job = service(0, 0, "");
    job.job_status = Some(types::service::JobStatus::default());
    job.spec.labels.insert(SCHEDULE_LABEL.to_owned(), "@daily".to_owned());
    assert_eq!(evaluate(&job, &[], &BTreeSet::new()), Progress::Converged { desired: 0 });
    job.spec.task_template.force_update = 1;
    assert!(matches!(evaluate(&job, &[], &BTreeSet::new()), Progress::Converging { .. }));
    let mut before_edit = task("a", "running", "complete", "");
    before_edit.spec.force_update = 1;
    assert_eq!(
        evaluate(&job, &[before_edit], &BTreeSet::new()),
        Progress::Converged { desired: 0 }
    );
}

#[test]
fn a_failed_restart_is_not_called_an_update() {
    let mut web = service(1, 0, "paused");
    web.previous_spec = Some(web.spec.clone());
    web.spec.task_template.force_update += 1;
    let reason = "service web failed to restart: see `bramble problems`".to_owned();
    assert_eq!(evaluate(&web, &[], &BTreeSet::new()), Progress::Stuck { reason });
}

#[test]
fn a_held_update_is_explained() {
    let mut held = service(1, 1, "updating");
    held.update_status.get_or_insert_default().reason = Some("held".to_owned());
    let progress = evaluate(&held, &[], &BTreeSet::new());
    assert!(
        matches!(progress, Progress::Converging { last_error: Some(it), .. } if it.contains("--hold-updates"))
    );
}
