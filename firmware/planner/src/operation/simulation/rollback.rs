//! Rolls back each kind of broken deployment, with every interruption before every step.

use bramble_cluster::{
    FailureAction, PrefetchCommand, PrefetchReport, PrefetchState, RevisionOutcome, TaskState,
    Version, limits,
    operation::{Rollback, Work},
};

use super::*;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Interruption {
    /// A new leader starts from a snapshot, and the old one's step arrives after the new one's.
    LeaderCrashes,
    NodeFails,
    /// The remaining ones are committed after the leader has chosen its step.
    Deploy,
    UpdateService,
    Stop,
    Cancel,
}

fn running(name: &str, image: &str) -> ServiceSpec {
    let mut spec = service(name, None);
    image.clone_into(&mut Arc::make_mut(&mut spec.task).container.image.name);
    spec
}

fn good() -> Vec<ServiceSpec> {
    vec![running("cache", "good"), running("web", "good")]
}

/// A paused update, one that rolls itself back, a crash loop, and a service that fits on no node.
fn broken() -> [Vec<ServiceSpec>; 4] {
    let (mut reverting, mut huge) = (running("web", "bad"), running("new", "good"));
    reverting.update.failure_action = FailureAction::Rollback;
    Arc::make_mut(&mut huge.task).resources.reserved_memory_bytes = 1 << 40;
    [running("web", "bad"), reverting, running("new", "bad"), huge].map(|spec| vec![spec])
}

fn pruning(world: &World, specs: Vec<ServiceSpec>) -> Box<StackDeployment> {
    let (state, planned_at) = (&world.state, world.state.version());
    let dropped =
        state.services_of("shop").filter(|old| specs.iter().all(|new| new.name != old.spec.name));
    let removed_services = dropped.map(|old| old.id).collect();
    let content = format!("{specs:?}").into_bytes().into();
    let services = specs.into_iter().zip(u128::from(planned_at.0) * 10..).map(|(spec, number)| {
        (
            state
                .service_by_name(&spec.name)
                .map_or_else(|| ServiceId::from_random(number), |old| old.id),
            spec,
        )
    });
    let (name, services) = ("shop".to_owned(), services.collect());
    Box::new(StackDeployment {
        name,
        planned_at,
        services,
        removed_services,
        content,
        ..Default::default()
    })
}

/// Tasks with the image `bad` fail, and all others run.
fn advance_clock(world: &mut World, seconds: u64) {
    for _ in 0..seconds {
        world.advance_clock(Duration::from_secs(1));
        world.settle();
        for task in Vec::from_iter(world.state.tasks().values().cloned()) {
            if task.is_alive() && task.spec.container.image.name == "bad" {
                world.report(&task, TaskState::Failed);
            }
        }
        world.run_agents();
        finish_pulls(world);
    }
}

/// An update waits until its nodes have pulled the image.
fn finish_pulls(world: &mut World) {
    let mut reports = Vec::new();
    for service in world.state.services().values() {
        for (node, pull) in &service.prefetches {
            if pull.state == PrefetchState::Pending {
                let report = PrefetchReport {
                    service: service.id,
                    planned_at: pull.planned_at,
                    error: None,
                };
                reports.push(Command::Prefetch {
                    node: *node,
                    command: PrefetchCommand::Report(report),
                });
            }
        }
    }
    if !reports.is_empty() {
        world.apply(reports);
    }
}

fn deployed() -> World {
    let mut world = World::new(3);
    for mut node in (1..=3).map(admission) {
        node.description.capabilities = SchemaCapabilities::own().clone();
        world.apply(vec![Command::AdmitNode(Box::new(node))]);
    }
    world.apply(vec![Command::DeployStack(pruning(&world, good()))]);
    advance_clock(&mut world, 5);
    world
}

fn specs(world: &World) -> Vec<ServiceSpec> {
    let mut specs =
        Vec::from_iter(world.state.services_of("shop").map(|service| service.spec.clone()));
    specs.sort_by(|one, other| one.name.cmp(&other.name));
    specs
}

fn outcomes(world: &World) -> String {
    let revisions = world.state.stacks()["shop"].revisions.iter();
    let letters = revisions.map(|revision| match revision.outcome {
        RevisionOutcome::Unknown => '?',
        RevisionOutcome::Succeeded => 'S',
        RevisionOutcome::Failed(_) => 'F',
    });
    letters.collect()
}

/// Waits for the next step; `None` once the operation has ended.
fn next_command(world: &mut World) -> Option<Command> {
    for _ in 0..300 {
        let operation = world.state.operation(ID).unwrap();
        let step = match next_step(&world.state, operation, world.now) {
            Next::Idle => return None,
            Next::Record(step, _) => step,
            Next::Revert => OperationStep::Revert(pruning(world, good())),
            _ => {
                advance_clock(world, 1);
                continue;
            }
        };
        let (version, notes) = (operation.version, Vec::new());
        return Some(Command::Operation(OperationCommand::Step { id: ID, version, step, notes }));
    }
    panic!("the operation is stuck: {:?}", world.state.operation(ID));
}

fn watch(specs: Vec<ServiceSpec>) -> World {
    let mut world = deployed();
    let (stack, deployment) = ("shop".to_owned(), Some(pruning(&world, specs)));
    let work =
        Work::Rollback(Rollback { stack, deployment, revision: Some(1), ..Rollback::default() });
    let operation = Operation {
        id: ID,
        batch: ID,
        stacks: ["shop".to_owned()].into(),
        work,
        ..Operation::default()
    };
    world.apply(vec![Command::Operation(OperationCommand::Start(vec![operation]))]);
    world
}

fn advance(world: &mut World, steps: usize) {
    for _ in 0..steps {
        let command = next_command(world);
        world.apply(Vec::from_iter(command));
    }
}

/// Returns whether the administrator took over, which the operation must not refuse.
fn interrupt(world: &mut World, interruption: Interruption) -> bool {
    let command = match interruption {
        Interruption::LeaderCrashes => {
            world.state = snapshot::decode(&snapshot::encode(&world.state)).unwrap();
            advance(world, 1);
            return false;
        }
        Interruption::NodeFails => {
            world.fail_node(2);
            return false;
        }
        Interruption::Deploy => Command::DeployStack(pruning(world, vec![running("web", "fixed")])),
        Interruption::UpdateService => {
            let old = world.state.services_of("shop").next().unwrap();
            let spec = Box::new(running(&old.spec.name, "fixed"));
            Command::UpdateService { id: old.id, version: Version(0), spec }
        }
        Interruption::Stop => {
            Command::SetStackStopped { name: "shop".to_owned(), is_stopped: true }
        }
        Interruption::Cancel => {
            Command::Operation(OperationCommand::Cancel { batch: ID, is_forced: false })
        }
    };
    world.apply(vec![command]);
    true
}

#[test]
fn a_failed_deployment_is_undone_once_unless_the_administrator_intervenes() {
    use Interruption::{Cancel, Deploy, LeaderCrashes, NodeFails, Stop, UpdateService};
    for (broken, step) in (0..3).flat_map(|step| broken().map(|specs| (specs, step))) {
        for interruption in [LeaderCrashes, NodeFails, Deploy, UpdateService, Stop, Cancel] {
            let mut world = watch(broken.clone());
            advance(&mut world, step);
            let late = next_command(&mut world).unwrap();
            let chosen = interrupt(&mut world, interruption).then(|| specs(&world));
            world.state.apply(&Entry { at: world.now, commands: vec![late] });
            advance(&mut world, 3);
            let operation = world.state.operation(ID).unwrap();
            let case = format!("{interruption:?} at step {step}: {operation:?}");
            assert!(operation.is_settled() && operation.error.is_some(), "{case}");
            assert!(chosen.is_some() || outcomes(&world) == "SFS", "{case}");
            assert_eq!(specs(&world), chosen.unwrap_or_else(good), "{case}");
        }
    }
}

#[test]
fn a_deployment_that_converges_is_kept() {
    let mut world = watch(vec![running("web", "better")]);
    advance(&mut world, 2);
    assert_eq!(world.state.operation(ID).unwrap().error, None);
    assert_eq!((outcomes(&world).as_str(), specs(&world)), ("SS", vec![running("web", "better")]));
}

#[test]
fn failed_revisions_are_skipped_and_do_not_displace_the_last_good_one() {
    let mut world = deployed();
    for number in 0..limits::STACK_REVISIONS + 2 {
        let specs = vec![running(&format!("web{number}"), "bad")];
        world.apply(vec![Command::DeployStack(pruning(&world, specs))]);
        advance_clock(&mut world, 100);
    }
    assert_eq!(outcomes(&world), "SFFFFFFFFF");
    assert_eq!(world.state.stacks()["shop"].previous_revision().unwrap().number, 1);
}
