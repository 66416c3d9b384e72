//! Tests of assignment ordering and persistence.

use bramble_cluster::{AssignedTask, DesiredState, Generation, ServiceId, Slot, TaskId, TaskSpec};
use bramble_cluster::{TaskStatus, Version};

use super::*;

fn task(on_partition: OnPartition) -> AssignedTask {
    AssignedTask {
        id: TaskId::from_random(1),
        service: ServiceId::from_random(2),
        service_name: "web".to_owned(),
        slot: Slot::Replica(1),
        spec: Arc::new(TaskSpec { on_partition, ..TaskSpec::default() }),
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
    }
}

fn assignment(term: u64, version: u64, tasks: Vec<AssignedTask>) -> Arc<Assignment> {
    let generation = Generation { term, version: Version(version) };
    Arc::new(Assignment { generation, tasks, ..Assignment::default() })
}

fn load(run_dir: &Path) -> AssignmentState {
    let clock = NodeClock::load(run_dir).expect("load the clock");
    AssignmentState::load(run_dir, ClusterId::from_random(3), clock)
}

fn generation(state: &AssignmentState) -> Generation {
    state.subscribe().borrow().assignment.generation
}

#[test]
fn an_older_assignment_is_refused() {
    let run_dir = tempfile::tempdir().expect("create the directory");
    let state = load(run_dir.path());
    state.accept(assignment(2, 10, Vec::new()));
    for (term, version) in [(1, 99), (2, 9)] {
        state.accept(assignment(term, version, vec![task(OnPartition::Keep)]));
        assert_eq!(generation(&state), Generation { term: 2, version: Version(10) });
    }
    state.accept(assignment(3, 1, Vec::new()));
    assert_eq!(generation(&state), Generation { term: 3, version: Version(1) });
}

#[test]
fn a_restarted_daemon_restores_its_assignment_and_rejects_stale_ones() {
    let run_dir = tempfile::tempdir().expect("create the directory");
    let expected = assignment(2, 10, vec![task(OnPartition::Keep)]);
    load(run_dir.path()).accept(Arc::clone(&expected));
    let state = load(run_dir.path());
    assert_eq!(state.subscribe().borrow().assignment, expected);
    state.accept(assignment(2, 9, Vec::new()));
    assert_eq!(state.subscribe().borrow().assignment, expected);
}

#[test]
fn another_clusters_assignment_is_ignored() {
    let run_dir = tempfile::tempdir().expect("create the directory");
    load(run_dir.path()).accept(assignment(2, 10, Vec::new()));
    let clock = NodeClock::load(run_dir.path()).expect("load the clock");
    let state = AssignmentState::load(run_dir.path(), ClusterId::from_random(4), clock);
    assert_eq!(generation(&state), Generation::default());
}

#[test]
fn a_corrupt_record_is_ignored() {
    let run_dir = tempfile::tempdir().expect("create the directory");
    load(run_dir.path()).accept(assignment(2, 10, vec![task(OnPartition::Keep)]));
    let path = run_dir.path().join("assignment");
    let bytes = std::fs::read(&path).expect("the read succeeds");
    std::fs::write(&path, &bytes[..bytes.len() / 2]).expect("write the file");
    assert_eq!(generation(&load(run_dir.path())), Generation::default());
}

#[test]
fn the_confirmation_is_saved_only_if_a_task_depends_on_it() {
    let run_dir = tempfile::tempdir().expect("create the directory");
    let at = Timestamp::from_millis(5_000);
    let age = Duration::from_millis(200);
    let state = load(run_dir.path());
    state.accept(assignment(1, 1, vec![task(OnPartition::Keep)]));
    state.confirm(at, age, at);
    assert_eq!(state.confirmed_at(), Some(Timestamp::from_millis(4_800)));
    assert_eq!(load(run_dir.path()).confirmed_at(), None);
    state.accept(assignment(1, 2, vec![task(OnPartition::Stop)]));
    state.confirm(at, age, at);
    assert_eq!(load(run_dir.path()).confirmed_at(), Some(Timestamp::from_millis(4_800)));
    state.confirm(at, age * 2, at);
    assert_eq!(state.confirmed_at(), Some(Timestamp::from_millis(4_800)), "time never goes back");
}

#[test]
fn reports_are_stamped_by_the_clusters_clock() {
    let run_dir = tempfile::tempdir().expect("create the directory");
    let state = load(run_dir.path());
    let now = state.now();
    assert_eq!(state.cluster_time(now), now, "cluster time is not known yet");
    state.confirm(now, Duration::ZERO, Timestamp::from_millis(1_000_000));
    let cluster_time = state.cluster_time(now - Duration::from_secs(1)).as_millis();
    assert!((998_000..=999_000).contains(&cluster_time), "{cluster_time}");
}
