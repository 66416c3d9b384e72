use std::{sync::Arc, time::Duration};

use bramble_cluster::{
    Availability, Constraint, ConstraintOperator, RestartCondition, ServiceMode, TaskState,
};

use super::{Decision, Explanation, why_node, why_service, why_task};
use crate::{
    plan::{Reason, Subject},
    world::{MIB, World, id, spec},
};

fn facts(explanation: &Explanation) -> Vec<String> {
    explanation.facts.iter().map(|fact| format!("{}: {}", fact.about, fact.text)).collect()
}

fn of_service(world: &World, service: bramble_cluster::ServiceId) -> Explanation {
    why_service(&world.state, world.now, world.state.service(service).expect("the service exists"))
}

fn of_task(world: &World, service: bramble_cluster::ServiceId) -> Explanation {
    why_task(&world.state, world.now, &world.claims(service)[0])
}

fn of_node(world: &World, number: u128) -> Explanation {
    why_node(&world.state, world.now, world.state.node(id(number)).expect("the node exists"))
}

#[test]
fn a_running_service_lists_its_nodes() {
    let mut world = World::new(2);
    let service = world.create(spec("web", 3));
    world.converge();
    let why = of_service(&world, service);
    assert!(why.is_fine);
    assert_eq!(why.answer, "web is running normally: 3 of 3 tasks.");
    assert_eq!(facts(&why), ["pi-1: runs web.1, web.3", "pi-2: runs web.2"]);
    world.scale(service, 0);
    world.converge();
    assert_eq!(of_service(&world, service).answer, "web has no tasks: it is scaled to 0.");
}

#[test]
fn a_pending_task_lists_each_nodes_obstacle() {
    let mut world = World::new(2);
    world.drain(1);
    let mut large = spec("large", 1);
    Arc::make_mut(&mut large.task).resources.reserved_memory_bytes = 2_048 * MIB;
    let service = world.create(large);
    world.converge();
    let why = of_task(&world, service);
    assert!(!why.is_fine);
    assert!(why.answer.starts_with("large.1 is pending: no suitable node: "), "{}", why.answer);
    assert_eq!(
        facts(&why),
        ["pi-1: it is drained", "pi-2: insufficient memory on this node (needs 2 GiB, 1 GiB free)"]
    );
    let why = of_service(&world, service);
    assert!(
        why.answer.starts_with("large has 0 of 1 task running. large.1 is pending"),
        "{}",
        why.answer
    );
    assert!(why.facts.is_empty(), "the reason is not repeated");
}

#[test]
fn a_task_explains_its_origin_and_alternative_nodes() {
    let mut world = World::new(3);
    world.drain(1);
    world.drain(3);
    let service = world.create(spec("web", 1));
    world.converge();
    assert_eq!(world.claims(service)[0].node, Some(id(2)));
    world.change_node(1, |spec| spec.availability = Availability::Active);
    world.fail_node(2);
    world.converge();
    let why = of_task(&world, service);
    assert_eq!(why.answer, "web.1 has been running on pi-1 for 0 s.");
    assert_eq!(
        facts(&why),
        [
            "web.1: moved from pi-2, which is down: no heartbeat received for 61.5 s",
            "pi-1: is currently the only eligible node",
            "pi-2: it is down",
            "pi-3: it is drained",
        ]
    );
    // The decision concerns both the old node and the new one.
    let task = world.claims(service)[0].id;
    let reason = Reason { subject: Subject::Task(task), text: "web.1 moves to pi-1".to_owned() };
    let decision = Decision { at: world.now, reason };
    let concerned: Vec<bool> = [
        Subject::Node(id(1)),
        Subject::Node(id(2)),
        Subject::Node(id(3)),
        Subject::Service(service),
        Subject::Task(task),
    ]
    .map(|subject| decision.concerns(subject, &world.state))
    .into();
    assert_eq!(concerned, [true, true, false, true, true]);
    // The node's failure concerns the tasks that had to leave it.
    let reason = Reason { subject: Subject::Node(id(2)), text: "pi-2 is down".to_owned() };
    let decision = Decision { at: world.now, reason };
    let concerned = [Subject::Service(service), Subject::Task(task), Subject::Node(id(1))]
        .map(|subject| decision.concerns(subject, &world.state));
    assert_eq!(concerned, [true, true, false]);
}

#[test]
fn a_failed_task_explains_its_exit_and_restart() {
    let mut world = World::new(1);
    let mut once = spec("once", 1);
    Arc::make_mut(&mut once.task).restart.condition = RestartCondition::None;
    let once = world.create(once);
    let mut slow = spec("slow", 1);
    Arc::make_mut(&mut slow.task).restart.delay = Some(Duration::from_secs(90));
    let slow = world.create(slow);
    world.converge();
    for service in [once, slow] {
        let task = world.claims(service)[0].clone();
        world.report(&task, TaskState::Failed);
    }
    world.settle();
    let why = of_task(&world, once);
    assert!(!why.is_fine);
    assert_eq!(why.answer, "once.1 failed on pi-1; its restart policy allows no restart.");
    assert_eq!(
        of_task(&world, slow).answer,
        "slow.1 failed on pi-1; a replacement starts in 90 s."
    );
}

#[test]
fn a_global_service_without_eligible_nodes_is_explained() {
    let mut world = World::new(1);
    let mut global_spec = spec("everywhere", 1);
    global_spec.mode = ServiceMode::Global;
    Arc::make_mut(&mut global_spec.task).placement.constraints = vec![Constraint {
        attribute: "node.labels.room".to_owned(),
        operator: ConstraintOperator::Equal,
        value: "attic".to_owned(),
    }];
    let service = world.create(global_spec);
    world.converge();
    let why = of_service(&world, service);
    assert_eq!(why.answer, "everywhere has no tasks: no node is eligible.");
    assert_eq!(facts(&why), ["pi-1: it does not have label room=attic"]);
    world.label(1, "room", "attic");
    world.converge();
    assert!(of_service(&world, service).is_fine);
    assert_eq!(of_task(&world, service).answer, "everywhere has been running on pi-1 for 0 s.");
}

#[test]
fn a_node_explains_its_state_and_waiting_tasks() {
    let mut world = World::new(2);
    let mut global_spec = spec("everywhere", 1);
    global_spec.mode = ServiceMode::Global;
    world.create(global_spec);
    world.converge();
    assert_eq!(of_node(&world, 2).answer, "pi-2 is active and runs 1 task.");
    world.change_node(2, |spec| spec.availability = Availability::Pause);
    let paused = "pi-2 is paused: it accepts no new tasks. It runs 1 task.";
    assert_eq!(of_node(&world, 2).answer, paused);
    world.fail_node(2);
    world.converge();
    let why = of_node(&world, 2);
    assert!(!why.is_fine);
    assert_eq!(why.answer, "pi-2 has been down for 0 s: no heartbeat received for 61.5 s.");
    let waiting = "everywhere: is on pi-2, which is down, and resumes when that node returns";
    assert!(facts(&why).iter().any(|fact| fact == waiting), "{:?}", facts(&why));
}
