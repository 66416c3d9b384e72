use bramble_cluster::{Availability, Role};

use super::{Quorum, Step, next_step, released};
use crate::{
    os_update::conflict,
    problems,
    world::{World, id, spec},
};

fn step(world: &World, number: u128) -> Step {
    let is_up =
        |node: &&_| world.state.node(**node).unwrap().status.state == super::NodeState::Ready;
    let reachable = world.sessions.voters.iter().filter(is_up).copied().collect();
    let quorum = Quorum { voters: &world.sessions.voters, reachable: &reachable };
    next_step(&world.state, world.state.node(id(number)).unwrap(), quorum)
}

fn drain(world: &mut World, number: u128) {
    let Step::Drain(drained) = step(world, number) else { panic!("{:?}", step(world, number)) };
    world.change_node(number, |spec| *spec = drained);
}

#[track_caller]
fn assert_refused(world: &World, number: u128, reason: &str) {
    let step = step(world, number);
    assert!(matches!(&step, Step::Refuse(text) if text.contains(reason)), "{step:?}");
}

#[test]
fn a_node_reboots_after_its_tasks_have_moved_and_regains_its_availability() {
    for availability in [Availability::Active, Availability::Pause, Availability::Drain] {
        let mut world = World::new(3);
        world.create(spec("web", 3));
        world.converge();
        world.change_node(2, |spec| spec.availability = availability);
        let before = world.state.node(id(2)).unwrap().spec.clone();
        drain(&mut world, 2);
        assert!(matches!(step(&world, 2), Step::Wait(_)));
        world.converge();
        assert_eq!(step(&world, 2), Step::Reboot);
        assert_eq!(released(&world.state.node(id(2)).unwrap().spec), Some(before.clone()));
        assert_eq!(released(&before), None);
    }
}

#[test]
fn only_one_node_reboots_at_a_time_and_never_at_the_cost_of_the_quorum() {
    let mut world = World::new(3);
    drain(&mut world, 2);
    assert_refused(&world, 3, "self-test");
    assert!(conflict(&world.state, id(3)).is_some(), "an OS rollout waits");
    world.fail_node(3);
    world.settle();
    assert_refused(&world, 2, "no quorum");
}

#[test]
fn a_sole_voter_hands_over_first_unless_it_is_alone() {
    assert_eq!(step(&World::new(1), 1), Step::Reboot);
    let mut world = World::new(2);
    drain(&mut world, 1);
    assert!(matches!(step(&world, 1), Step::Wait(_)));
    world.run_for(std::time::Duration::from_secs(20));
    assert_eq!(step(&world, 1), Step::Reboot);

    let mut world = World::new(2);
    world.change_node(1, |spec| spec.role = Some(Role::Manager));
    assert_refused(&world, 1, "only manager");
}

#[test]
fn the_second_vote_of_a_handover_is_waited_for_and_not_refused() {
    let mut world = World::new(2);
    let both = [id(1), id(2)].into();
    let with_two_voters = |world: &World| {
        let quorum = Quorum { voters: &both, reachable: &both };
        next_step(&world.state, world.state.node(id(1)).unwrap(), quorum)
    };
    assert!(matches!(with_two_voters(&world), Step::Refuse(_)));
    drain(&mut world, 1);
    assert!(matches!(with_two_voters(&world), Step::Wait(_)));
}

#[test]
fn a_node_that_does_not_return_from_its_self_test_becomes_a_fault() {
    let mut world = World::new(3);
    drain(&mut world, 2);
    world.fail_node(2);
    world.settle();
    let problem = |world: &World| problems::list(&world.state, world.now).remove(0);
    assert!(problem(&world).is_planned && problem(&world).cause.contains("self-test"));
    world.advance_clock(std::time::Duration::from_secs(601));
    assert!(!problem(&world).is_planned, "{:?}", problem(&world));
}
