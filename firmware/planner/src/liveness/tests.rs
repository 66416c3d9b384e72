use std::time::Duration;

use bramble_cluster::{Command, NodeState, OnPartition, TaskState, Timestamp, Version};

use crate::{
    timing::{DOWN_AFTER, HEARTBEAT, LEADER_GRACE, SUSPECT_AFTER},
    world::{World, id, spec},
};

/// `pi-1` has just replaced `pi-2` as leader and has no heartbeats from other nodes.
fn after_leader_change(nodes: u128) -> World {
    let mut world = World::new(nodes);
    world.sessions.leading_since = world.now;
    world.sessions.former_leader = Some(id(2));
    world.sessions.contacts.clear();
    world.record_heartbeat(1);
    world
}

fn step_to(world: &mut World, instant: Timestamp) {
    world.now = instant;
    world.record_heartbeat(1);
    world.settle();
}

#[test]
fn a_node_is_down_exactly_at_the_heartbeat_timeout() {
    let mut world = World::new(2);
    let last_heartbeat = world.now;
    world.sessions.contacts.get_mut(&id(2)).unwrap().is_connected = false;
    world.advance_clock(DOWN_AFTER - Duration::from_millis(1));
    let plan = world.plan();
    assert!(plan.is_empty());
    assert_eq!(plan.wake_at, Some(last_heartbeat + DOWN_AFTER), "a wake-up is scheduled");
    world.advance_clock(Duration::from_millis(1));
    world.settle();
    assert_eq!(world.node_state(2), NodeState::Down);
    let message = &world.state.node(id(2)).unwrap().status.message;
    assert_eq!(message, "no heartbeat received for 1.5 s");
}

#[test]
fn a_heartbeat_makes_a_node_ready_again() {
    let mut world = World::new(2);
    world.fail_node(2);
    world.settle();
    assert_eq!(world.node_state(2), NodeState::Down);
    world.record_heartbeat(2);
    world.settle();
    assert_eq!(world.node_state(2), NodeState::Ready);
    assert_eq!(world.state.node(id(2)).unwrap().status.message, "");
}

#[test]
fn a_lost_session_alone_does_not_mark_a_node_down() {
    let mut world = World::new(2);
    world.sessions.contacts.get_mut(&id(2)).unwrap().is_connected = false;
    world.advance_clock(HEARTBEAT);
    assert!(world.plan().is_empty());
}

#[test]
fn a_new_leader_suspects_the_former_leaders_node_first() {
    let mut world = after_leader_change(3);
    let start = world.now;
    step_to(&mut world, start + SUSPECT_AFTER - Duration::from_millis(1));
    assert_eq!(world.node_state(2), NodeState::Ready);
    step_to(&mut world, start + SUSPECT_AFTER);
    assert_eq!(world.node_state(2), NodeState::Down);
    assert_eq!(world.node_state(3), NodeState::Ready, "the others still have to find the leader");
    step_to(&mut world, start + LEADER_GRACE - Duration::from_millis(1));
    assert_eq!(world.node_state(3), NodeState::Ready);
    step_to(&mut world, start + LEADER_GRACE);
    assert_eq!(world.node_state(3), NodeState::Down);
}

#[test]
fn the_former_leaders_node_is_not_suspected_once_it_made_contact() {
    let mut world = after_leader_change(3);
    world.now = world.now + HEARTBEAT;
    world.record_heartbeat(2);
    let start = world.sessions.leading_since;
    step_to(&mut world, start + SUSPECT_AFTER + HEARTBEAT);
    assert_eq!(world.node_state(2), NodeState::Ready);
}

#[test]
fn heartbeats_from_an_earlier_term_are_ignored() {
    let mut world = after_leader_change(2);
    world.record_heartbeat(2);
    world.sessions.contacts.get_mut(&id(2)).unwrap().last_contact =
        world.sessions.leading_since - Duration::from_millis(1);
    let start = world.now;
    step_to(&mut world, start + SUSPECT_AFTER);
    assert_eq!(world.node_state(2), NodeState::Down);
}

#[test]
fn a_node_without_a_session_yet_is_not_marked_down() {
    let mut world = World::new(1);
    world.apply(vec![bramble_cluster::Command::AdmitNode(Box::new(crate::world::admission(2)))]);
    world.advance_clock(LEADER_GRACE * 10);
    world.settle();
    assert_eq!(world.node_state(2), NodeState::Unknown);
}

#[test]
fn the_leader_never_marks_its_own_node_down() {
    let mut world = World::new(2);
    world.fail_node(1);
    world.settle();
    assert_eq!(world.node_state(1), NodeState::Ready);
}

#[test]
fn exclusive_tasks_wait_until_a_suspected_node_has_stopped_them() {
    let mut world = World::new(2);
    let mut once = spec("once", 1);
    std::sync::Arc::make_mut(&mut once.task).on_partition = OnPartition::Stop;
    once.task = {
        let mut task = (*once.task).clone();
        task.placement.constraints = vec![constraint("node.hostname", "pi-2")];
        std::sync::Arc::new(task)
    };
    let service = world.create(once);
    world.converge();
    world.change_task(service, |task| task.placement.constraints.clear());
    world.converge();
    assert_eq!(world.spread(service), [0, 1]);
    world.sessions.leading_since = world.now;
    world.sessions.former_leader = Some(id(2));
    world.sessions.contacts.clear();
    world.record_heartbeat(1);
    let start = world.now;
    step_to(&mut world, start + SUSPECT_AFTER);
    assert_eq!(world.node_state(2), NodeState::Down);
    assert_eq!(world.alive(service).len(), 1, "nothing is started yet");
    assert_eq!(world.alive(service)[0].desired, bramble_cluster::DesiredState::Running);
    assert!(world.plan().wake_at.is_some_and(|wake| wake <= start + DOWN_AFTER));
    step_to(&mut world, start + DOWN_AFTER);
    assert_eq!(world.claims(service)[0].node, Some(id(1)));
    assert_eq!(world.claims(service)[0].status.state, TaskState::Assigned);
}

fn constraint(attribute: &str, value: &str) -> bramble_cluster::Constraint {
    bramble_cluster::Constraint {
        attribute: attribute.to_owned(),
        operator: bramble_cluster::ConstraintOperator::Equal,
        value: value.to_owned(),
    }
}

fn set_heartbeat(world: &mut World, period: Duration) {
    let mut spec = world.state.cluster().unwrap().spec.clone();
    spec.heartbeat_period = Some(period);
    world.apply(vec![Command::UpdateCluster { version: Version(0), spec }]);
}

#[test]
fn the_heartbeat_period_extends_every_timeout_and_shortens_none() {
    let [short, long] = [1, 5_000].map(Duration::from_millis);
    for (mut world, node, period, timeout) in [
        (World::new(3), 2, long, long * 3),
        (after_leader_change(3), 2, long, long * 3),
        (after_leader_change(3), 3, long, long * 3),
        (World::new(3), 2, short, DOWN_AFTER),
        (after_leader_change(3), 3, short, LEADER_GRACE),
    ] {
        set_heartbeat(&mut world, period);
        let deadline = world.now + timeout;
        step_to(&mut world, deadline - short);
        assert_eq!(world.node_state(node), NodeState::Ready);
        assert_eq!(world.plan().wake_at, Some(deadline));
        step_to(&mut world, deadline);
        assert_eq!(world.node_state(node), NodeState::Down);
        set_heartbeat(&mut world, long * 10);
        world.settle();
        assert_eq!(world.node_state(node), NodeState::Down, "only a heartbeat revives it");
    }
}

#[test]
fn a_rehearsal_outlasts_the_heartbeat_period() {
    let mut world = World::new(3);
    world.create(spec("web", 3));
    world.converge();
    set_heartbeat(&mut world, Duration::from_secs(30));
    let lost = [id(2)].into();
    let rehearsal =
        crate::rehearsal::rehearse(&world.state, &world.sessions.voters, id(1), world.now, &lost);
    assert_eq!(rehearsal.moves.len(), 1);
}
