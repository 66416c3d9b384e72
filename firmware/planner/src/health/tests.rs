use std::{sync::Arc, time::Duration};

use bramble_cluster::{Command, RestartPolicy, TaskReport, TaskStatus};

use super::*;
use crate::{
    why::{why_node, why_service, why_task},
    world::{World, id, spec, status},
};

fn running(change: impl FnOnce(&mut RestartPolicy)) -> (World, ServiceId) {
    let (mut world, mut web) = (World::new(1), spec("web", 1));
    change(&mut Arc::make_mut(&mut web.task).restart);
    let service = world.create(web);
    world.converge();
    (world, service)
}

/// Ends the current task after some seconds, and starts its replacement if there is one.
fn exit(world: &mut World, service: ServiceId, seconds: u64, code: Option<i32>) {
    world.advance_clock(Duration::from_secs(seconds));
    let state = if code == Some(0) { TaskState::Complete } else { TaskState::Failed };
    let status = TaskStatus { exit_code: code, ..status(state, world.now) };
    let reports = vec![TaskReport { id: world.claims(service)[0].id, status }];
    world.apply(vec![Command::ReportTasks { node: id(1), reports }]);
    if let Some(at) = restart::next_at(&world.claims(service)[0]) {
        world.advance_clock(at.since(world.now));
    }
    world.converge();
}

fn texts(world: &World) -> Vec<String> {
    of_cluster(&world.state, world.now).into_iter().map(|problem| problem.text).collect()
}

#[test]
fn a_crash_loop_is_visible_after_each_restart_until_a_task_stays_up() {
    for (seconds, code) in [(2, 3), (0, 0), (60, 137)] {
        let (mut world, service) = running(|_| {});
        for count in 1..=9 {
            exit(&mut world, service, seconds, Some(code));
            let task = &world.claims(service)[0];
            assert_eq!(task.status.state, TaskState::Running);
            let why = why_service(&world.state, world.now, world.state.service(service).unwrap());
            assert_eq!((why.is_fine, texts(&world).is_empty()), (count < 3, count < 3));
            assert_eq!(why_task(&world.state, world.now, task).is_fine, count < 3);
            let exact = format!("crash loop: {count} exits in a row, last exit code {code}.");
            let is_bound = seconds == 60 && count > 3 && why.answer.contains("at least");
            assert!(count < 3 || is_bound || why.answer.ends_with(&exact), "{}", why.answer);
        }
        world.advance_clock(Duration::from_secs(seconds + 1));
        assert_eq!(texts(&world).len(), 1);
        world.advance_clock(Duration::from_secs(seconds + 10));
        assert!(texts(&world).is_empty());
    }
}

#[test]
fn periodic_commands_rare_failures_and_lost_containers_are_not_crash_loops() {
    for (delay, seconds, code) in [(60, 1, Some(0)), (1, 3_600, Some(1)), (1, 5, None)] {
        let (mut world, service) = running(|it| it.delay = Some(Duration::from_secs(delay)));
        for _ in 0..9 {
            exit(&mut world, service, seconds, code);
            assert_eq!(texts(&world), [""; 0]);
        }
    }
}

#[test]
fn a_task_that_is_not_replaced_is_a_problem_unless_it_completed() {
    let (mut world, service) = running(|it| it.max_attempts = 2);
    (0..3).for_each(|_| exit(&mut world, service, 1, Some(7)));
    assert_eq!(texts(&world), ["has used up its restart attempts (2), last exit code 7"]);
    for (code, expected) in [(0, &[][..]), (1, &["failed and is not restarted"])] {
        let (mut world, service) = running(|it| it.condition = RestartCondition::None);
        exit(&mut world, service, 1, Some(code));
        assert_eq!(texts(&world), expected);
        let why = why_service(&world.state, world.now, world.state.service(service).unwrap());
        assert_eq!(why.is_fine, code == 0);
    }
}

#[test]
fn any_node_warning_is_a_problem_and_is_shown_with_the_services_of_that_node() {
    let (mut world, service) = running(|_| {});
    let mut description = world.state.node(id(1)).unwrap().description.clone();
    description.engine_labels.insert(PROBLEMS_LABEL.to_owned(), "subnets overlap".to_owned());
    world.apply(vec![Command::DescribeNode { id: id(1), description }]);
    let text = "has a health warning: subnets overlap";
    assert_eq!(texts(&world), [text]);
    assert!(!why_node(&world.state, world.now, world.state.node(id(1)).unwrap()).is_fine);
    let why = why_service(&world.state, world.now, world.state.service(service).unwrap());
    assert!(why.facts.iter().any(|fact| fact.text == text));
    world.scale(service, 2);
    assert_eq!(texts(&world), ["has 1 of 2 tasks running", text]);
}
