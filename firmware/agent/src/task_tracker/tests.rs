//! Tests of the observed state throughout a task's life cycle.

use bramble_cluster::{
    AssignedTask, ContainerId, DesiredState, ServiceId, Slot, TaskState, TaskStatus,
};
use bramble_containers::{ContainerExit, ContainerStatus, Owner};

use super::*;

const ID: TaskId = TaskId::from_random(1);

fn at(milliseconds: u64) -> Timestamp {
    Timestamp::from_millis(milliseconds)
}

fn containers(state: &Option<ContainerState>) -> TaskContainers<'_> {
    state.iter().map(|state| (ID, state)).collect()
}

fn observed(tracker: &TaskTracker, state: Option<ContainerState>) -> Phase {
    let mut observed = tracker.observed(&containers(&state), None, |instant| instant);
    observed.tasks.remove(&ID).map(|task| task.phase).unwrap_or_default()
}

fn running() -> Option<ContainerState> {
    Some(ContainerState::Running { pid: 7, since: at(30) })
}

fn exited(code: i32) -> Option<ContainerState> {
    let exit = ContainerExit { code, is_out_of_memory: false, started_at: at(30), at: at(90) };
    Some(ContainerState::Exited(exit))
}

fn assignment(ids: &[TaskId]) -> Assignment {
    let task = |id: &TaskId| AssignedTask {
        id: *id,
        service: ServiceId::from_random(2),
        service_name: "web".to_owned(),
        slot: Slot::Replica(1),
        spec: Arc::default(),
        desired: DesiredState::Running,
        status: TaskStatus::default(),
        image_holders: Vec::new(),
        image: None,
        is_withheld: false,
        volumes: Vec::new(),
        attachments: Vec::new(),
        lan_interfaces: Vec::new(),
        registry_login: Default::default(),
        network_of: None,
        allows_slow_start: false,
        container_name: String::new(),
        gate: None,
        compose_name: String::new(),
        has_container_actions: false,
        awaits_start: false,
        service_labels: Default::default(),
    };
    Assignment { tasks: ids.iter().map(task).collect(), ..Assignment::default() }
}

#[test]
fn a_task_goes_through_its_phases() {
    let mut tracker = TaskTracker::default();
    assert_eq!(observed(&tracker, None), Phase::Nothing);
    tracker.set(ID, Step::Preparing { since: at(10) });
    assert_eq!(observed(&tracker, None), Phase::Preparing { since: at(10) });
    tracker.set(ID, Step::Starting { since: at(20) });
    assert_eq!(
        observed(&tracker, None),
        Phase::Starting { since: at(20) },
        "before the supervisor reports it"
    );
    let starting = Some(ContainerState::Starting);
    assert_eq!(observed(&tracker, starting), Phase::Starting { since: at(20) });
    assert_eq!(observed(&tracker, running()), Phase::Running { pid: 7, started_at: at(30) });
    tracker.record_signal(ID, StopReason::Ordered, at(40));
    tracker.record_signal(ID, StopReason::CutOff, at(45));
    let stopping = |killed_at| Phase::Stopping {
        pid: 7,
        started_at: at(30),
        signalled_at: at(40),
        killed_at,
        reason: StopReason::Ordered,
    };
    assert_eq!(observed(&tracker, running()), stopping(None), "the first reason counts");
    tracker.record_kill(ID, StopReason::Ordered, at(50));
    assert_eq!(observed(&tracker, running()), stopping(Some(at(50))));
    assert_eq!(
        observed(&tracker, exited(137)),
        Phase::Ended {
            exit_code: 137,
            is_out_of_memory: false,
            at: at(90),
            stopped_for: Some(StopReason::Ordered)
        }
    );
    tracker.set(ID, Step::Removing);
    assert_eq!(observed(&tracker, exited(137)), Phase::Removing);
    tracker.remove(ID);
    assert_eq!(observed(&tracker, None), Phase::Nothing);
}

#[test]
fn containers_of_an_earlier_daemon_are_observed() {
    let tracker = TaskTracker::default();
    assert_eq!(observed(&tracker, running()), Phase::Running { pid: 7, started_at: at(30) });
    let not_started = ContainerState::NotStarted { reason: "no such file".to_owned(), at: at(5) };
    let failed = Phase::Failed { error: "no such file".to_owned(), at: at(5) };
    assert_eq!(observed(&tracker, Some(not_started)), failed);
}

#[test]
fn only_task_containers_are_observed() {
    let status = |number, owner| {
        let id = ContainerId::from_random(number);
        (id, ContainerStatus { id, owner, state: ContainerState::Starting })
    };
    let all = Arc::new(BTreeMap::from([status(1, Owner::Task(ID)), status(2, Owner::Standalone)]));
    assert_eq!(tasks(&all), BTreeMap::from([(ID, &ContainerState::Starting)]));
}

#[test]
fn only_assigned_or_present_tasks_are_retained() {
    let mut tracker = TaskTracker::default();
    let other = TaskId::from_random(2);
    tracker.record_assignment(&assignment(&[ID, other]), &containers(&None));
    assert!(tracker.observed(&containers(&None), None, |it| it).tasks[&ID].spec.is_some());
    tracker.record_assignment(&assignment(&[other]), &containers(&running()));
    let seen = tracker.observed(&containers(&running()), None, |it| it);
    assert!(seen.tasks[&ID].spec.is_some(), "the grace period still applies");
    tracker.record_assignment(&assignment(&[]), &containers(&None));
    assert!(tracker.observed(&containers(&None), None, |it| it).tasks.is_empty());
}

#[test]
fn an_exited_container_is_released_once() {
    let mut tracker = TaskTracker::default();
    assert_eq!(tracker.take_newly_exited(&containers(&running())), []);
    assert_eq!(tracker.take_newly_exited(&containers(&exited(0))), [ID]);
    assert_eq!(tracker.take_newly_exited(&containers(&exited(0))), []);
}

#[test]
fn reports_are_remembered_for_one_session() {
    let mut tracker = TaskTracker::default();
    let status = TaskStatus { state: TaskState::Running, ..TaskStatus::default() };
    tracker.reported(&TaskReport { id: ID, status }, at(5));
    let reported = |tracker: &TaskTracker| {
        tracker.observed(&containers(&None), None, |it| it).tasks[&ID].reported
    };
    let expected = Reported {
        state: TaskState::Running,
        is_slow_start: false,
        at: at(5),
        is_acknowledged: true,
    };
    assert_eq!(reported(&tracker), Some(expected));
    tracker.reset_reports();
    assert_eq!(reported(&tracker), None);
}
