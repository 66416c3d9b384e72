use std::{collections::BTreeSet, sync::Arc, time::Duration};

use bramble_cluster::{
    Command, Digest, Image, ImageReference, Labels, Mount, MountKind, NodeId, ServiceMode,
    ServiceSpec, TaskState, VOLUME_LABEL,
};
use proptest::prelude::*;

use super::{
    Rehearsal, rehearse,
    survival::{Verdict, survival},
};
use crate::world::{MIB, World, id, spec};

fn without(world: &World, numbers: &[u128]) -> Rehearsal {
    let lost = numbers.iter().map(|number| id(*number)).collect();
    rehearse(&world.state, &world.sessions.voters, world.sessions.leader, world.now, &lost)
}

fn moves(rehearsal: &Rehearsal) -> Vec<(&str, NodeId, NodeId)> {
    rehearsal.moves.iter().map(|it| (it.origin.task.as_str(), it.origin.node, it.to)).collect()
}

fn with_volume(name: &str) -> ServiceSpec {
    let mut spec = spec(name, 1);
    let (labels, options) = (Labels::new(), Labels::new());
    let kind = MountKind::Volume { name: "data".into(), labels, no_copy: false, options };
    let mount = Mount { kind, target: "/data".to_owned(), is_read_only: false };
    Arc::make_mut(&mut spec.task).container.mounts.push(mount);
    spec
}

#[test]
fn a_rehearsal_predicts_the_failover_without_changing_the_cluster() {
    let mut world = World::new(3);
    let web = world.create(spec("web", 3));
    let mut global_spec = spec("everywhere", 1);
    global_spec.mode = ServiceMode::Global;
    world.create(global_spec);
    world.converge();
    let before = world.state.clone();
    let rehearsal = without(&world, &[3]);
    assert_eq!(world.state, before);
    assert!(rehearsal.has_quorum);
    assert_eq!(moves(&rehearsal).len(), 1);
    let ends: Vec<&str> = rehearsal.ends.iter().map(|it| it.task.as_str()).collect();
    assert_eq!((ends, rehearsal.waits.len()), (vec!["everywhere on pi-3"], 0));
    // The real failover matches the simulation.
    world.fail_node(3);
    world.converge();
    let moved = world.claims(web).into_iter().find(|task| task.created > before.version());
    assert_eq!(rehearsal.moves[0].to, moved.and_then(|task| task.node).expect("the task moved"));
}

#[test]
fn an_already_down_manager_does_not_count_towards_quorum() {
    let mut world = World::new(3);
    assert_eq!(world.sessions.voters.len(), 3);
    world.fail_node(3);
    world.converge();
    let rehearsal = without(&world, &[2]);
    assert_eq!((rehearsal.managers_left, rehearsal.has_quorum), (1, false));
}

#[test]
fn an_unschedulable_task_has_a_reason() {
    let mut world = World::new(2);
    let mut large = spec("large", 2);
    Arc::make_mut(&mut large.task).resources.reserved_memory_bytes = 700 * MIB;
    world.create(large);
    world.converge();
    let rehearsal = without(&world, &[2]);
    assert_eq!(rehearsal.waits.len(), 1);
    let reason = &rehearsal.waits[0].reason;
    assert!(
        reason.contains("insufficient memory on 1 node (needs 700 MiB, 324 MiB free)"),
        "{reason}"
    );
}

#[test]
fn data_on_a_lost_node_is_named_and_its_service_waits_unless_it_may_leave() {
    let mut world = World::new(2);
    let service = world.create(with_volume("db"));
    world.converge();
    let node = world.claims(service)[0].node.expect("the node exists");
    let lost = BTreeSet::from([node]);
    let rehearse_with_two =
        |world: &World| rehearse(&world.state, &[id(1), id(2)].into(), id(1), world.now, &lost);
    // One of two managers is not a majority.
    let rehearsal = rehearse_with_two(&world);
    assert!(!rehearsal.has_quorum && rehearsal.moves.is_empty());
    assert_eq!(rehearsal.waits[0].reason, "it cannot be rescheduled without a quorum");
    let other = if node == id(1) { id(2) } else { id(1) };
    let rehearse_with_one =
        |world: &World| rehearse(&world.state, &[other].into(), other, world.now, &lost);
    let rehearsal = rehearse_with_one(&world);
    assert_eq!(rehearsal.waits[0].reason, "volume data exists only on its node");
    let volume = &rehearsal.volumes[0];
    assert_eq!((volume.name.as_str(), volume.service.as_str(), volume.node), ("data", "db", node));
    world.change(service, |spec| {
        spec.labels.insert(VOLUME_LABEL.to_owned(), "leave".to_owned());
    });
    let rehearsal = rehearse_with_one(&world);
    assert_eq!(rehearsal.moves[0].without.as_deref(), Some("data"));
}

#[test]
fn an_image_that_only_a_lost_node_has_is_named() {
    let mut world = World::new(2);
    let digest = Digest::from_bytes([7; 32]);
    let image = Image {
        digest,
        names: BTreeSet::from(["docker.io/library/whoami:latest".to_owned()]),
        size: 1,
        holders: BTreeSet::new(),
        named_at: world.now,
    };
    world.apply(vec![Command::ReportImages { node: id(2), images: vec![image] }]);
    let mut web = spec("web", 2);
    let name = "whoami".to_owned();
    Arc::make_mut(&mut web.task).container.image = ImageReference { name, digest: Some(digest) };
    world.create(web);
    world.converge();
    assert_eq!(without(&world, &[2]).images, ["whoami"]);
}

#[test]
fn survival_accounts_for_data_and_quorum() {
    let mut world = World::new(3);
    let mut cache = with_volume("cache");
    cache.labels.insert(VOLUME_LABEL.to_owned(), "leave".to_owned());
    let [single, spread, cache, idle] =
        [spec("single", 1), spec("spread", 3), cache, spec("idle", 0)].map(|it| world.create(it));
    world.converge();
    let found = survival(&world.state, &world.sessions.voters, id(1), world.now);
    assert_eq!(found[&single].verdict, Verdict::Survives, "{found:?}");
    assert_eq!(found[&cache].verdict, Verdict::LosesData, "{found:?}");
    assert!(!found.contains_key(&idle));

    world.change(cache, |spec| spec.labels.clear());
    world.converge();
    let found = survival(&world.state, &world.sessions.voters, id(1), world.now);
    assert!(found[&cache].reason.ends_with("the only copy of data is unavailable."), "{found:?}");

    world.fail_node(3);
    world.converge();
    let found = survival(&world.state, &world.sessions.voters, id(1), world.now);
    assert!(found[&single].reason.ends_with("without a quorum."), "{found:?}");
    assert_eq!(found[&spread].verdict, Verdict::Survives, "{found:?}");
}

#[test]
fn a_crashed_service_still_depends_on_the_node_with_its_data() {
    let mut world = World::new(3);
    let service = world.create(with_volume("db"));
    world.converge();
    let claims = world.claims(service);
    world.report(&claims[0], TaskState::Failed);
    let found = survival(&world.state, &world.sessions.voters, id(1), world.now);
    assert_eq!(found[&service].verdict, Verdict::Stops, "{found:?}");
}

proptest! {
    #[test]
    fn a_service_predicted_to_survive_runs_after_the_loss(
        services in prop::collection::vec((1u32..4, 0u64..900, any::<bool>()), 1..5),
        lost in 2u128..4,
    ) {
        let mut world = World::new(3);
        for (number, (replicas, memory, has_volume)) in services.into_iter().enumerate() {
            let name = format!("service-{number}");
            let mut spec = if has_volume { with_volume(&name) } else { spec(&name, replicas) };
            Arc::make_mut(&mut spec.task).resources.reserved_memory_bytes = memory * MIB;
            world.create(spec);
        }
        world.converge();
        let found = survival(&world.state, &world.sessions.voters, world.sessions.leader, world.now);
        world.fail_node(lost);
        world.converge();
        for (service, survival) in found.iter().filter(|(_, it)| it.verdict == Verdict::Survives) {
            let runs = world.state.tasks_of(*service).any(|task| world.state.runs(task));
            prop_assert!(runs, "{}", survival.reason);
        }
    }

    /// Each task of a lost node is reported exactly once, and none moves to a lost node.
    #[test]
    fn every_task_of_a_lost_node_is_accounted_for(
        nodes in 1u128..6,
        services in prop::collection::vec((0u32..6, 0u64..600, any::<bool>(), any::<bool>()), 0..5),
        lost in prop::collection::btree_set(1u128..6, 0..4),
    ) {
        let mut world = World::new(nodes);
        for (number, (replicas, memory, is_global, has_volume)) in services.into_iter().enumerate() {
            let name = format!("service-{number}");
            let mut spec = if has_volume { with_volume(&name) } else { spec(&name, replicas) };
            if is_global {
                spec.mode = ServiceMode::Global;
            }
            Arc::make_mut(&mut spec.task).resources.reserved_memory_bytes = memory * MIB;
            world.create(spec);
        }
        world.converge();
        world.advance_clock(Duration::from_secs(1));
        let lost: Vec<u128> = lost.into_iter().filter(|number| *number <= nodes).collect();
        let rehearsal = without(&world, &lost);
        let is_lost = |node: NodeId| lost.iter().any(|number| id(*number) == node);
        let running = world.state.tasks().values().filter(|task| super::is_current(task));
        let mut expected: Vec<String> = running
            .filter(|task| task.node.is_some_and(is_lost))
            .filter_map(|task| Some(super::task_location(&world.state, task)?.task))
            .collect();
        let moves = rehearsal.moves.iter().map(|it| &it.origin);
        let locations = moves.chain(rehearsal.waits.iter().map(|it| &it.origin)).chain(&rehearsal.ends);
        let mut reported: Vec<String> =
            locations.filter(|location| is_lost(location.node)).map(|location| location.task.clone()).collect();
        expected.sort();
        reported.sort();
        prop_assert_eq!(reported, expected);
        prop_assert!(!rehearsal.moves.iter().any(|it| is_lost(it.to)));
        prop_assert!(lost.is_empty() || rehearsal.managers >= rehearsal.managers_left);
    }
}
