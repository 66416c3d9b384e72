use super::*;

fn task(id: &str, desired: &str, state: &str, error: &str) -> types::task::Task {
    types::task::Task {
        id: id.to_owned(),
        desired_state: desired.to_owned(),
        status: types::task::TaskStatus {
            state: state.to_owned(),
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
        state: state.to_owned(),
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
    let there = Progress::There { wanted: 2 };
    assert_eq!(judge(&service(2, 2, "completed"), &tasks, &both), there);
    let going = Progress::Converging {
        running: 1,
        wanted: 2,
        trouble: None,
        is_failing: false,
        is_pulling: false,
    };
    assert_eq!(judge(&service(2, 2, "completed"), &tasks, &one), going);
    let rolling = judge(&service(2, 2, "updating"), &tasks, &both);
    assert!(matches!(rolling, Progress::Converging { running: 2, .. }));
    let scaled_down = judge(&service(1, 2, ""), &tasks, &both);
    assert!(matches!(scaled_down, Progress::Converging { .. }));
    // The API does not count tasks on unreachable nodes, whatever their last state.
    let lost = judge(&service(2, 1, ""), &tasks, &both);
    assert!(matches!(lost, Progress::Converging { running: 1, .. }));
}

#[test]
fn task_errors_are_reported() {
    let current = BTreeSet::from(["a".to_owned()]);
    let judged = |state: &str, error: &str| {
        judge(&service(1, 0, ""), &[task("a", "running", state, error)], &current)
    };
    let going = |error: &str, is_failing| {
        let trouble = Some(error.to_owned());
        Progress::Converging { running: 0, wanted: 1, trouble, is_failing, is_pulling: false }
    };
    assert_eq!(judged("pending", "no board has room"), going("no board has room", true));
    assert_eq!(judged("pending", "waits for db to start"), going("waits for db to start", false));
    assert_eq!(judged("failed", "exit 1"), going("exit 1", false), "one failure is tolerated");
    let reason = "service web is paused: too many failed".to_owned();
    let stuck = judge(&service(1, 0, "paused"), &[], &current);
    assert_eq!(stuck, Progress::Stuck { reason });
}

#[test]
fn only_repeated_failures_of_current_tasks_count() {
    let tasks = ["a", "b", "c"].map(|id| task(id, "shutdown", "failed", "exit 1"));
    let all = BTreeSet::from(["a", "b", "c"].map(str::to_owned));
    let failing = judge(&service(1, 0, ""), &tasks, &all);
    assert!(matches!(failing, Progress::Converging { is_failing: true, .. }), "{failing:?}");
    let fresh = judge(&service(1, 0, ""), &tasks, &BTreeSet::new());
    let going = Progress::Converging {
        running: 0,
        wanted: 1,
        trouble: None,
        is_failing: false,
        is_pulling: false,
    };
    assert_eq!(fresh, going);
}

/// Evaluates one replica whose tasks ended in these states, the latest first.
fn after_exits(condition: &str, max_attempts: u64, states: &[&str]) -> Progress {
    let mut tasks: Vec<Task> =
        states.iter().map(|it| task("a", "shutdown", it, "exit 1")).collect();
    tasks[0].desired_state = "running".to_owned();
    let policy = tasks[0].spec.restart_policy.get_or_insert_default();
    (policy.condition, policy.max_attempts) = (condition.to_owned(), Some(max_attempts));
    judge(&service(1, 0, ""), &tasks, &BTreeSet::from(["a".to_owned()]))
}

#[test]
fn a_one_shot_service_converges_when_it_completes() {
    for condition in ["none", "on-failure"] {
        assert_eq!(after_exits(condition, 0, &["complete"]), Progress::There { wanted: 1 });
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
    assert_eq!(judge(&job, &[], &BTreeSet::new()), Progress::There { wanted: 0 });
    job.spec.task_template.force_update = 1;
    assert!(matches!(judge(&job, &[], &BTreeSet::new()), Progress::Converging { .. }));
    let mut before_edit = task("a", "running", "complete", "");
    before_edit.spec.force_update = 1;
    assert_eq!(judge(&job, &[before_edit], &BTreeSet::new()), Progress::There { wanted: 0 });
}

#[test]
fn a_failed_restart_is_not_called_an_update() {
    let mut web = service(1, 0, "paused");
    web.previous_spec = Some(web.spec.clone());
    web.spec.task_template.force_update += 1;
    let reason = "service web failed to restart: see `bramble problems`".to_owned();
    assert_eq!(judge(&web, &[], &BTreeSet::new()), Progress::Stuck { reason });
}

#[test]
fn a_held_update_is_explained() {
    let mut held = service(1, 1, "updating");
    held.update_status.get_or_insert_default().reason = Some("held".to_owned());
    let progress = judge(&held, &[], &BTreeSet::new());
    assert!(
        matches!(progress, Progress::Converging { trouble: Some(it), .. } if it.contains("--hold-updates"))
    );
}
