use std::sync::Arc;

use crate::{
    Command, Labels, Migration, MigrationPhase, MigrationStep, Slot, Version, Volume,
    VolumeCommand, VolumeCopy, VolumeId, VolumeReport, VolumeState, VolumeSurvey, VolumeUser,
    Volumes, format,
    sample::{at, node_id},
};

fn copy(number: u128) -> VolumeCopy {
    VolumeCopy {
        id: VolumeId::from_random(number),
        name: format!("v{number}"),
        epoch: 5,
        labels: Labels::from([("k".to_owned(), "v".to_owned())]),
        is_shared: number == 1,
        is_mount: number == 2,
        is_empty: number == 3,
        fingerprint: 6,
    }
}

fn catalog() -> Volumes {
    let mut catalog = Volumes::default();
    catalog.survey = Arc::new(VolumeSurvey {
        version: Version(7),
        names: ["v1".into()].into(),
        retired: [].into(),
        caches: [].into(),
        inputs: [].into(),
        has_installed_data: false,
    });
    catalog.surveyed_at = at(8);
    catalog.answers.insert(node_id(1), Version(7));
    for (number, state, phase) in [
        (1, VolumeState::Ready, Some(MigrationPhase::Stopping)),
        (2, VolumeState::New { options: copy(2).labels }, Some(MigrationPhase::Copying)),
        (3, VolumeState::Adopted, Some(MigrationPhase::Copied)),
        (4, VolumeState::Missing, None),
    ] {
        catalog.put(Volume {
            copy: copy(number),
            version: Version(9),
            node: node_id(1),
            hostname: "pi".to_owned(),
            state,
            users: [VolumeUser { service: "db".to_owned(), slot: Slot::Replica(1) }].into(),
            is_superseded: true,
            last_epoch: 10,
            migration: phase.map(|phase| Migration { started: Version(11), to: node_id(2), phase }),
            migration_error: "e".to_owned(),
            ..Volume::default()
        });
    }
    catalog
}

/// Fields and variants may only be appended, which leaves these bytes readable.
#[test]
fn stored_volumes_and_commands_stay_readable() {
    let (id, node, version) = (copy(1).id, node_id(2), Version(3));
    let (copies, failures) = (vec![copy(1)], [(id, "e".to_owned())].into());
    let step = |step| VolumeCommand::StepMigration { started: version, step };
    let commands = [
        VolumeCommand::Track,
        VolumeCommand::Report(VolumeReport { node, seen: version, copies, failures }),
        VolumeCommand::Remove { id, version },
        VolumeCommand::Use { id, replaces: Some(copy(2).id) },
        VolumeCommand::Discard { id },
        VolumeCommand::StartMigration { ids: [id].into(), to: node },
        step(MigrationStep::Copy),
        step(MigrationStep::Commit),
        step(MigrationStep::Abort("e".to_owned())),
    ];
    let value = (commands.map(Command::Volume).to_vec(), catalog());
    let pairs = include_str!("stored.hex").split_whitespace();
    let stored: Vec<u8> = pairs.map(|pair| u8::from_str_radix(pair, 16).unwrap()).collect();
    let current = format::encode(&value);
    assert!(format::decode_strict(&stored) == Ok(value), "the encoding is now {current:02x?}");
}

#[test]
fn a_lost_bind_mount_can_be_restored_supplied_or_discarded() {
    let bind = VolumeCopy { name: "/srv".to_owned(), ..VolumeCopy::default() };
    let remedy = Volume { copy: bind, ..Volume::default() }.remedy();
    for command in ["restore /srv --latest", "use /srv --node NODE", "discard /srv"] {
        assert!(remedy.contains(command), "{remedy}");
    }
}
