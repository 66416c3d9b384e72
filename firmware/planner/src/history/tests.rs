use bramble_cluster::{ClusterSpec, Command, ServiceId, TaskState, Version};

use crate::world::{World, spec};

fn with_limit(limit: u32) -> (World, ServiceId) {
    let mut world = World::new(1);
    world.apply(vec![Command::UpdateCluster {
        version: Version(0),
        spec: ClusterSpec { task_history_limit: limit, ..ClusterSpec::default() },
    }]);
    let service = world.create(spec("web", 2));
    world.converge();
    (world, service)
}

fn fail_repeatedly(world: &mut World, service: ServiceId, times: usize) {
    for _ in 0..times {
        let task = world.claims(service)[0].clone();
        world.report(&task, TaskState::Failed);
        world.advance_clock(crate::timing::RESTART_MAX);
        world.converge();
    }
}

#[test]
fn each_slot_keeps_its_newest_terminal_tasks() {
    let (mut world, service) = with_limit(3);
    fail_repeatedly(&mut world, service, 6);
    let slot = world.claims(service)[0].slot;
    let mut ended: Vec<_> = world
        .state
        .tasks_of(service)
        .filter(|task| task.slot == slot && task.status.state.is_terminal())
        .map(|task| task.created)
        .collect();
    assert_eq!(ended.len(), 3);
    let oldest = ended.iter().min().copied().unwrap();
    fail_repeatedly(&mut world, service, 1);
    ended = world.state.tasks_of(service).map(|task| task.created).collect();
    assert!(!ended.contains(&oldest), "the oldest is pruned first");
}

#[test]
fn a_zero_limit_keeps_no_history() {
    let (mut world, service) = with_limit(0);
    fail_repeatedly(&mut world, service, 2);
    assert_eq!(world.state.tasks().len(), 2);
    world.change_task(service, |task| task.force_update = 1);
    world.converge();
    assert_eq!(world.state.tasks().len(), 2);
}

#[test]
fn a_failing_rollout_is_detected_even_without_history() {
    let (mut world, service) = with_limit(0);
    world.change_task(service, |task| task.force_update = 1);
    world.settle();
    world.run_agents();
    world.settle();
    let fresh = world
        .claims(service)
        .into_iter()
        .find(|task| task.status.state == TaskState::Assigned)
        .unwrap();
    world.report(&fresh, TaskState::Rejected);
    world.run_for(std::time::Duration::from_secs(2));
    let status = world.state.service(service).unwrap().update_status.clone().unwrap();
    assert_eq!(status.state, bramble_cluster::UpdateState::Paused);
}
