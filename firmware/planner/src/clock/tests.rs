use bramble_cluster::{TaskState, format::SchemaCapabilities};
use proptest::prelude::{ProptestConfig, proptest};

use super::*;
use crate::{
    timing::ORPHAN_AFTER,
    world::{World, id, spec},
};

const SECOND: Duration = Duration::from_secs(1);
const YEAR: Duration = Duration::from_secs(365 * 86_400);

fn world() -> World {
    let mut world = World::new(3);
    for node in world.state.clone().nodes().values() {
        let mut description = node.description.clone();
        description.capabilities = SchemaCapabilities::own().clone();
        world.apply(vec![Command::DescribeNode { id: node.id, description }]);
    }
    world
}

fn step(world: &World, ahead: &[Duration]) -> Option<Step> {
    plan_step(&world.state, ahead.iter().map(|it| world.now + *it).collect(), None, world.now)
}

fn jump(world: &mut World, length: Duration) {
    let record = step(world, &[length]).and_then(|step| step.record).expect("a record");
    world.apply(vec![record]);
    // A new leader would finish the step, whatever the clocks show.
    assert_eq!(step(world, &[]), Some(Step { length, record: None }));
    world.advance_clock(length);
    world.converge();
}

#[test]
fn only_a_majority_moves_the_clock() {
    let (world, right) = (world(), Duration::ZERO);
    let length = |ahead: &[Duration]| step(&world, ahead).map(|step| step.length);
    assert_eq!(length(&[YEAR]), Some(YEAR));
    assert_eq!(length(&[YEAR, right]), None);
    assert_eq!(length(&[right, YEAR, right]), None);
    assert_eq!(length(&[YEAR * 9, right, YEAR]), Some(YEAR));
    assert_eq!(resume(world.now, world.now + YEAR), world.now);
    assert_eq!(resume(world.now, world.now - SECOND), world.now);
}

#[test]
fn drift_and_empty_clusters_write_nothing() {
    let mut world = world();
    assert_eq!(step(&world, &[YEAR]).unwrap().record, None);
    world.create(spec("web", 1));
    assert_eq!(step(&world, &[SECOND * 10]).unwrap().record, None);
    assert_eq!(step(&world, &[SECOND]), None);
}

#[test]
fn a_leader_that_joined_late_covers_earlier_credentials_unless_it_has_restarted() {
    let World { state, now, .. } = world();
    let joined = state.node(id(2)).unwrap().created_at + SECOND;
    assert_eq!(running_since(&state, id(2), joined), Timestamp::default());
    assert_eq!(running_since(&state, id(2), now), now);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    #[test]
    fn a_lost_nodes_tasks_are_orphaned_on_time(before in 0..86_000_u32, length in 30..99_000_000_u32) {
        let mut world = world();
        let web = world.create(spec("web", 3));
        world.converge();
        world.fail_node(3);
        world.converge();
        world.advance_clock(SECOND * before);
        jump(&mut world, SECOND * length);
        world.advance_clock(ORPHAN_AFTER - SECOND * (before + 1));
        world.converge();
        assert_eq!(world.alive(web).len(), 4);
        world.advance_clock(SECOND);
        world.converge();
        assert_eq!(world.alive(web).len(), 3);
    }

    #[test]
    fn a_rollout_is_still_monitored_after_a_step(before in 0..59_u32, length in 60..99_000_000_u32) {
        let mut world = world();
        let mut monitored = spec("web", 1);
        monitored.update.monitor = SECOND * 60;
        monitored.update.failure_action = bramble_cluster::FailureAction::Rollback;
        let web = world.create(monitored);
        world.converge();
        world.change_task(web, |task| task.force_update = 1);
        world.converge();
        world.advance_clock(SECOND * before);
        jump(&mut world, SECOND * length);
        let task = world.claims(web).remove(0);
        assert_eq!(task.spec.force_update, 1);
        world.report(&task, TaskState::Failed);
        world.converge();
        assert_eq!(world.state.service(web).unwrap().spec.task.force_update, 0);
    }
}
