use std::{collections::BTreeSet, sync::Arc};

use bramble_cluster::{
    BACKUP_TARGET_LABEL, Command, PROBLEMS_LABEL, ServiceId, ServiceMode, ServiceSpec, TaskReport,
    TaskState, TaskStatus, UpdateState, VolumeCommand, VolumeCopy, VolumeId, VolumeReport, limits,
    notifications::NotificationCommand,
};
use proptest::{
    prelude::{ProptestConfig, proptest},
    test_runner::RngSeed,
};

use super::*;
use crate::{
    notifications::{Announcer, Observation},
    orchestrator::restart,
    timing::{BACKOFF_RESET_AFTER, STABLE_RUN},
    world::{World, id, spec, status},
};

fn problems(world: &World) -> Vec<Problem> {
    list(&world.state, world.now)
}

fn only(world: &World) -> Problem {
    let [problem] = problems(world).try_into().unwrap();
    problem
}

fn depending(name: &str, needed: &str) -> ServiceSpec {
    let labels = [("bramble.depends-on".to_owned(), format!("{needed}=healthy"))].into();
    ServiceSpec { labels, ..spec(name, 1) }
}

/// Fails a service's task, and returns the problems at each step of its replacement.
fn crash(world: &mut World, service: ServiceId, code: Option<i32>) -> [Vec<Problem>; 2] {
    let task = Arc::clone(&world.claims(service)[0]);
    let status = TaskStatus {
        exit_code: code,
        error: "output".into(),
        reason: code.map(|_| bramble_cluster::StatusReason::Unhealthy),
        ..status(TaskState::Failed, world.now)
    };
    let reports = vec![TaskReport { id: task.id, status }];
    world.apply(vec![Command::ReportTasks { node: task.node.unwrap(), reports }]);
    let ended = problems(world);
    world.advance_clock(restart::next_at(&world.claims(service)[0]).unwrap().since(world.now));
    world.settle();
    [ended, problems(world)]
}

fn publish(world: &mut World, node: u128, name: &str, value: Option<String>) {
    let mut description = world.state.node(id(node)).unwrap().description.clone();
    description.engine_labels = value.map(|value| (name.to_owned(), value)).into_iter().collect();
    world.apply(vec![Command::DescribeNode { id: id(node), description }]);
}

#[test]
fn a_crash_loop_keeps_its_key_and_start_until_it_ends() {
    let mut world = World::new(1);
    let service = world.create(spec("web", 1));
    world.converge();
    for _ in 0..2 {
        world.advance_clock(STABLE_RUN);
        let expected = (format!("service/{service}"), world.now);
        for count in 1..12 {
            let steps = crash(&mut world, service, Some(3));
            world.run_for(Duration::from_secs(2));
            assert!(!is_settled(&world.state, world.now, SETTLE, &expected.0));
            for step in steps.into_iter().chain([problems(&world)]) {
                assert_eq!(step.len(), usize::from(count > 3), "exit {count}");
                for problem in step {
                    assert_eq!((problem.key, problem.since), expected);
                    assert_eq!(problem.remedies[0].command, "bramble logs --tail 50 web");
                    assert!(!problem.cause.contains("output") && problem.detail == "output");
                }
            }
        }
        world.advance_clock(BACKOFF_RESET_AFTER);
        assert_eq!(problems(&world), []);
        assert!(is_settled(&world.state, world.now, SETTLE, &expected.0));
    }
}

#[test]
fn services_that_wait_for_a_failing_one_are_its_consequences() {
    let mut world = World::new(1);
    let database = world.create(spec("db", 1));
    world.create(depending("app", "db"));
    world.create(depending("web", "app"));
    world.settle();
    assert_eq!(problems(&world), []);
    (0..3).for_each(|_| drop(crash(&mut world, database, None)));
    let problem = only(&world);
    assert_eq!((&*problem.title, problem.consequences.len()), ("Service db cannot start", 2));
    assert!(problem.remedies.iter().all(|it| it.action != Action::ViewLogs));
    world.converge();
    assert_eq!(problems(&world), []);
}

#[test]
fn a_failed_restart_is_not_called_an_update() {
    let mut world = World::new(1);
    let service = world.create(spec("web", 2));
    world.converge();
    world.change(service, |spec| {
        (spec.update.monitor, spec.update.delay) = (BACKOFF_RESET_AFTER, BACKOFF_RESET_AFTER);
        Arc::make_mut(&mut spec.task).force_update += 1;
    });
    world.converge();
    crash(&mut world, service, Some(1));
    let problem = only(&world);
    assert_eq!(problem.title, "Service web could not be restarted");
    assert!(problem.remedies.iter().all(|it| it.action != Action::RollbackService));
}

#[test]
fn a_paused_update_completes_only_if_every_slot_recovers_with_the_new_spec() {
    for (replicas, expected) in [(1, UpdateState::Completed), (2, UpdateState::Paused)] {
        let mut world = World::new(1);
        let service = world.create(spec("web", replicas));
        world.converge();
        world.change(service, |spec| {
            (spec.update.monitor, spec.update.delay) = (BACKOFF_RESET_AFTER, BACKOFF_RESET_AFTER);
            Arc::make_mut(&mut spec.task).container.arguments = vec!["new".to_owned()];
        });
        world.converge();
        crash(&mut world, service, Some(1));
        assert!(only(&world).remedies.iter().any(|it| it.action == Action::RollbackService));
        world.run_for(BACKOFF_RESET_AFTER * 2);
        let update = world.state.service(service).unwrap().update_status.as_ref();
        assert_eq!(update.unwrap().state, expected);
        assert_eq!(problems(&world).is_empty(), replicas == 1);
    }
}

#[test]
fn only_a_lost_node_makes_a_move_a_failover() {
    for is_lost in [false, true] {
        let mut world = World::new(3);
        let service = world.create(spec("web", 3));
        world.run_for(BACKOFF_RESET_AFTER);
        if is_lost {
            world.fail_node(3)
        } else {
            world.drain(3)
        }
        world.settle();
        assert_eq!(problems(&world).len(), usize::from(is_lost));
        world.converge();
        assert_eq!(world.claims(service).iter().any(|it| is_failover(&world.state, it)), is_lost);
    }
}

#[test]
fn the_trash_entry_that_was_reported_last_comes_first() {
    let mut world = World::new(2);
    for (node, entry) in [(1, "aaa"), (2, "zzz")] {
        let warning = About::TrashedLayer(entry.to_owned()).warning("it will expire".to_owned());
        let label = Onsets::default().label(id(node), world.now, [(Source::Trash, warning)]);
        publish(&mut world, node, CONDITIONS_LABEL, label);
        world.advance_clock(SETTLE);
    }
    let keys = Vec::from_iter(problems(&world).into_iter().map(|problem| problem.key));
    assert_eq!(keys, ["trashed_data/cluster/zzz", "trashed_data/cluster/aaa"]);
}

#[test]
fn a_new_leader_continues_a_warning() {
    let (mut world, mut successor) = (World::new(2), Onsets::default());
    let warning = |text: &str| {
        [(Source::Certificates, About::Certificate("a.example".into()).warning(text.into()))]
    };
    let label = Onsets::default().label(id(1), world.now, warning("refused"));
    publish(&mut world, 1, CONDITIONS_LABEL, label);
    let first = only(&world);
    successor.observe(&world.state, world.now);
    world.advance_clock(SETTLE * 2);
    publish(&mut world, 1, CONDITIONS_LABEL, None);
    successor.observe(&world.state, world.now);
    assert!(!is_settled(&world.state, world.now, Duration::ZERO, &first.key));
    let label = successor.label(id(2), world.now, warning("timed out"));
    publish(&mut world, 2, CONDITIONS_LABEL, label);
    let second = only(&world);
    assert_eq!((second.key, second.since), (first.key, first.since));
}

#[test]
fn warnings_of_earlier_and_later_releases_are_shown() {
    let later = r#"[{"source":"fan","about":{"fan":2},"since":1,"text":"stuck","more":1}]"#;
    for (name, value) in [(PROBLEMS_LABEL, "stuck"), (CONDITIONS_LABEL, later)] {
        let mut world = World::new(1);
        publish(&mut world, 1, name, Some(value.to_owned()));
        assert_eq!(only(&world).cause, "Node pi-1 reports: stuck.");
    }
}

#[test]
fn many_long_warnings_fit_the_label_and_names_are_quoted() {
    let mut world = World::new(1);
    let warning = |number| {
        (Source::Backups, About::Backup(format!("/it's {number}")).warning("ö".repeat(128)))
    };
    let label = Onsets::default().label(id(1), world.now, (0..32).map(warning));
    assert!(label.as_ref().unwrap().len() < limits::LABEL_BYTES);
    publish(&mut world, 1, CONDITIONS_LABEL, label);
    let problems = problems(&world);
    assert_eq!(problems.len(), 32);
    assert_eq!(
        problems[0].remedies[0].command,
        r"bramble volume backup '/it'\''s 0' --now --node pi-1"
    );
}

#[test]
fn failed_backups_to_one_target_are_one_problem_and_one_notification() {
    let mut world = World::new(2);
    world.apply(vec![Command::Volume(VolumeCommand::Track)]);
    world.apply(vec![NotificationCommand::SetChannel("phone".into(), Box::default()).into()]);
    let copy = |number: u128| VolumeCopy {
        id: VolumeId::from_random(number),
        name: format!("v{number}"),
        labels: [(BACKUP_TARGET_LABEL.to_owned(), format!("pi-1/usb:{number}"))].into(),
        ..VolumeCopy::default()
    };
    let (seen, copies) = (world.state.version(), (1..=3).map(copy).collect());
    let report = VolumeReport { node: id(2), seen, copies, ..VolumeReport::default() };
    world.apply(vec![Command::Volume(VolumeCommand::Report(report))]);
    let fail = |world: &mut World, count: usize| {
        let warning = |number: usize| {
            (Source::Backups, About::Backup(format!("v{number}")).warning("gone".into()))
        };
        let label = Onsets::default().label(id(2), world.now, (1..=count).map(warning));
        publish(world, 2, CONDITIONS_LABEL, label);
    };
    fail(&mut world, 1);
    assert_eq!(only(&world).title, "Volume v1 is not backed up");

    let (mut announcer, mut elapsed) = (Announcer::default(), Duration::ZERO);
    for count in [2, 2, 3, 3, 1, 1] {
        fail(&mut world, count);
        let problems = [only(&world)];
        assert_eq!(problems[0].consequences.len(), count);
        elapsed += SETTLE * 10;
        let observed =
            Observation { state: &world.state, problems: &problems, now: world.now, elapsed };
        if let Some(command) = announcer.plan(observed, |_| true) {
            world.apply(vec![command.into()]);
        }
    }
    let sent: Vec<_> =
        world.state.notifications().queue("phone").map(|it| it.title.clone()).collect();
    assert_eq!(sent, ["Backups to usb on pi-1 are failing"]);

    let key = only(&world).key;
    fail(&mut world, 0);
    assert_eq!(problems(&world), []);
    world.advance_clock(SETTLE);
    assert!(is_settled(&world.state, world.now, SETTLE, &key));
    world.fail_node(2);
    world.settle();
    assert!(!is_settled(&world.state, world.now, SETTLE, &key));
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn a_lost_node_is_one_problem(services in proptest::collection::vec((0..3, 1..4_u32), 1..8)) {
        let mut world = World::new(3);
        for (number, (shape, replicas)) in services.into_iter().enumerate() {
            let mut spec = spec(&format!("app{number}"), replicas);
            match shape {
                0 => spec.mode = ServiceMode::Global,
                1 => Arc::make_mut(&mut spec.task).placement.max_replicas_per_node = 1,
                _ => {}
            }
            world.create(spec);
        }
        world.run_for(BACKOFF_RESET_AFTER);
        world.fail_node(3);
        world.converge();
        let problem = only(&world);
        assert_eq!(problem.title, "Node pi-3 is down");
        let symptoms = crate::health::of_cluster(&world.state, world.now);
        assert_eq!(problem.consequences.len() + 1, symptoms.len());
        world.record_heartbeat(3);
        world.settle();
        assert_eq!(problems(&world), []);
    }

    #[test]
    fn grouping_keeps_each_key_once_even_with_cycles(
        graph in proptest::collection::vec(proptest::collection::vec(0..10, 0..3), 0..8),
    ) {
        let finding = |(number, causes): (usize, &Vec<i32>)| {
            let subject = Subject::named(SubjectKind::Service, &number.to_string());
            let causes = causes.iter().map(|it| SubjectKind::Service.key(it)).collect();
            Finding { problem: Problem::new(ProblemKind::Degraded, subject, Timestamp::default()), causes }
        };
        let mut keys = BTreeSet::new();
        for problem in group(graph.iter().enumerate().map(finding).collect()) {
            assert!(keys.insert(problem.key));
            assert!(problem.consequences.into_iter().all(|it| keys.insert(it.key)));
        }
        assert_eq!(keys.len(), graph.len());
    }
}
