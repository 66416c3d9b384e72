use bramble_cluster::{
    Migration, MigrationPhase, OnPartition, RestartCondition, ServiceMode, ServiceSpec, Version,
    Volume,
};

use super::*;
use crate::{
    assignment, network_map,
    node::ObservedTask,
    world::{World, id, spec},
};

fn at(seconds: u64) -> Timestamp {
    Timestamp::from_millis(seconds * 1_000)
}

/// A node that has saved its one global task.
fn saved() -> (ColdStart, Assignment, NetworkMap) {
    let mut world = World::new(2);
    let global = |name| ServiceSpec { mode: ServiceMode::Global, ..spec(name, 1) };
    let mut exclusive = global("exclusive");
    Arc::make_mut(&mut exclusive.task).on_partition = OnPartition::Stop;
    world.create(exclusive);
    world.create(spec("web", 2));
    let dns = world.create(global("dns"));
    world.settle();
    let (mut orders, mut map) = (assignment(&world.state, id(1), 1), network_map(&world.state, 1));
    assert_eq!(Vec::from_iter(orders.pinned.keys().map(|it| it.0)), [dns]);
    orders.tasks.retain(|it| it.service == dns);
    let volume = Volume { node: id(1), ..Volume::default() };
    orders.tasks[0].volumes.push(volume.copy.clone());
    orders.pinned.values_mut().for_each(|it| it.volumes.push(volume.copy.clone()));
    map.volumes.insert(volume.copy.id, Arc::new(volume));
    let mut cold = ColdStart::new(id(1), ColdStartRecord::default(), true, at(0));
    assert_eq!(cold.next_write(Some(&orders), &map, at(0)), None);
    let record = cold.next_write(Some(&orders), &map, at(1));
    cold.written(record, at(1));
    assert_eq!(cold.saved.tasks.len(), 1);
    (cold, orders, map)
}

fn replace(orders: &mut Assignment, number: u64) -> TaskId {
    let task = TaskId::from_random(number.into());
    orders.tasks[0].id = task;
    orders.pinned.values_mut().for_each(|it| it.task = Some(task));
    task
}

fn seen(task: TaskId, phase: Phase) -> Observed {
    let tasks = [(task, ObservedTask { phase, ..ObservedTask::default() })].into();
    Observed { tasks, ..Observed::default() }
}

fn crashed(seconds: u64) -> Phase {
    Phase::Ended { exit_code: 1, is_out_of_memory: false, at: at(seconds), stopped_for: None }
}

#[test]
fn a_crash_loop_writes_nothing_until_a_task_lasts() {
    let (mut cold, mut orders, map) = saved();
    for minute in 1..=100 {
        orders.pinned.values_mut().for_each(|it| it.task = None);
        assert_eq!(cold.next_write(Some(&orders), &map, at(minute * 60 - 30)), None);
        replace(&mut orders, minute);
        assert_eq!(cold.next_write(Some(&orders), &map, at(minute * 60)), None);
    }
    let record = cold.next_write(Some(&orders), &map, at(6_300));
    assert!(record.is_some());
    cold.written(record, at(6_300));
    assert_eq!((cold.next_write(Some(&orders), &map, at(99_999)), cold.write_at), (None, None));
}

#[test]
fn a_task_leaves_the_record_before_its_volume_moves() {
    let (mut cold, orders, mut map) = saved();
    let migration = Migration { started: Version(1), to: id(2), phase: MigrationPhase::Copying };
    map.volumes.values_mut().for_each(|it| Arc::make_mut(it).migration = Some(migration));
    let record = cold.next_write(Some(&orders), &map, at(2));
    assert_eq!(record, Some(ColdStartRecord::default()));
    assert!(!cold.is_settled());
    cold.written(record, at(2));
    assert!(cold.is_settled());
}

#[test]
fn a_new_spec_starts_once_the_old_one_is_off_the_disk_even_if_that_is_full() {
    let (mut cold, mut orders, map) = saved();
    let task = replace(&mut orders, 1);
    Arc::make_mut(&mut orders.tasks[0].spec).force_update += 1;
    let observed =
        Observed { confirmed_at: Some(at(2)), ..seen(task, Phase::Prepared { since: at(2) }) };
    assert!(cold.next_write(Some(&orders), &map, at(2)).is_some());
    assert_eq!(cold.plan(&orders, &observed, at(2)).actions, []);
    cold.written(None, at(2));
    assert_eq!(cold.next_write(Some(&orders), &map, at(2)), None);
    assert_eq!(cold.plan(&orders, &observed, at(2)).actions, [NodeAction::Start(task)]);
    assert!(cold.next_write(Some(&orders), &map, at(2) + RETRY).is_some());
}

#[test]
fn a_task_restarts_by_its_policy_and_reports_nothing() {
    for (condition, restarts) in [(RestartCondition::Any, 1), (RestartCondition::None, 0)] {
        let (ColdStart { mut saved, .. }, orders, _) = saved();
        Arc::make_mut(&mut saved.tasks[0].task.spec).restart.condition = condition;
        let (task, mut cold) = (orders.tasks[0].id, ColdStart::new(id(1), saved, false, at(0)));
        let mut actions = |phase, seconds| {
            let plan = cold.plan(&orders, &seen(task, phase), at(seconds));
            assert_eq!(plan.reports, []);
            plan.actions
        };
        assert_eq!(actions(Phase::Nothing, 4), []);
        assert_eq!(actions(Phase::Nothing, 5), [NodeAction::Prepare(task)]);
        assert_eq!(actions(crashed(6), 20), [NodeAction::Remove(task)]);
        assert_eq!(actions(Phase::Nothing, 20).len(), restarts);
    }
}

#[test]
fn a_leftover_stops_before_its_successor_starts() {
    let (cold, mut orders, _) = saved();
    let mut cold = ColdStart::new(id(1), cold.saved, false, at(0));
    let (old, new) = (orders.tasks[0].id, replace(&mut orders, 1));
    let mut actions = |phase| {
        let observed = Observed { confirmed_at: Some(at(9)), ..seen(old, phase) };
        cold.observe(&orders, &observed);
        cold.plan(&orders, &observed, at(9)).actions
    };
    let first = actions(Phase::Running { pid: 1, started_at: at(5) });
    assert!(matches!(first[..], [NodeAction::Signal { id, .. }] if id == old), "{first:?}");
    assert!(actions(crashed(9)).contains(&NodeAction::Prepare(new)));
}

#[test]
fn a_node_that_was_removed_while_it_ran_stops_its_tasks_and_gives_up_the_floating_ip() {
    let (mut cold, orders, mut map) = saved();
    map.floating_ip = "10.0.0.50".parse().ok();
    let observed = seen(orders.tasks[0].id, Phase::Running { pid: 1, started_at: at(5) });
    assert_eq!(cold.plan(&orders, &observed, at(9)).actions, []);
    cold.revoke();
    let actions = cold.plan(&orders, &observed, at(9)).actions;
    assert!(matches!(actions[..], [NodeAction::Signal { .. }]), "{actions:?}");
    assert_eq!(cold.map(&map, &observed, at(9)).unwrap().floating_ip, None);
}

#[test]
fn a_removed_node_stops_its_tasks_and_erases_the_record() {
    let (cold, orders, map) = saved();
    let mut cold = ColdStart::new(id(1), cold.saved, false, at(0));
    cold.revoke();
    assert_eq!(cold.next_write(None, &map, at(9)), Some(ColdStartRecord::default()));
    let observed = seen(orders.tasks[0].id, Phase::Running { pid: 1, started_at: at(5) });
    assert!(matches!(
        cold.plan(&orders, &observed, at(9)).actions[..],
        [NodeAction::Signal { .. }]
    ));
}
