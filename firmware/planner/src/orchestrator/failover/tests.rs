use std::{sync::Arc, time::Duration};

use bramble_cluster::{
    Availability, OnPartition, RestartCondition, ServiceId, ServiceMode, ServiceSpec, Task, TaskId,
    TaskState, UpdateOrder, UpdateState,
};

use crate::{
    network_map,
    timing::RETURN_GRACE,
    world::{World, spec},
};

const MOMENT: Duration = Duration::from_millis(100);

/// Two nodes, of which only the second accepts tasks.
fn cluster() -> World {
    let mut world = World::new(2);
    world.drain(1);
    world
}

fn start(world: &mut World, spec: ServiceSpec) -> Arc<Task> {
    let service = world.create(spec);
    world.converge();
    world.claims(service).remove(0)
}

fn disconnect(world: &mut World, has_spare_node: bool) {
    if has_spare_node {
        world.change_node(1, |spec| spec.availability = Availability::Active);
    }
    world.fail_node(2);
    world.settle();
    world.advance_clock(MOMENT);
}

fn reconnect(world: &mut World) {
    world.record_heartbeat(2);
    world.settle();
    world.advance_clock(MOMENT);
}

/// The tasks that remain once the cluster has settled.
fn survivors(world: &mut World, service: ServiceId) -> Vec<TaskId> {
    world.run_for(RETURN_GRACE * 3);
    world.alive(service).iter().map(|task| task.id).collect()
}

fn job() -> ServiceSpec {
    let mut job = spec("job", 1);
    job.mode = ServiceMode::ReplicatedJob { completions: 1, concurrent: 1 };
    Arc::make_mut(&mut job.task).restart.condition = RestartCondition::OnFailure;
    job
}

#[test]
fn services_sidecars_and_jobs_survive_a_brief_outage() {
    for has_spare_node in [false, true] {
        let (mut world, mut sidecar) = (cluster(), spec("app", 1));
        Arc::make_mut(&mut sidecar.task).network_of = "vpn".to_owned();
        let tasks = [spec("vpn", 1), sidecar, job()].map(|spec| start(&mut world, spec));
        for _ in 0..3 {
            disconnect(&mut world, has_spare_node);
            assert_eq!(world.claims(tasks[0].service)[1].node.is_some(), has_spare_node);
            assert!(network_map(&world.state, 1).tasks.is_empty());
            for service in world.state.services().values() {
                let replicas = world.state.replicas(service);
                assert_eq!((replicas.running, replicas.desired), (0, 1));
            }
            reconnect(&mut world);
            for task in &tasks {
                assert_eq!(survivors(&mut world, task.service), [task.id]);
                assert!(network_map(&world.state, 1).tasks[&task.id].is_serving);
            }
        }
    }
}

#[test]
fn a_sidecar_stays_or_moves_with_its_owner_even_if_its_own_replacement_ran() {
    for owner_moves in [false, true] {
        let (mut world, mut sidecar) = (cluster(), spec("app", 1));
        Arc::make_mut(&mut sidecar.task).network_of = "vpn".to_owned();
        let old = [spec("vpn", 1), sidecar].map(|spec| start(&mut world, spec));
        disconnect(&mut world, true);
        let new = [(0, TaskState::Starting), (1, TaskState::Running)].map(|(index, state)| {
            let replacement = world.claims(old[index].service).pop().unwrap();
            assert!(replacement.node.is_some() && replacement.node != old[index].node);
            world.report(&replacement, state);
            world.settle();
            world.advance_clock(MOMENT);
            replacement
        });
        if owner_moves {
            world.report(&new[0], TaskState::Running);
        }
        reconnect(&mut world);
        for task in if owner_moves { new } else { old } {
            assert_eq!(survivors(&mut world, task.service), [task.id], "{owner_moves}");
        }
    }
}

#[test]
fn the_replacement_wins_if_it_ran_first_or_the_task_cannot_continue() {
    for case in ["ran first", "rebooted", "drained", "stops on partition"] {
        let (mut world, mut web) = (cluster(), spec("web", 1));
        if case == "stops on partition" {
            Arc::make_mut(&mut web.task).on_partition = OnPartition::Stop;
        }
        let task = start(&mut world, web);
        disconnect(&mut world, true);
        let replacement = world.claims(task.service).pop().unwrap();
        assert_ne!(replacement.id, task.id);
        match case {
            "ran first" => world.report(&replacement, TaskState::Running),
            "drained" => world.drain(2),
            _ => {}
        }
        reconnect(&mut world);
        if case == "rebooted" {
            world.report(&task, TaskState::Shutdown);
        }
        assert_eq!(survivors(&mut world, task.service), [replacement.id], "{case}");
    }
}

#[test]
fn a_task_outlives_replacements_that_cannot_start() {
    let mut world = cluster();
    let task = start(&mut world, spec("web", 1));
    disconnect(&mut world, true);
    for _ in 0..3 {
        world.report(&world.claims(task.service)[1], TaskState::Rejected);
        world.advance_clock(Duration::from_secs(40));
        world.settle();
    }
    reconnect(&mut world);
    assert_eq!(survivors(&mut world, task.service), [task.id]);
}

#[test]
fn a_job_that_completed_while_disconnected_does_not_run_again() {
    let mut world = cluster();
    let task = start(&mut world, job());
    disconnect(&mut world, false);
    world.report(&task, TaskState::Complete);
    reconnect(&mut world);
    assert!(survivors(&mut world, task.service).is_empty());
    assert_eq!(world.claims(task.service)[0].id, task.id);
}

#[test]
fn an_update_during_a_brief_outage_reaches_the_slot() {
    for order in [UpdateOrder::StopFirst, UpdateOrder::StartFirst] {
        for has_spare_node in [false, true] {
            let (mut world, mut web) = (cluster(), spec("web", 1));
            web.update.order = order;
            let service = start(&mut world, web).service;
            disconnect(&mut world, has_spare_node);
            world.change_task(service, |task| task.force_update = 1);
            world.settle();
            reconnect(&mut world);
            assert_eq!(survivors(&mut world, service).len(), 1);
            assert_eq!(world.alive(service)[0].spec.force_update, 1);
            let status = world.state.service(service).unwrap().update_status.as_ref();
            assert_eq!(status.unwrap().state, UpdateState::Completed);
        }
    }
}

#[test]
fn an_update_begins_while_a_lost_task_cannot_be_replaced() {
    let (mut world, mut web) = (World::new(3), spec("web", 3));
    Arc::make_mut(&mut web.task).placement.max_replicas_per_node = 1;
    (web.update.parallelism, web.update.order) = (1, UpdateOrder::StopFirst);
    let service = start(&mut world, web).service;
    disconnect(&mut world, false);
    world.change_task(service, |task| task.force_update = 1);
    world.run_for(Duration::from_secs(60));
    let claims = world.claims(service);
    let running: Vec<_> =
        claims.iter().filter(|it| it.status.state == TaskState::Running).collect();
    assert_eq!(running.len(), 2);
    assert!(running.iter().any(|task| task.spec.force_update == 1));
    reconnect(&mut world);
    world.run_for(Duration::from_secs(60));
    let versions = Vec::from_iter(world.alive(service).iter().map(|task| task.spec.force_update));
    assert_eq!(versions, [1; 3]);
}

#[test]
fn a_job_abandons_its_lost_task_when_the_replacement_fails_permanently() {
    let (mut world, mut job) = (cluster(), job());
    Arc::make_mut(&mut job.task).restart.condition = RestartCondition::None;
    let task = start(&mut world, job);
    disconnect(&mut world, true);
    world.report(&world.claims(task.service)[1], TaskState::Rejected);
    world.settle();
    assert!(world.claims(task.service).iter().all(|claim| claim.id != task.id));
}
