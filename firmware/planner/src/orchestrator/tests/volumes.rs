//! Tasks with a local volume belong to the node that has their data.

use std::{sync::Arc, time::Duration};

use bramble_cluster::{
    Availability, ClusterSpec, Command, Labels, Mount, MountKind, ServiceId, Slot, Task, TaskState,
    UpdateState, VOLUME_LABEL, Version,
};

use crate::{
    timing::ORPHAN_AFTER,
    world::{World, id, spec},
};

fn with_volume(name: &str, replicas: u32) -> bramble_cluster::ServiceSpec {
    let mut spec = spec(name, replicas);
    let kind = MountKind::Volume {
        name: "data".to_owned(),
        labels: Labels::new(),
        no_copy: false,
        options: Labels::new(),
    };
    let mount = Mount { kind, target: "/data".to_owned(), is_read_only: false };
    Arc::make_mut(&mut spec.task).container.mounts.push(mount);
    spec
}

/// Three nodes, and a database that runs on the second one.
fn database() -> (World, ServiceId) {
    let mut world = World::new(3);
    world.change_node(1, |spec| spec.availability = Availability::Pause);
    let service = world.create(with_volume("db", 1));
    world.converge();
    world.change_node(1, |spec| spec.availability = Availability::Active);
    world.converge();
    assert_eq!(world.spread(service), [0, 1, 0]);
    (world, service)
}

fn only_claim(world: &World, service: ServiceId) -> Arc<Task> {
    let claims = world.claims(service);
    assert_eq!(claims.len(), 1, "{claims:?}");
    claims[0].clone()
}

fn set_volume_label(world: &mut World, service: ServiceId, value: &str) {
    world.change(service, |spec| {
        spec.labels.insert(VOLUME_LABEL.to_owned(), value.to_owned());
    });
}

#[test]
fn a_task_with_a_local_volume_reports_waiting_for_its_lost_node() {
    let (mut world, service) = database();
    let before = only_claim(&world, service);
    world.fail_node(2);
    world.run_for(Duration::from_secs(60));
    let waiting = only_claim(&world, service);
    assert_eq!((waiting.id, waiting.node), (before.id, Some(id(2))), "nothing runs elsewhere");
    assert_eq!(waiting.status.error, "waits for pi-2, which has its volume data: it is down");
    world.record_heartbeat(2);
    world.converge();
    let after = only_claim(&world, service);
    assert_eq!((after.id, after.status.error.as_str()), (before.id, ""), "it was only partitioned");
}

#[test]
fn a_task_whose_node_lost_power_starts_there_again_with_its_volume() {
    let (mut world, service) = database();
    let before = only_claim(&world, service);
    world.fail_node(2);
    world.run_for(Duration::from_secs(10));
    world.record_heartbeat(2);
    // The report of a node that no longer finds the container.
    world.report(&before, TaskState::Shutdown);
    world.run_for(Duration::from_secs(1));
    assert_ne!(only_claim(&world, service).id, before.id);
    assert_eq!(world.spread(service), [0, 1, 0]);
}

#[test]
fn a_task_with_a_volume_on_a_lost_node_is_never_orphaned() {
    let (mut world, service) = database();
    world.fail_node(2);
    world.converge();
    world.advance_clock(ORPHAN_AFTER);
    world.converge();
    assert_eq!(only_claim(&world, service).status.state, TaskState::Running);
}

#[test]
fn a_task_leaves_its_volume_only_if_the_user_allows_it() {
    let (mut world, service) = database();
    let before = only_claim(&world, service);
    world.fail_node(2);
    world.converge();
    set_volume_label(&mut world, service, "leave");
    world.converge();
    let moved = only_claim(&world, service);
    assert_ne!(moved.node, Some(id(2)));
    // The slot's data is now on the new node.
    set_volume_label(&mut world, service, "keep");
    world.record_heartbeat(2);
    world.converge();
    assert_eq!(world.state.task(before.id).unwrap().status.state, TaskState::Shutdown);
    world.scale(service, 0);
    world.converge();
    world.scale(service, 1);
    world.converge();
    assert_eq!(only_claim(&world, service).node, moved.node);
}

#[test]
fn a_task_that_may_leave_its_volume_stays_with_it_while_it_can() {
    let (mut world, service) = database();
    set_volume_label(&mut world, service, "leave");
    let task = only_claim(&world, service);
    world.report(&task, TaskState::Failed);
    world.run_for(Duration::from_secs(30));
    assert_eq!(world.spread(service), [0, 1, 0]);
}

#[test]
fn a_task_waits_after_its_node_was_removed_until_it_may_leave() {
    let (mut world, service) = database();
    let before = only_claim(&world, service);
    world.fail_node(2);
    world.converge();
    world.apply(vec![Command::RemoveNode { id: id(2), is_forced: false }]);
    world.sessions.contacts.remove(&id(2));
    let error = world.state.task(before.id).unwrap().status.error.clone();
    assert_eq!(error, "its board was removed from the cluster, with its volume data");
    world.converge();
    assert_eq!(world.spread(service), [0, 0]);
    assert!(only_claim(&world, service).status.error.contains("bramble.volume=leave"));
    set_volume_label(&mut world, service, "leave");

    world.converge();
    assert_eq!(world.spread(service), [1, 0]);
}

#[test]
fn a_task_stops_on_a_drained_node_and_starts_there_when_it_is_active_again() {
    let (mut world, service) = database();
    world.drain(2);
    world.run_for(Duration::from_secs(60));
    assert_eq!(world.alive(service).len(), 0);
    let waiting = only_claim(&world, service);
    assert!(waiting.status.error.starts_with("waits for volume data on pi-2: it is drained;"));
    world.change_node(2, |spec| spec.availability = Availability::Active);
    world.converge();
    assert_eq!(world.spread(service), [0, 1, 0]);
}

#[test]
fn a_slot_finds_its_volume_without_task_history() {
    let (mut world, service) = database();
    let spec = ClusterSpec { task_history_limit: 0, ..ClusterSpec::default() };
    world.apply(vec![Command::UpdateCluster { version: Version(0), spec }]);
    world.scale(service, 0);
    world.converge();
    assert!(world.state.tasks().is_empty());
    // A new leader gets the volume's location from the log.
    world.sessions.leader = id(3);
    world.sessions.leading_since = world.now;
    world.scale(service, 1);
    world.converge();
    assert_eq!(world.spread(service), [0, 1, 0]);
}

#[test]
fn every_replica_returns_to_its_own_volume() {
    let mut world = World::new(3);
    let service = world.create(with_volume("db", 3));
    world.converge();
    let placements = |world: &World| -> Vec<_> {
        world.claims(service).iter().map(|task| (task.slot, task.node)).collect()
    };
    let before = placements(&world);
    for replicas in [1, 3, 0, 3] {
        world.scale(service, replicas);
        world.converge();
    }
    assert_eq!(placements(&world), before);
}

#[test]
fn a_new_version_starts_where_the_volume_is() {
    let (mut world, service) = database();
    for revision in 1..4 {
        world.change_task(service, |task| task.force_update = revision);
        world.run_for(Duration::from_secs(1));
        assert_eq!(world.spread(service), [0, 1, 0]);
        assert_eq!(only_claim(&world, service).spec.force_update, revision);
    }
}

#[test]
fn a_rollout_skips_a_lost_node_and_completes_when_it_returns() {
    let mut world = World::new(3);
    let service = world.create(with_volume("db", 3));
    world.converge();
    world.fail_node(2);
    world.converge();
    world.change_task(service, |task| task.force_update = 1);
    world.run_for(Duration::from_secs(5));
    let revisions = |world: &World| -> Vec<u64> {
        world.claims(service).iter().map(|task| task.spec.force_update).collect()
    };
    let status =
        |world: &World| world.state.service(service).unwrap().update_status.as_ref().unwrap().state;
    assert_eq!(revisions(&world).iter().sum::<u64>(), 2);
    assert_eq!(status(&world), UpdateState::Updating);
    world.record_heartbeat(2);
    world.run_for(Duration::from_secs(5));
    assert_eq!(world.spread(service), [1, 1, 1]);
    assert_eq!(revisions(&world), [1, 1, 1]);
    assert_eq!(status(&world), UpdateState::Completed);
}

#[test]
fn rebalancing_keeps_a_task_with_its_volume() {
    let mut world = World::new(2);
    world.change_node(2, |spec| spec.availability = Availability::Pause);
    let service = world.create(with_volume("db", 4));
    world.converge();
    world.change_node(2, |spec| spec.availability = Availability::Active);
    world.run_for(Duration::from_secs(60));
    assert_eq!(world.spread(service), [4, 0]);
}

#[test]
fn a_plan_that_predates_the_volume_is_rejected() {
    let mut world = World::new(2);
    let service = world.create(with_volume("db", 1));
    world.step();
    let task = only_claim(&world, service);
    let (node, other) = (task.node.unwrap(), if task.node == Some(id(1)) { id(2) } else { id(1) });
    let new = bramble_cluster::NewTask {
        id: bramble_cluster::TaskId::from_random(1),
        service,
        service_version: Version(0),
        slot: Slot::Replica(1),
        node: Some(other),
        cause: bramble_cluster::TaskCause::Moved,
        restarts: bramble_cluster::Restarts::default(),
        planned_at: Version(0),
        addresses: Vec::new(),
        spec_of: None,
    };
    // The container ran, and its report was in flight when the node was lost.
    world.report(&task, TaskState::Running);
    let commands = vec![Command::CreateTask(Box::new(new.clone()))];
    let outcomes = world.state.apply(&bramble_cluster::Entry { at: world.now, commands });
    assert!(outcomes[0].is_err(), "{outcomes:?}");
    let new = bramble_cluster::NewTask { node: Some(node), ..new };
    world.apply(vec![Command::CreateTask(Box::new(new))]);
}
