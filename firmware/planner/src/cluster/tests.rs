use std::{sync::Arc, time::Duration};

use bramble_cluster::{
    Availability, Command, Entry, NetworkAttachment, ServiceId, ServiceMode, TaskReport, TaskState,
    UpdateOrder, limits,
};
use proptest::prelude::{Strategy, any, prop, prop_oneof, proptest};

use crate::{
    Plan, Planner,
    world::{MIB, World, id, spec, status},
};

/// A random event in a cluster.
#[derive(Debug, Clone)]
enum Event {
    Create(u32, u64, bool),
    Scale(usize, u32),
    Update(usize, u64, bool),
    Remove(usize),
    FailNode(u128),
    Heartbeat(u128),
    AnnounceShutdown(u128),
    Availability(u128, u8),
    Label(u128, bool),
    TaskExit(usize, u8),
    RunAgents,
    AdvanceClock(u64),
}

fn any_event() -> impl Strategy<Value = Event> {
    let node = 2u128..=5;
    prop_oneof![
        (0u32..8, 0u64..600, any::<bool>()).prop_map(|(n, m, g)| Event::Create(n, m, g)),
        (any::<usize>(), 0u32..8).prop_map(|(s, n)| Event::Scale(s, n)),
        (any::<usize>(), 0u64..5, any::<bool>()).prop_map(|(s, f, o)| Event::Update(s, f, o)),
        any::<usize>().prop_map(Event::Remove),
        node.clone().prop_map(Event::FailNode),
        node.clone().prop_map(Event::Heartbeat),
        node.clone().prop_map(Event::AnnounceShutdown),
        (node.clone(), 0u8..3).prop_map(|(b, a)| Event::Availability(b, a)),
        (node, any::<bool>()).prop_map(|(b, l)| Event::Label(b, l)),
        (any::<usize>(), 0u8..4).prop_map(|(t, s)| Event::TaskExit(t, s)),
        proptest::strategy::Just(Event::RunAgents),
        proptest::strategy::Just(Event::RunAgents),
        (1u64..20_000).prop_map(Event::AdvanceClock),
    ]
}

fn nth_service(world: &World, index: usize) -> Option<ServiceId> {
    let count = world.state.services().len();
    world.state.services().keys().nth(index.checked_rem(count)?).copied()
}

fn handle_event(world: &mut World, event: Event) {
    match event {
        Event::Create(replicas, memory, is_global) => {
            let name = format!("s{}", world.state.version());
            let mut spec = spec(&name, replicas);
            Arc::make_mut(&mut spec.task).resources.reserved_memory_bytes = memory * MIB;
            if is_global {
                spec.mode = ServiceMode::Global;
            }
            if replicas % 3 == 1 {
                let label = bramble_cluster::Constraint {
                    attribute: "node.labels.ssd".to_owned(),
                    operator: bramble_cluster::ConstraintOperator::Equal,
                    value: "true".to_owned(),
                };
                Arc::make_mut(&mut spec.task).placement.constraints.push(label);
            }
            if replicas % 4 == 2 {
                Arc::make_mut(&mut spec.task).placement.max_replicas_per_node = 1;
            }
            world.create(spec);
        }
        Event::Scale(index, replicas) => {
            let Some(service) = nth_service(world, index) else { return };
            if world.state.service(service).unwrap().spec.mode != ServiceMode::Global {
                world.scale(service, replicas);
            }
        }
        Event::Update(index, force, is_start_first) => {
            let Some(service) = nth_service(world, index) else { return };
            world.change(service, |spec| {
                Arc::make_mut(&mut spec.task).force_update = force;
                spec.update.order =
                    if is_start_first { UpdateOrder::StartFirst } else { UpdateOrder::StopFirst };
                spec.update.parallelism = u32::try_from(force).unwrap();
            });
        }
        Event::Remove(index) => {
            let Some(id) = nth_service(world, index) else { return };
            world.apply(vec![Command::RemoveService { id }]);
        }
        Event::FailNode(node) => world.fail_node(node),
        Event::Heartbeat(node) => world.record_heartbeat(node),
        Event::AnnounceShutdown(node) => world.announce_shutdown(node),
        Event::Availability(node, choice) => world.change_node(node, |spec| {
            spec.availability = match choice {
                0 => Availability::Active,
                1 => Availability::Pause,
                _ => Availability::Drain,
            };
        }),
        Event::Label(node, has_label) => {
            world.label(node, "ssd", if has_label { "true" } else { "false" });
        }
        Event::TaskExit(index, outcome) => {
            let Some(task) = world.state.tasks().values().nth(index % 50).cloned() else { return };
            let state = match outcome {
                0 => TaskState::Complete,
                1 => TaskState::Failed,
                2 => TaskState::Rejected,
                _ => TaskState::Shutdown,
            };
            let Some(node) = task.node else { return };
            let reports = vec![TaskReport { id: task.id, status: status(state, world.now) }];
            world.apply(vec![Command::ReportTasks { node, reports }]);
        }
        Event::RunAgents => {
            world.run_agents();
        }
        Event::AdvanceClock(millis) => world.advance_clock(Duration::from_millis(millis)),
    }
}

fn assert_fits(world: &World) {
    for node in world.state.nodes().values() {
        let reserved = world.state.reserved_on(node.id);
        let capacity = node.description.resources;
        assert!(reserved.memory_bytes <= capacity.memory_bytes, "{} is over-full", node.id);
    }
}

proptest! {
    #![proptest_config(proptest::prelude::ProptestConfig { cases: 300, ..Default::default() })]

    #[test]
    fn plans_converge_and_are_accepted_after_any_events(
        events in prop::collection::vec(any_event(), 1..60)
    ) {
        let mut world = World::new(5);
        for event in events {
            handle_event(&mut world, event);
            // Panics if a command is rejected, or if planning does not converge.
            world.settle();
            assert_fits(&world);
        }
    }

    #[test]
    fn incremental_plans_match_fresh_ones_despite_skipped_states_and_plans(
        events in prop::collection::vec((any_event(), 0u8..4), 1..60)
    ) {
        let (mut world, mut incremental) = (World::new(5), Planner::default());
        for (event, flags) in events {
            handle_event(&mut world, event);
            if flags & 1 != 0 {
                world.settle();
            }
            if flags & 2 != 0 {
                assert_eq!(incremental.plan(&world.state, &world.sessions, world.now), world.plan());
            }
        }
    }

    #[test]
    fn a_healed_cluster_converges_to_the_desired_state(
        events in prop::collection::vec(any_event(), 1..60)
    ) {
        let mut world = World::new(5);
        for event in events {
            handle_event(&mut world, event);
            world.settle();
        }
        for node in 1..=5 {
            world.record_heartbeat(node);
            world.change_node(node, |spec| spec.availability = Availability::Active);
            world.label(node, "ssd", "true");
        }
        // The time step grows while the cluster is idle.
        let (end, mut step) = (world.now + Duration::from_secs(400), Duration::ZERO);
        while world.now < end {
            let before = world.state.clone();
            world.advance_clock(step + Duration::from_millis(500));
            world.converge();
            let is_same = world.state.tasks() == before.tasks();
            step = if is_same { step + Duration::from_millis(250) } else { Duration::ZERO };
        }
        let services: Vec<_> = world.state.services().values().cloned().collect();
        for service in services {
            let claims = world.claims(service.id);
            let desired = match service.spec.mode {
                ServiceMode::Replicated { replicas } => usize::try_from(replicas).unwrap(),
                ServiceMode::Global | ServiceMode::GlobalJob => 5,
                ServiceMode::ReplicatedJob { completions, concurrent } => {
                    usize::try_from(completions.min(concurrent)).unwrap()
                }
            };
            assert_eq!(claims.len(), desired, "{}", service.spec.name);
            for task in &claims {
                let is_waiting = task.node.is_none() && !task.status.error.is_empty();
                let is_running = task.status.state == TaskState::Running;
                assert!(is_running || is_waiting, "{task:?}");
            }
        }
        world.advance_clock(Duration::from_secs(1));
        let plan = world.plan();
        assert!(plan.is_empty(), "{plan:?}");
    }
}

#[test]
fn a_plan_never_exceeds_the_entry_limit() {
    let mut world = World::new(2);
    for index in 0..12 {
        world.create(spec(&format!("s{index}"), limits::REPLICAS));
    }
    let plan = world.plan();
    assert_eq!(plan.commands.len(), limits::COMMANDS);
    world.settle();
    assert_eq!(world.state.tasks().len(), 12_000);
}

#[test]
fn the_task_limit_stops_planning_with_a_reason() {
    let mut world = World::new(2);
    for index in 0..=limits::TASKS / usize::try_from(limits::REPLICAS).unwrap() {
        let mut spec = spec(&format!("s{index}"), limits::REPLICAS);
        let host = NetworkAttachment { target: "host".to_owned(), ..NetworkAttachment::default() };
        Arc::make_mut(&mut spec.task).networks.push(host);
        world.create(spec);
    }
    let mut planner = Planner::default();
    let reasons = loop {
        let Plan { commands, reasons, .. } = planner.plan(&world.state, &world.sessions, world.now);
        if commands.is_empty() {
            break reasons;
        }
        assert!(world.state.apply(&Entry { at: world.now, commands }).iter().all(Result::is_ok));
    };
    assert_eq!(world.state.tasks().len(), limits::TASKS);
    assert!(reasons.iter().any(|reason| reason.text.contains("its limit")), "{reasons:?}");
}

#[test]
fn the_same_arguments_give_the_same_plan() {
    let mut world = World::new(3);
    let service = world.create(spec("web", 6));
    world.converge();
    world.fail_node(2);
    world.scale(service, 9);
    assert_eq!(world.plan(), world.plan());
    assert!(!world.plan().is_empty());
    assert_eq!(world.sessions.leader, id(1));
}

#[test]
fn a_task_failure_replans_only_its_slot() {
    let mut world = World::new(3);
    let [web, _] = ["web", "other"].map(|name| world.create(spec(name, 30)));
    world.converge();
    let mut planner = Planner::default();
    planner.plan(&world.state, &world.sessions, world.now);
    let failed = world.claims(web)[7].clone();
    world.report(&failed, TaskState::Failed);
    planner.plan(&world.state, &world.sessions, world.now);
    let visited = planner.dirty_set.groups(&world.state).into_iter().flat_map(|group| group.tasks);
    assert_eq!(Vec::from_iter(visited.map(|task| task.id)), [failed.id]);
}
