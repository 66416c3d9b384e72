use std::sync::Arc;

use bramble_cluster::{
    RestartCondition, ServiceId, ServiceMode, ServiceSpec, TaskState, UpdateOrder,
};

use crate::world::{World, spec};

fn job(mode: ServiceMode) -> ServiceSpec {
    let mut spec = ServiceSpec { mode, ..spec("backup", 1) };
    Arc::make_mut(&mut spec.task).restart.condition = RestartCondition::OnFailure;
    spec
}

/// Makes the running tasks exit, and returns their number.
fn exit_with(world: &mut World, service: ServiceId, state: TaskState) -> usize {
    world.converge();
    let running = world.alive(service);
    running.iter().for_each(|task| world.report(task, state));
    running.len()
}

#[test]
fn a_job_completes_every_slot_within_its_concurrency_limit() {
    let mut world = World::new(3);
    let service = world.create(job(ServiceMode::ReplicatedJob { completions: 5, concurrent: 2 }));
    let batches: Vec<usize> =
        (0..4).map(|_| exit_with(&mut world, service, TaskState::Complete)).collect();
    assert_eq!(batches, [2, 2, 1, 0]);
    world.converge();
    let object = world.state.service(service).expect("the service exists");
    assert_eq!(world.state.replicas(object).completed, 5);
    assert_eq!(world.slots(service), [1, 2, 3, 4, 5]);
}

#[test]
fn a_failed_task_of_a_job_is_tried_again_and_its_slot_counts_as_busy() {
    let mut world = World::new(2);
    let service = world.create(job(ServiceMode::ReplicatedJob { completions: 2, concurrent: 1 }));
    assert_eq!(exit_with(&mut world, service, TaskState::Failed), 1);
    world.run_for(crate::timing::BACKOFF_RESET_AFTER);
    assert_eq!(world.slots(service), [1], "the second waits for the first");
    assert_eq!(exit_with(&mut world, service, TaskState::Complete), 1);
    assert_eq!(exit_with(&mut world, service, TaskState::Complete), 1);
    assert_eq!(exit_with(&mut world, service, TaskState::Complete), 0);
}

#[test]
fn a_changed_job_runs_again_regardless_of_its_last_run() {
    let mut world = World::new(2);
    let service = world.create(job(ServiceMode::ReplicatedJob { completions: 3, concurrent: 3 }));
    assert_eq!(exit_with(&mut world, service, TaskState::Complete), 3);
    world.converge();
    for round in 1..=3 {
        world.change_task(service, |task| task.force_update += 1);
        let mut ended = 0;
        for _ in 0..4 {
            ended += exit_with(&mut world, service, TaskState::Complete);
        }
        assert_eq!(ended, 3, "round {round}");
    }
    let object = world.state.service(service).expect("the service exists");
    assert_eq!(object.update_status, None);
}

#[test]
fn a_global_job_runs_once_on_every_node_and_on_a_new_one() {
    let mut world = World::new(2);
    let service = world.create(job(ServiceMode::GlobalJob));
    assert_eq!(exit_with(&mut world, service, TaskState::Complete), 2);
    assert_eq!(exit_with(&mut world, service, TaskState::Complete), 0);
    let admission = Box::new(crate::world::admission(3));
    world.apply(vec![bramble_cluster::Command::AdmitNode(admission)]);
    world.record_heartbeat(3);
    assert_eq!(exit_with(&mut world, service, TaskState::Complete), 1);
    assert_eq!(exit_with(&mut world, service, TaskState::Complete), 0);
}

#[test]
fn a_task_of_a_job_never_runs_beside_its_successor() {
    let mut world = World::new(2);
    let mut spec = job(ServiceMode::ReplicatedJob { completions: 2, concurrent: 2 });
    spec.update.order = UpdateOrder::StartFirst;
    let service = world.create(spec);
    world.converge();
    world.drain(1);
    world.step();
    assert!(world.claims(service).len() <= 2);
    world.converge();
    assert_eq!(world.spread(service), [0, 2]);
}

#[test]
fn a_scheduled_job_runs_when_due() {
    let mut world = World::new(2);
    let mut spec = job(ServiceMode::ReplicatedJob { completions: 1, concurrent: 1 });
    spec.labels.insert(bramble_cluster::SCHEDULE_LABEL.to_owned(), "*/10 * * * *".to_owned());
    let service = world.create(spec);
    world.converge();
    assert!(world.claims(service).is_empty(), "the job is not due");
    let ten_minutes = std::time::Duration::from_secs(600);
    for _ in 0..2 {
        world.advance_clock(ten_minutes);
        assert_eq!(exit_with(&mut world, service, TaskState::Complete), 1);
        assert_eq!(exit_with(&mut world, service, TaskState::Complete), 0);
    }
    // A second run does not start while the first is still in progress.
    world.advance_clock(ten_minutes);
    world.converge();
    world.advance_clock(ten_minutes);
    world.converge();
    assert_eq!(world.alive(service).len(), 1);
}

#[test]
fn editing_a_scheduled_job_does_not_run_it() {
    let mut world = World::new(2);
    let mut spec = job(ServiceMode::ReplicatedJob { completions: 1, concurrent: 1 });
    spec.labels.insert(bramble_cluster::SCHEDULE_LABEL.to_owned(), "*/10 * * * *".to_owned());
    let service = world.create(spec);
    for edits in 0..3 {
        world.advance_clock(std::time::Duration::from_secs(600));
        assert_eq!(exit_with(&mut world, service, TaskState::Complete), 1);
        assert_eq!(world.claims(service)[0].spec.container.environment.len(), edits);
        world.change_task(service, |task| task.container.environment.push("A=1".to_owned()));
        assert_eq!(exit_with(&mut world, service, TaskState::Complete), 0);
    }
    world.change_task(service, |task| task.force_update += 1);
    assert_eq!(exit_with(&mut world, service, TaskState::Complete), 1, "a forced update runs it");
}
