//! Restarts a stack without a new revision.
//!
//! All services get a forced update in one log entry. They then share a specification version, so
//! the scheduler starts them in dependency order, as after a deployment. The update also ends a
//! backoff, renews exhausted restart attempts and resumes a paused rollout.

use std::sync::Arc;

use bramble_cluster::{ClusterState, Command, Kind, Rejection, SCHEDULE_LABEL, Service};

use crate::scheduler::dependency::is_done;

/// The commands that restart a stack. They belong in one log entry.
///
/// # Errors
/// If the stack does not exist, or an operation locks it or one of its volumes.
pub fn commands(state: &ClusterState, stack: &str) -> Result<Vec<Command>, Rejection> {
    if state.services_of(stack).next().is_none() {
        return Err(Rejection::NotFound { kind: Kind::Stack, id: stack.to_owned() });
    }
    state.check_stack_unlocked(stack)?;
    let mut commands = Vec::new();
    for service in state.services_of(stack).filter(|service| is_restarted(state, service)) {
        state.check_service_unlocked(service.id, &service.spec)?;
        commands.push(forced_update(service));
    }
    if state.services_of(stack).any(|service| service.has_stopped_slot()) {
        commands.push(Command::SetStackStopped { name: stack.to_owned(), is_stopped: false });
    }
    Ok(commands)
}

/// Replaces the tasks of a service, unless it has changed since it was read.
pub fn forced_update(service: &Service) -> Command {
    let mut spec = Box::new(service.spec.clone());
    Arc::make_mut(&mut spec.task).force_update = service.spec.task.force_update.wrapping_add(1);
    Command::UpdateService { id: service.id, version: service.version, spec }
}

/// A restart repeats no completed job, and runs no scheduled one early.
fn is_restarted(state: &ClusterState, service: &Service) -> bool {
    !service.spec.mode.is_job()
        || !(service.spec.labels.contains_key(SCHEDULE_LABEL) || is_done(state, service))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use bramble_cluster::{
        RestartCondition, STACK_LABEL, ServiceId, ServiceMode, StackDeployment, TaskState,
    };

    use super::*;
    use crate::world::{World, spec};

    /// `web` depends on `db` and on the completed job `setup`. No task restarts automatically.
    fn shop() -> (World, [ServiceId; 3]) {
        let mut world = World::new(2);
        let mut specs = [spec("db", 1), spec("web", 1), spec("setup", 1)];
        specs[1].labels.insert("bramble.depends-on".into(), "db=healthy setup=done".into());
        specs[2].mode = ServiceMode::ReplicatedJob { completions: 1, concurrent: 1 };
        let ids = specs.map(|mut spec| {
            spec.labels.insert(STACK_LABEL.into(), "shop".into());
            Arc::make_mut(&mut spec.task).restart.condition = RestartCondition::None;
            world.create(spec)
        });
        let deployment = StackDeployment { name: "shop".into(), ..StackDeployment::default() };
        world.apply(vec![Command::DeployStack(Box::new(deployment))]);
        world.converge();
        world.report(&world.alive(ids[2])[0], TaskState::Complete);
        world.run_for(Duration::from_secs(2));
        (world, ids)
    }

    #[test]
    fn after_any_three_events_services_restart_at_once_and_in_order() {
        for case in 0..125 {
            let events = [case % 5, case / 5 % 5, case / 25];
            let (mut world, [db, web, setup]) = shop();
            let job = world.claims(setup)[0].id;
            for event in events {
                match event {
                    0 | 1 => {
                        for task in world.alive([db, web][event]) {
                            world.report(&task, TaskState::Failed);
                        }
                    }
                    2 => world.apply(commands(&world.state, "shop").unwrap()),
                    3 => world.apply(vec![Command::SetStackStopped {
                        name: "shop".into(),
                        is_stopped: true,
                    }]),
                    _ => world.advance_clock(Duration::from_secs(6)),
                }
                world.converge();
            }
            world.apply(commands(&world.state, "shop").unwrap());
            let version = world.state.service(db).unwrap().spec_version;
            let new = |world: &World, id| {
                world
                    .claims(id)
                    .into_iter()
                    .find(|it| it.spec_version == version && it.node.is_some())
            };
            let runs = |world: &World, id| new(world, id).is_some_and(|it| world.state.runs(&it));
            loop {
                world.settle();
                assert!(new(&world, web).is_none() || runs(&world, db), "{events:?}");
                if !world.run_agents() {
                    break;
                }
            }
            assert!(runs(&world, db) && runs(&world, web), "{events:?}");
            assert_eq!(world.claims(setup)[0].id, job, "{events:?}");
        }
    }
}
