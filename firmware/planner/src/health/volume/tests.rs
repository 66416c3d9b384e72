use std::sync::Arc;

use bramble_cluster::{
    Command, Constraint, ConstraintOperator, CopyId, Labels, Mount, MountKind,
    REPLICATION_AVAILABLE, REPLICATION_LABEL, ReplicationCommand, ReplicationSecret,
    ReplicationStep as Step, ServiceId, Version, VolumeCommand, VolumeCopy, VolumeId, VolumeReport,
    format::SchemaCapabilities,
};

use super::*;
use crate::{
    health::{Kind, of_volume},
    rehearsal::{Rehearsal, rehearse},
    why::why_task,
    world::{MIB, World, admission, id, spec},
};

const VOLUME: VolumeId = VolumeId::from_random(5);
const FIRST: CopyId = CopyId::from_random(1);
const SIZE: u64 = 64 * MIB;

fn volume(world: &World) -> &Volume {
    world.state.volumes().get(VOLUME).unwrap()
}

fn step(world: &mut World, step: Step) {
    let epoch = volume(world).replication.as_ref().unwrap().epoch;
    world.apply(vec![Command::Volume(step.at(VOLUME, epoch))]);
}

#[track_caller]
fn expect(world: &World, condition: Condition, kind: Option<Kind>, text: &str) {
    let found = Condition::of(&world.state, volume(world)).unwrap();
    assert!(found.0 == condition && found.1.contains(text), "{found:?}");
    assert_eq!(of_volume(&world.state, volume(world)).map(|it| it.kind), kind);
}

/// The service `db` runs on `pi-2`, and its volume syncs to `pi-3`.
fn syncing() -> (World, ServiceId) {
    let (mut world, mut db) = (World::new(3), spec("db", 1));
    for mut node in [1, 2, 3].map(admission) {
        node.description.capabilities = SchemaCapabilities::own().clone();
        node.description
            .engine_labels
            .insert(REPLICATION_LABEL.into(), REPLICATION_AVAILABLE.into());
        world.apply(vec![Command::AdmitNode(Box::new(node))]);
    }
    let kind = MountKind::Volume {
        name: "data".into(),
        labels: Labels::new(),
        no_copy: false,
        options: Labels::new(),
    };
    Arc::make_mut(&mut db.task).container.mounts.push(Mount {
        target: "/data".into(),
        is_read_only: false,
        kind,
    });
    let service = world.create(db);
    world.apply(vec![Command::Volume(VolumeCommand::Track)]);
    for node in [1, 2, 3].map(id) {
        let copy = VolumeCopy { id: VOLUME, name: "data".into(), ..VolumeCopy::default() };
        let (seen, copies) =
            (world.state.version(), Vec::from_iter((node == id(2)).then_some(copy)));
        world.apply(vec![Command::Volume(VolumeCommand::Report(VolumeReport {
            node,
            seen,
            copies,
            ..VolumeReport::default()
        }))]);
    }
    assert_eq!(Condition::of(&world.state, volume(&world)), None);
    world.apply(vec![
        ReplicationCommand::Enable { id: VOLUME, version: Version(0), size: SIZE }.into(),
    ]);
    expect(&world, Condition::Converting, None, "on pi-2");
    step(&mut world, Step::Convert);
    step(&mut world, Step::Imported { copy: FIRST, secret: ReplicationSecret::default() });
    expect(&world, Condition::Mounting, None, "on pi-2");
    world.settle();
    let why = why_task(&world.state, world.now, &world.claims(service)[0]);
    assert!(why.answer.contains("waits for volume data, which is being mounted"), "{why:?}");
    step(&mut world, Step::Claim(FIRST));
    step(&mut world, Step::Mounted(FIRST));
    expect(&world, Condition::Degraded, Some(Kind::VolumeDegraded), "no second copy");
    step(&mut world, Step::Place(id(3)));
    step(&mut world, Step::Register { node: id(3), copy: CopyId::from_random(2), size: SIZE });
    world.converge();
    (world, service)
}

fn without(world: &World, voters: &[u128], lost: u128) -> Rehearsal {
    rehearse(
        &world.state,
        &voters.iter().copied().map(id).collect(),
        id(1),
        world.now,
        &[id(lost)].into(),
    )
}

#[test]
fn the_condition_follows_the_copies() {
    let (mut world, service) = syncing();
    expect(&world, Condition::Syncing, Some(Kind::VolumeDegraded), "from pi-2 to pi-3");
    step(&mut world, Step::Add(FIRST));
    expect(&world, Condition::Healthy, None, "pi-2 (primary) and pi-3");
    let why = why_task(&world.state, world.now, &world.claims(service)[0]);
    assert_eq!(why.facts[0].text, "has the primary copy of its volume data");
    step(&mut world, Step::Fail { node: id(3), reason: "I/O\nerror".into() });
    expect(&world, Condition::Degraded, Some(Kind::VolumeDegraded), "pi-3 failed: I/O error");
    world.fail_node(2);
    world.settle();
    expect(
        &world,
        Condition::Unavailable,
        Some(Kind::VolumeUnavailable),
        "--node pi-3 --accept-loss",
    );
    world.apply(vec![ReplicationCommand::Promote { id: VOLUME, node: id(3) }.into()]);
    expect(&world, Condition::FailingOver, Some(Kind::VolumeUnavailable), "to pi-3");
}

#[test]
fn a_rehearsal_fails_over_only_to_a_current_copy_with_a_quorum() {
    let (mut world, service) = syncing();
    let check = |rehearsal: &Rehearsal, is_available: bool, text: &str| {
        let outcome = &rehearsal.replicated[&VOLUME];
        assert!(
            outcome.is_available == is_available && outcome.text.contains(text),
            "{rehearsal:?}"
        );
    };
    let stale = without(&world, &[1, 2, 3], 2);
    check(&stale, false, "the copy on pi-3 is not in sync");
    assert_eq!((stale.moves.len(), stale.waits.len()), (0, 1));
    step(&mut world, Step::Add(FIRST));
    let moved = without(&world, &[1, 2, 3], 2);
    check(&moved, true, "fails over to pi-3");
    assert!(moved.volumes.is_empty() && moved.waits.is_empty(), "{moved:?}");
    assert_eq!((moved.moves[0].to, &moved.moves[0].without), (id(3), &None));
    check(&without(&world, &[1, 2, 3], 3), true, "stays on pi-2");
    check(&without(&world, &[2], 2), false, "without a quorum");
    check(&without(&world, &[3], 3), false, "blocks writes");
    assert!(without(&world, &[1, 2, 3], 1).replicated.is_empty());
    let pin = Constraint {
        attribute: "node.hostname".into(),
        operator: ConstraintOperator::Equal,
        value: "pi-2".into(),
    };
    world.change_task(service, |task| task.placement.constraints.push(pin));
    world.converge();
    check(&without(&world, &[1, 2, 3], 2), false, "cannot run on pi-3");
}

#[test]
fn a_volume_whose_copies_have_both_failed_is_unavailable() {
    let (mut world, _) = syncing();
    step(&mut world, Step::Add(FIRST));
    for node in [2, 3].map(id) {
        step(&mut world, Step::Fail { node, reason: "disk error".into() });
    }
    step(&mut world, Step::Nominate(Some(id(3))));
    expect(&world, Condition::Unavailable, Some(Kind::VolumeUnavailable), "disk error");
}
