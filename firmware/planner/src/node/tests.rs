use std::sync::Arc;

use bramble_cluster::{
    AssignedTask, ContainerSpec, DesiredState, Mount, MountKind, OnPartition, ServiceId, Slot,
    TaskSpec, TaskState, TaskStatus, Version,
};

use super::*;
use crate::timing::{CUT_OFF_AFTER, CUT_OFF_KILL_AFTER};

mod health;
mod test_node;

const NOW: Timestamp = Timestamp::from_millis(100_000);

fn millis(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

fn id(number: u128) -> TaskId {
    TaskId::from_random(number)
}

fn spec(on_partition: OnPartition) -> Arc<TaskSpec> {
    let container = ContainerSpec {
        stop_signal: "SIGUSR1".into(),
        stop_grace_period: Some(Duration::from_secs(5)),
        ..ContainerSpec::default()
    };
    Arc::new(TaskSpec { container, on_partition, ..TaskSpec::default() })
}

fn assigned_task(number: u128, desired: DesiredState, state: TaskState) -> AssignedTask {
    AssignedTask {
        id: id(number),
        service: ServiceId::from_random(1),
        service_name: "web".into(),
        slot: Slot::Replica(1),
        spec: spec(OnPartition::Keep),
        desired,
        status: TaskStatus { state, ..TaskStatus::default() },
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
    }
}

fn assignment(tasks: Vec<AssignedTask>) -> Assignment {
    Assignment {
        generation: Generation { term: 1, version: Version(1) },
        tasks,
        ..Assignment::default()
    }
}

/// The observations of a connected node with task 1 in the given state.
fn observed(phase: Phase) -> Observed {
    let task =
        ObservedTask { phase, spec: Some(spec(OnPartition::Keep)), ..ObservedTask::default() };
    Observed { tasks: BTreeMap::from([(id(1), task)]), confirmed_at: Some(NOW) }
}

fn exclusive(mut observed: Observed, confirmed_at: Option<Timestamp>) -> Observed {
    for task in observed.tasks.values_mut() {
        task.spec = Some(spec(OnPartition::Stop));
    }
    Observed { confirmed_at, ..observed }
}

fn exclusive_task(state: TaskState) -> AssignedTask {
    let spec = spec(OnPartition::Stop);
    AssignedTask { spec, ..assigned_task(1, DesiredState::Running, state) }
}

fn running() -> Phase {
    Phase::Running { pid: 42, started_at: NOW }
}

fn stopping(killed_at: Option<Timestamp>) -> Phase {
    let reason = StopReason::Ordered;
    Phase::Stopping { pid: 42, started_at: NOW, signalled_at: NOW, killed_at, reason }
}

fn ended(exit_code: i32, stopped_for: Option<StopReason>) -> Phase {
    Phase::Ended { exit_code, is_out_of_memory: false, at: NOW, stopped_for }
}

fn signal(reason: StopReason) -> NodeAction {
    NodeAction::Signal { id: id(1), signal: "SIGUSR1".into(), reason }
}

fn kill(reason: StopReason) -> NodeAction {
    NodeAction::Kill { id: id(1), reason }
}

fn actions(assigned: Option<AssignedTask>, phase: Phase) -> Vec<NodeAction> {
    plan_node(&assignment(assigned.into_iter().collect()), &observed(phase), NOW).actions
}

fn all_phases() -> Vec<Phase> {
    let error = "no such image".to_owned();
    vec![
        Phase::Nothing,
        Phase::Preparing { since: NOW },
        Phase::Prepared { since: NOW },
        Phase::Refused { error: error.clone(), at: NOW },
        Phase::Starting { since: NOW },
        Phase::Failed { error, at: NOW },
        running(),
        stopping(None),
        ended(1, None),
        Phase::Removing,
    ]
}

#[test]
fn an_assigned_task_is_prepared_and_started_once() {
    let plan =
        |phase| actions(Some(assigned_task(1, DesiredState::Running, TaskState::Assigned)), phase);
    assert_eq!(plan(Phase::Nothing), [NodeAction::Prepare(id(1))]);
    assert_eq!(plan(Phase::Prepared { since: NOW }), [NodeAction::Start(id(1))]);
    for phase in all_phases() {
        if !matches!(phase, Phase::Nothing | Phase::Prepared { .. }) {
            assert_eq!(plan(phase.clone()), [], "{phase:?}");
        }
    }
}

#[test]
fn a_shut_down_task_stops_and_keeps_its_container() {
    for desired in [DesiredState::Shutdown, DesiredState::Remove] {
        let plan = |phase| actions(Some(assigned_task(1, desired, TaskState::Running)), phase);
        assert_eq!(plan(Phase::Preparing { since: NOW }), [NodeAction::Remove(id(1))]);
        assert_eq!(plan(Phase::Prepared { since: NOW }), [NodeAction::Remove(id(1))]);
        assert_eq!(plan(running()), [signal(StopReason::Ordered)]);
        for phase in [Phase::Nothing, ended(0, None), Phase::Removing, stopping(None)] {
            assert_eq!(plan(phase.clone()), [], "{phase:?}");
        }
    }
}

#[test]
fn an_unassigned_task_is_stopped_and_removed() {
    let plan = |phase| actions(None, phase);
    assert_eq!(plan(running()), [signal(StopReason::Ordered)]);
    for phase in all_phases() {
        if phase.is_live() || matches!(phase, Phase::Nothing | Phase::Removing) {
            continue;
        }
        assert_eq!(plan(phase.clone()), [NodeAction::Remove(id(1))], "{phase:?}");
    }
}

#[test]
fn nothing_is_touched_before_the_first_assignment() {
    for phase in all_phases() {
        let plan = plan_node(&Assignment::default(), &observed(phase.clone()), NOW);
        assert_eq!(plan.actions, [], "{phase:?}");
        assert_eq!(plan.reports, [], "{phase:?}");
    }
}

#[test]
fn sigkill_follows_the_grace_period_and_is_retried() {
    let assignment = assignment(vec![assigned_task(1, DesiredState::Shutdown, TaskState::Running)]);
    let plan = |killed_at, now| plan_node(&assignment, &observed(stopping(killed_at)), now);

    let grace = NOW + Duration::from_secs(5);
    assert_eq!(plan(None, NOW).wake_at, Some(grace));
    assert_eq!(plan(None, grace - millis(1)).actions, []);
    assert_eq!(plan(None, grace).actions, [kill(StopReason::Ordered)]);

    let retry_at = grace + KILL_RETRY_DELAY;
    assert_eq!(plan(Some(grace), grace).actions, []);
    assert_eq!(plan(Some(grace), grace).wake_at, Some(retry_at));
    assert_eq!(plan(Some(grace), retry_at).actions, [kill(StopReason::Ordered)]);
}

#[test]
fn a_client_may_lengthen_the_grace_period_but_not_beyond_a_partition() {
    let grace = Duration::from_secs(3_600);
    let mut observed = observed(stopping(None));
    observed.tasks.get_mut(&id(1)).expect("task 1").requested_grace = Some(grace);
    let ordinary = assignment(vec![assigned_task(1, DesiredState::Shutdown, TaskState::Running)]);
    assert_eq!(plan_node(&ordinary, &observed, NOW + grace - millis(1)).actions, []);
    assert_eq!(plan_node(&ordinary, &observed, NOW + grace).actions, [kill(StopReason::Ordered)]);

    let assigned =
        AssignedTask { desired: DesiredState::Shutdown, ..exclusive_task(TaskState::Running) };
    let observed = exclusive(observed, Some(NOW));
    let plan = plan_node(&assignment(vec![assigned]), &observed, NOW + CUT_OFF_KILL_AFTER);
    assert_eq!(plan.actions, [kill(StopReason::Ordered)]);
}

#[test]
fn a_container_with_no_specification_left_has_the_default_grace_period() {
    let mut observed = observed(stopping(None));
    observed.tasks.get_mut(&id(1)).expect("task 1").spec = None;
    let plan = plan_node(&assignment(vec![]), &observed, NOW);
    assert_eq!(plan.wake_at, Some(NOW + GRACE_PERIOD_DEFAULT));
}

#[test]
fn a_task_that_the_cluster_counts_as_ended_must_not_run() {
    for state in [TaskState::Complete, TaskState::Failed, TaskState::Orphaned] {
        let assigned = assigned_task(1, DesiredState::Running, state);
        assert_eq!(actions(Some(assigned.clone()), running()), [signal(StopReason::Ordered)]);
        assert_eq!(actions(Some(assigned.clone()), Phase::Nothing), []);
        for phase in all_phases() {
            let plan = plan_node(&assignment(vec![assigned.clone()]), &observed(phase), NOW);
            assert_eq!(plan.reports, []);
        }
    }
}

#[test]
fn a_container_lost_in_a_power_cut_does_not_run_again() {
    for state in [TaskState::Starting, TaskState::Running] {
        let assignment = assignment(vec![assigned_task(1, DesiredState::Running, state)]);
        let plan = plan_node(&assignment, &observed(Phase::Nothing), NOW);
        assert_eq!(plan.actions, []);
        assert_eq!(plan.reports[0].status.state, TaskState::Shutdown);
        assert!(plan.reports[0].status.error.contains("lost"));
    }
}

#[test]
fn an_interrupted_preparation_begins_again() {
    let assigned = assigned_task(1, DesiredState::Running, TaskState::Preparing);
    assert_eq!(actions(Some(assigned), Phase::Nothing), [NodeAction::Prepare(id(1))]);
}

#[test]
fn exits_map_to_task_states() {
    let report = |phase, desired| {
        let assignment = assignment(vec![assigned_task(1, desired, TaskState::Running)]);
        let mut plan = plan_node(&assignment, &observed(phase), NOW);
        plan.reports.pop().expect("an exit is reported").status
    };
    let running = DesiredState::Running;
    assert_eq!(report(ended(0, None), running).state, TaskState::Complete);
    let failed = report(ended(3, None), running);
    assert_eq!((failed.state, failed.exit_code), (TaskState::Failed, Some(3)));
    assert_eq!(failed.error, "task: non-zero exit (3)");
    assert!(crate::node::is_plain_exit(&failed));
    assert_eq!(report(ended(143, None), DesiredState::Shutdown).state, TaskState::Shutdown);
    assert_eq!(report(ended(0, Some(StopReason::Ordered)), running).state, TaskState::Shutdown);
    let cut = report(ended(0, Some(StopReason::CutOff)), running);
    assert_eq!(cut.state, TaskState::Shutdown);
    assert!(cut.error.contains("lost contact"), "{}", cut.error);
    let error = "no such image".to_owned();
    assert_eq!(report(Phase::Failed { error, at: NOW }, running).state, TaskState::Failed);

    let memory =
        Phase::Ended { exit_code: 137, is_out_of_memory: true, at: NOW, stopped_for: None };
    let memory = report(memory, running);
    assert!(memory.is_out_of_memory && memory.error.contains("out of memory"), "{memory:?}");
    assert!(!crate::node::is_plain_exit(&memory));
    assert_eq!(report(Phase::Nothing, DesiredState::Shutdown).state, TaskState::Shutdown);
}

#[test]
fn a_task_that_cannot_be_prepared_is_rejected() {
    let assignment =
        assignment(vec![assigned_task(1, DesiredState::Running, TaskState::Preparing)]);
    let refused = Phase::Refused { error: "no such image".into(), at: NOW };
    let report = plan_node(&assignment, &observed(refused), NOW).reports.remove(0);
    assert_eq!(
        (report.status.state, &*report.status.error),
        (TaskState::Rejected, "no such image")
    );
}

#[test]
fn already_recorded_states_are_not_reported() {
    for state in [TaskState::Running, TaskState::Complete] {
        let assignment = assignment(vec![assigned_task(1, DesiredState::Running, state)]);
        for phase in [Phase::Preparing { since: NOW }, Phase::Starting { since: NOW }, running()] {
            assert_eq!(plan_node(&assignment, &observed(phase), NOW).reports, []);
        }
    }
}

#[test]
fn a_report_is_repeated_until_it_is_acknowledged() {
    let assignment = assignment(vec![assigned_task(1, DesiredState::Running, TaskState::Starting)]);
    let plan = |is_acknowledged, now| {
        let mut observed = observed(running());
        observed.confirmed_at = Some(now);
        let reported =
            Reported { state: TaskState::Running, is_slow_start: false, at: NOW, is_acknowledged };
        observed.tasks.get_mut(&id(1)).expect("task 1").reported = Some(reported);
        plan_node(&assignment, &observed, now)
    };
    let retry_at = NOW + REPORT_RETRY_DELAY;
    assert_eq!((plan(false, NOW).reports.len(), plan(false, NOW).wake_at), (0, Some(retry_at)));
    assert_eq!(plan(false, retry_at).reports.len(), 1);
    assert_eq!((plan(true, retry_at).reports.len(), plan(true, retry_at).wake_at), (0, None));
}

#[test]
fn the_agent_is_woken_to_repeat_a_report_that_was_lost() {
    let assignment = assignment(vec![assigned_task(1, DesiredState::Running, TaskState::Starting)]);
    let plan = plan_node(&assignment, &observed(running()), NOW);
    assert_eq!((plan.reports.len(), plan.wake_at), (1, Some(NOW + REPORT_RETRY_DELAY)));
}

#[test]
fn a_partitioned_node_starts_no_tasks() {
    let assignment = assignment(vec![assigned_task(1, DesiredState::Running, TaskState::Assigned)]);
    for phase in [Phase::Nothing, Phase::Prepared { since: NOW }] {
        let plan = |now| plan_node(&assignment, &observed(phase.clone()), now).actions.len();
        assert_eq!(plan(NOW + CUT_OFF_AFTER - millis(1)), 1);
        assert_eq!(plan(NOW + CUT_OFF_AFTER), 0);
    }
}

#[test]
fn a_partitioned_node_keeps_ordinary_tasks() {
    let assignment = assignment(vec![assigned_task(1, DesiredState::Running, TaskState::Running)]);
    let plan = plan_node(&assignment, &observed(running()), NOW + Duration::from_secs(3_600));
    assert_eq!(plan, NodePlan::default());
}

#[test]
fn a_partitioned_node_stops_exclusive_tasks() {
    let assignment = assignment(vec![exclusive_task(TaskState::Running)]);
    let plan = |phase, now| plan_node(&assignment, &exclusive(observed(phase), Some(NOW)), now);
    let cut_off = NOW + CUT_OFF_AFTER;
    assert_eq!(plan(running(), NOW).wake_at, Some(cut_off));
    assert_eq!(plan(running(), cut_off - millis(1)).actions, []);
    assert_eq!(plan(running(), cut_off).actions, [signal(StopReason::CutOff)]);

    let signalled = Phase::Stopping {
        pid: 42,
        started_at: NOW,
        signalled_at: cut_off,
        killed_at: None,
        reason: StopReason::CutOff,
    };
    let killed = NOW + CUT_OFF_KILL_AFTER;
    assert_eq!(plan(signalled.clone(), cut_off).wake_at, Some(killed));
    assert_eq!(plan(signalled, killed).actions, [kill(StopReason::CutOff)]);
    assert_eq!(plan(Phase::Starting { since: NOW }, killed).actions, [kill(StopReason::CutOff)]);
}

/// Regression: a restarted daemon removed a task on a deposed leader's assignment, then started it
/// again on the new leader's.
#[test]
fn a_partitioned_node_keeps_unassigned_tasks() {
    let plan = |phase, confirmed_at| {
        let observed = Observed { confirmed_at, ..observed(phase) };
        plan_node(&assignment(Vec::new()), &observed, NOW + CUT_OFF_AFTER).actions
    };
    for confirmed_at in [None, Some(NOW)] {
        for phase in all_phases() {
            assert_eq!(plan(phase.clone(), confirmed_at), [], "{phase:?}");
        }
    }
    let confirmed_at = Some(NOW + millis(1));
    assert_eq!(plan(running(), confirmed_at), [signal(StopReason::Ordered)]);
    assert_eq!(plan(ended(0, None), confirmed_at), [NodeAction::Remove(id(1))]);
}

#[test]
fn a_withheld_task_neither_starts_nor_stops() {
    let withheld = AssignedTask { is_withheld: true, ..exclusive_task(TaskState::Preparing) };
    for phase in all_phases() {
        assert_eq!(actions(Some(withheld.clone()), phase.clone()), [], "{phase:?}");
    }
    let reports =
        |phase| plan_node(&assignment(vec![withheld.clone()]), &observed(phase), NOW).reports;
    assert_eq!(reports(running())[0].status.state, TaskState::Running);
    assert_eq!(reports(ended(0, Some(StopReason::CutOff)))[0].status.state, TaskState::Shutdown);
    assert_eq!(reports(Phase::Nothing), [], "the task may still start");
    let unwanted = AssignedTask { desired: DesiredState::Shutdown, ..withheld.clone() };
    assert_eq!(actions(Some(unwanted), running()), [signal(StopReason::Ordered)]);
}

#[test]
fn a_partition_shortens_a_long_grace_period() {
    let assigned =
        AssignedTask { desired: DesiredState::Shutdown, ..exclusive_task(TaskState::Running) };
    let killed = NOW + CUT_OFF_KILL_AFTER;
    let observed = exclusive(observed(stopping(None)), Some(NOW));
    let plan = plan_node(&assignment(vec![assigned]), &observed, killed);
    assert_eq!(plan.actions, [kill(StopReason::Ordered)]);
}

#[test]
fn exclusive_tasks_stop_without_quorum_confirmation() {
    let observed = exclusive(observed(running()), None);
    let plan = plan_node(&Assignment::default(), &observed, NOW);
    assert_eq!(plan.actions, [signal(StopReason::CutOff)]);
}

#[test]
fn reordered_assignments_and_those_of_deposed_leaders_are_rejected() {
    let generation = |term, version| Generation { term, version: Version(version) };
    assert!(is_newer(generation(1, 1), Generation::default()));
    assert!(is_newer(generation(2, 7), generation(2, 6)));
    assert!(is_newer(generation(3, 1), generation(2, 6)));
    assert!(is_newer(generation(2, 6), generation(2, 6)));
    assert!(!is_newer(generation(2, 5), generation(2, 6)));
    assert!(!is_newer(generation(1, 99), generation(2, 6)));
}

#[test]
fn a_task_with_data_waits_for_a_writer_that_the_leader_has_given_up_on() {
    let mut next = assigned_task(2, DesiredState::Running, TaskState::Assigned);
    let kind = MountKind::Bind { source: "/srv/db".into(), propagation: Default::default() };
    let mount = Mount { kind, target: "/data".into(), is_read_only: false };
    Arc::make_mut(&mut next.spec).container.mounts.push(mount);
    for (phase, starts) in [(running(), false), (stopping(None), false), (ended(0, None), true)] {
        let mut observed = observed(phase);
        observed.tasks.get_mut(&id(1)).unwrap().spec = Some(Arc::clone(&next.spec));
        let plan = plan_node(&assignment(vec![next.clone()]), &observed, NOW);
        assert_eq!(plan.actions.contains(&NodeAction::Prepare(id(2))), starts);
    }
}
