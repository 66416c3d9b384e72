mod stacks;

use std::{sync::Arc, time::Duration};

use bramble_cluster::{
    Digest, FailureAction, ImageReference, PrefetchOrder, PrefetchReport, ServiceId, ServiceMode,
    TaskState, UpdateOrder, UpdateState, UpdateStatus, format::SchemaCapabilities,
};
use proptest::prelude::{ProptestConfig, any, proptest};

use super::*;
use crate::{
    rehearsal::rehearse,
    world::{World, admission, id, spec},
};

const NODES: u128 = 4;

fn reference(version: u8) -> ImageReference {
    ImageReference {
        name: format!("web:{version}"),
        digest: Some(Digest::from_bytes([version; 32])),
    }
}

/// A service whose image is only where it runs. The first `upgraded` nodes support prefetches.
fn cluster(upgraded: u128, mode: ServiceMode) -> (World, ServiceId) {
    let mut world = World::new(NODES);
    for number in 1..=upgraded {
        let mut description = admission(number).description;
        description.capabilities = SchemaCapabilities::own().clone();
        world.apply(vec![Command::DescribeNode { id: id(number), description }]);
    }
    let mut web = spec("web", 1);
    web.mode = mode;
    Arc::make_mut(&mut web.task).container.image = reference(1);
    let web = world.create(web);
    world.converge();
    for task in world.claims(web) {
        store(&mut world, task.node.unwrap(), reference(1).digest.unwrap());
    }
    world.converge();
    (world, web)
}

fn single() -> (World, ServiceId) {
    cluster(NODES, ServiceMode::Replicated { replicas: 1 })
}

fn store(world: &mut World, node: NodeId, digest: Digest) {
    let held = world.state.images().values().filter(|it| it.holders.contains(&node));
    let mut images = Vec::from_iter(held.map(|it| Image::clone(it)));
    let (names, holders, named_at) = Default::default();
    images.push(Image { digest, names, size: 1, holders, named_at });
    world.apply(vec![Command::ReportImages { node, images }]);
}

fn orders(world: &World) -> Vec<(NodeId, PrefetchOrder)> {
    let state = Arc::new(world.state.clone());
    let of = |node: &NodeId| Some((*node, OrderFeed::default().changed(&state, *node)?.pop()?));
    state.nodes().keys().filter_map(of).collect()
}

fn answer(world: &mut World, (node, order): (NodeId, PrefetchOrder), error: Option<&str>) {
    if error.is_none() {
        store(world, node, order.image.unwrap());
    }
    let (service, planned_at) = (order.service, order.prefetch.planned_at);
    let report = PrefetchReport { service, planned_at, error: error.map(str::to_owned) };
    world.apply(vec![Command::Prefetch { node, command: PrefetchCommand::Report(report) }]);
    world.converge();
}

/// Answers the first pending order, and returns its node.
fn answer_next(world: &mut World, error: Option<&str>) -> Option<NodeId> {
    let next =
        orders(world).into_iter().find(|(_, it)| it.prefetch.state == PrefetchState::Pending)?;
    answer(world, next.clone(), error);
    Some(next.0)
}

fn update(world: &mut World, web: ServiceId, version: u8) {
    world.change_task(web, |task| task.container.image = reference(version));
    world.converge();
}

fn status(world: &World, web: ServiceId) -> UpdateStatus {
    world.state.service(web).unwrap().update_status.clone().unwrap()
}

#[test]
fn a_task_fails_over_to_the_node_that_had_space_for_a_copy() {
    let (mut world, web) = single();
    let missing = |it: &World| {
        rehearse(&it.state, &it.sessions.voters, id(1), it.now, &[id(1)].into()).images
    };
    assert_eq!(orders(&world)[0].1.registry_login, None);
    for _ in 1..NODES {
        answer_next(&mut world, Some("no space")).unwrap();
    }
    world.advance_clock(Duration::from_secs(3_600));
    assert!(world.plan().is_empty(), "a cluster without space is idle");
    assert_eq!(missing(&world), ["web:1"]);

    let last = orders(&world).pop().unwrap();
    answer(&mut world, last, None);
    assert!(orders(&world).is_empty() && missing(&world).is_empty());
    world.drain(1);
    world.converge();
    assert_eq!(world.spread(web), [0, 0, 0, 1]);
    assert_ne!(answer_next(&mut world, None).unwrap(), id(1), "the spare copy is replaced");
}

#[test]
fn a_failed_pull_triggers_the_failure_action_and_keeps_the_old_task() {
    for order in [UpdateOrder::StopFirst, UpdateOrder::StartFirst] {
        for (action, state) in [
            (FailureAction::Pause, UpdateState::Paused),
            (FailureAction::Rollback, UpdateState::RollbackCompleted),
            (FailureAction::Continue, UpdateState::Updating),
        ] {
            let (mut world, web) = single();
            world.change(web, |it| (it.update.order, it.update.failure_action) = (order, action));
            let old = world.claims(web);
            update(&mut world, web, 2);
            assert_eq!(status(&world, web).message, "pulling web:2");
            answer_next(&mut world, Some(&"denied ".repeat(100)));
            let status = status(&world, web);
            assert!(status.message.contains("failed to pull web:2 on pi-1: denied"), "{status:?}");
            assert_eq!((status.state, world.claims(web)), (state, old));
        }
    }
}

#[test]
fn the_result_of_a_superseded_pull_is_ignored() {
    let (mut world, web) = single();
    let old = world.claims(web);
    update(&mut world, web, 2);
    let superseded = orders(&world).remove(0);
    update(&mut world, web, 3);
    answer(&mut world, superseded, None);
    assert_eq!(world.claims(web), old);
    answer_next(&mut world, None);
    assert_eq!(status(&world, web).state, UpdateState::Completed);
}

#[test]
fn a_cluster_with_an_older_node_updates_without_prefetching() {
    let (mut world, web) = cluster(NODES - 1, ServiceMode::Replicated { replicas: 1 });
    assert!(orders(&world).is_empty());
    update(&mut world, web, 2);
    assert_eq!(status(&world, web).state, UpdateState::Completed);
}

fn running_images(world: &World, web: ServiceId) -> Vec<String> {
    let running =
        world.claims(web).into_iter().filter(|task| task.status.state == TaskState::Running);
    running.map(|task| task.spec.container.image.name.clone()).collect()
}

#[test]
fn a_lost_task_keeps_its_image_until_the_new_one_has_arrived() {
    for action in [FailureAction::Pause, FailureAction::Continue] {
        for has_failed in [false, true] {
            let (mut world, web) = single();
            // The leader's own node never fails.
            world.drain(1);
            world.converge();
            while answer_next(&mut world, None).is_some() {}
            world.change(web, |spec| spec.update.failure_action = action);
            update(&mut world, web, 2);
            update(&mut world, web, 3);
            if has_failed {
                answer_next(&mut world, Some("unavailable"));
            }
            let old = world.claims(web).remove(0);
            world.report(&old, TaskState::Failed);
            world.run_for(Duration::from_secs(60));
            assert_eq!(running_images(&world, web), ["web:1"], "after an exit");
            assert_ne!(world.claims(web)[0].id, old.id);

            let node = world.claims(web)[0].node.unwrap();
            world.fail_node(node.bits());
            world.run_for(Duration::from_secs(60));
            assert_eq!(running_images(&world, web), ["web:1"], "after a failover");
            assert_ne!(world.claims(web)[0].node, Some(node));

            if status(&world, web).state == UpdateState::Updating {
                let order = orders(&world).remove(0);
                answer(&mut world, order, None);
                world.run_for(Duration::from_secs(60));
                assert_eq!(running_images(&world, web), ["web:3"]);
            }
        }
    }
}

#[test]
fn a_slot_that_was_empty_at_the_update_starts_with_the_new_image() {
    let (mut world, web) = single();
    world.scale(web, 0);
    world.run_for(Duration::from_secs(10));
    world.change(web, |spec| {
        spec.mode = ServiceMode::Replicated { replicas: 1 };
        Arc::make_mut(&mut spec.task).container.image = reference(2);
    });
    world.converge();
    assert_eq!(running_images(&world, web), ["web:2"]);
}

#[test]
fn a_spare_goes_to_the_node_with_the_previous_version() {
    let (mut world, web) = single();
    let spare = answer_next(&mut world, None);
    for version in 2..8 {
        update(&mut world, web, version);
        answer_next(&mut world, None);
        assert_eq!(answer_next(&mut world, None), spare, "version {version}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// `World` also compares every incremental plan with a fresh one.
    #[test]
    fn any_history_ends_updated_and_with_two_copies(replicas in 0_u32..6, steps in any::<[(u8, u8); 12]>()) {
        let mode = if replicas == 0 { ServiceMode::Global } else { ServiceMode::Replicated { replicas } };
        let (mut world, web) = cluster(NODES, mode);
        for (step, value) in steps {
            let node = 2 + u128::from(value % 3);
            match step % 6 {
                0 => update(&mut world, web, value % 4),
                1 => world.fail_node(node),
                2 => world.record_heartbeat(node),
                3 => drop(answer_next(&mut world, Some("unreachable"))),
                _ => drop(answer_next(&mut world, None)),
            }
            world.converge();
        }
        (1..=NODES).for_each(|node| world.record_heartbeat(node));
        world.converge();
        let old = world.claims(web);
        update(&mut world, web, 9);
        assert_eq!(world.claims(web), old, "nothing stops before the pull");
        for _ in 0..NODES * 2 {
            answer_next(&mut world, None);
        }
        assert_eq!(status(&world, web).state, UpdateState::Completed);
        let mut copies = world.state.image(&reference(9)).unwrap().holders.clone();
        copies.extend(world.claims(web).iter().filter_map(|task| task.node));
        assert!(copies.len() >= COPIES);
        assert!(world.state.service(web).unwrap().prefetches.is_empty());
    }
}
