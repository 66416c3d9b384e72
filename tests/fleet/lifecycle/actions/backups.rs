//! Each kind of backup, and restores into a cluster that has all its nodes.

use std::ops::RangeInclusive;

use super::maintenance::wait_until_unused;
use crate::{
    lifecycle::{
        catalog::{Backup, Kind},
        model::{BOTH, DATABASE, Volume},
        stack::{Stack, VOLUMES},
        world::{Effect, World},
    },
    offsite::site::REPOSITORY,
};

pub(super) fn back_up_volumes(world: &mut World) -> Option<Effect> {
    world.stack.complete()?;
    for volume in BOTH {
        let name = VOLUMES[volume];
        if world.perform(&format!("bramble volume backup {name} --now")).may_be_undone {
            continue;
        }
        let output = world.printed("stderr");
        let file = output.split([' ', ':', '/']).find(|word| word.ends_with(".zst"));
        world.record_backup(Kind::Stored, file.expect("the backup's name"), &[volume]);
    }
    Some(world.unchanged())
}

pub(super) fn download(world: &mut World) -> Option<Effect> {
    let volume = world.random.pick(&BOTH);
    world.volume(volume)?;
    let can_dump = volume == DATABASE && world.layout.has_dumps && world.stack.serving().is_some();
    let is_dump = can_dump && world.random.percent(50);
    let (form, option) = if is_dump { ("dump", "") } else { ("tar", " --files") };
    let file = format!("step-{}.{form}.zst", world.step_number());
    let line = format!("bramble volume backup {} --to {file}{option}", VOLUMES[volume]);
    if !world.perform(&line).may_be_undone {
        world.record_backup(Kind::Downloaded, &file, &[volume]);
    }
    Some(world.unchanged())
}

pub(super) fn back_up_stack(world: &mut World) -> Option<Effect> {
    world.stack.complete()?;
    if !world.perform("bramble stack backup shop").may_be_undone {
        record_printed(world, Kind::Stack);
    }
    Some(world.unchanged())
}

/// A lab cannot replicate, so the policy only backs up, and must not promise a failover.
pub(super) fn protect(world: &mut World) -> Option<Effect> {
    world.stack.complete()?;
    if world.random.percent(50) {
        world.run("bramble stack protect shop --yes --detach --schedule @yearly");
        world.run("bramble stack unprotect shop");
    }
    world.perform("bramble stack protect shop --yes --schedule @yearly");
    record_printed(world, Kind::Stack);
    world.refuse("bramble stack test-failover shop", "cannot fail over");
    Some(world.unchanged())
}

pub(super) fn back_up_offsite(world: &mut World) -> Option<Effect> {
    world.stack.complete()?;
    let line = if world.is_offsite_enabled {
        "bramble offsite run".to_owned()
    } else {
        world.load_missing_images(&["restic"]);
        offsite("enable --schedule @yearly --keep 1000")
    };
    // The leader would repeat an interrupted backup at a time that the model does not know.
    if world.perform(&line).may_be_undone {
        world.wait_for_application();
        world.run(&line);
    }
    world.is_offsite_enabled = true;
    record_printed(world, Kind::Offsite);
    Some(world.unchanged())
}

pub(super) fn restore_newest(world: &mut World, volume: Volume) -> Option<Effect> {
    let backup = world.newest_backup(|backup| backup.volumes == [volume])?;
    restore_volume(world, &backup)
}

pub(super) fn restore_any(world: &mut World) -> Option<Effect> {
    let backup = world.any_backup(|backup| backup.volumes.len() == 1)?;
    restore_volume(world, &backup)
}

pub(super) fn restore_latest(world: &mut World) -> Option<Effect> {
    world.stack.complete()?;
    let volume = world.random.pick(&BOTH);
    let id = world.volume(volume)?.id;
    let first = *latest_steps(world, &id)?.start();
    let line = format!("bramble volume restore {} --latest --stop", VOLUMES[volume]);
    let effect = world.overwrite(&line, &[volume]);
    // The schedule may have added a backup just before the command looked.
    world.review_stored_backups();
    Some(effect.rewinds(&[volume], first..=*latest_steps(world, &id).unwrap().end()))
}

pub(super) fn restore_stack(world: &mut World) -> Option<Effect> {
    let (backup, line) = stack_restore(world)?;
    let shared = if world.has_other_writer() { " --replace shop_uploads" } else { "" };
    let effect = world.overwrite(&format!("{line} --overwrite{shared}"), &BOTH);
    world.previous = None;
    Some(effect.leaves(Stack::Running(backup.stack.revision()?)).rewinds(&BOTH, backup.steps))
}

/// Restores the stack under another name, which must not affect the original.
pub(super) fn restore_copy(world: &mut World) -> Option<Effect> {
    world.stack.serving()?;
    let (backup, line) = stack_restore(world)?;
    world.run(&format!("{line} --as copy"));
    let listing = world.until("the copy lists its photos", || {
        let output = world.site.project.shell("bramble exec copy_app app list");
        output.status.success().then(|| String::from_utf8(output.stdout).unwrap())
    });
    let data = world.client.parse(&listing);
    assert!(world.model.had(&data, backup.steps), "the copy's [rows, files] are {data:?}");
    world.run("bramble stack rm copy");
    wait_until_unused(world, "copy");
    // The copy's worker has fetched messages too.
    world.audit();
    world.write_off(|place| place.entry.is_none() && place.volume.starts_with("copy"));
    Some(world.perform("bramble volume rm copy.pgdata copy_uploads"))
}

pub(super) fn restore_offsite(world: &mut World) -> Option<Effect> {
    let backup = world.any_backup(|backup| backup.kind == Kind::Offsite)?;
    let volumes = world.random.pick(&[&BOTH[..], &BOTH[..], &BOTH[..1], &BOTH[1..]]);
    if world.layout.has_dumps && volumes.contains(&DATABASE) {
        world.stack.complete()?;
    }
    world.load_missing_images(&["restic"]);
    let mut line = offsite(&format!("restore --backup {} --overwrite", backup.name));
    line.extend(volumes.iter().map(|&volume| format!(" --volume {}", VOLUMES[volume])));
    line += &node_option(world, volumes);
    Some(world.overwrite(&line, volumes).rewinds(volumes, backup.steps))
}

pub(super) fn offsite(arguments: &str) -> String {
    format!("bramble offsite {arguments} {REPOSITORY} --key-file disk/key")
}

/// The steps in which the newest stored backup of a volume was taken. Returns `None` if `--latest`
/// may ask the owner to choose, because that is the first backup of a volume that was created again.
pub(super) fn latest_steps(world: &World, id: &str) -> Option<RangeInclusive<usize>> {
    let stored = world.backups.iter().filter(|backup| backup.kind == Kind::Stored);
    let own = stored.clone().filter(|backup| backup.ids == [id] && !backup.is_rolled_back);
    let volumes = &own.clone().next()?.volumes;
    let is_successor = stored.clone().any(|other| other.volumes == *volumes && other.ids != [id]);
    if is_successor && own.clone().filter(|backup| !backup.is_dump()).count() < 2 {
        return None;
    }
    let first = own.clone().map(|backup| *backup.steps.start()).max()?;
    Some(first..=own.map(|backup| *backup.steps.end()).max()?)
}

pub(super) fn record_printed(world: &mut World, kind: Kind) {
    let output = world.printed("stdout");
    world.record_backup(kind, output.lines().last().expect("the backup's name"), &BOTH);
}

fn restore_volume(world: &mut World, backup: &Backup) -> Option<Effect> {
    // Only the database's service knows how to load a dump.
    if backup.is_dump() {
        world.stack.complete()?;
    }
    let (name, node) = (VOLUMES[backup.volumes[0]], node_option(world, &backup.volumes));
    let option = if backup.kind == Kind::Stored { "--backup " } else { "" };
    let line = format!("bramble volume restore {name} {option}{} --stop{node}", backup.name);
    Some(world.overwrite(&line, &backup.volumes).rewinds(&backup.volumes, backup.steps.clone()))
}

/// Keeps a deleted volume beside the other one, because the database may mount both.
fn node_option(world: &World, volumes: &[Volume]) -> String {
    let nodes = BOTH.map(|volume| world.volume(volume).map(|placed| placed.node));
    if volumes.iter().all(|&volume| nodes[volume].is_some()) {
        return String::new();
    }
    format!(" --node board{}", nodes.into_iter().flatten().next().unwrap_or(2))
}

/// Chooses a backup of the whole stack, and returns it with the command that restores it.
fn stack_restore(world: &mut World) -> Option<(Backup, String)> {
    let has_offsite = world.is_offsite_enabled;
    let backup = world.any_backup(|backup| {
        backup.kind == Kind::Stack || (backup.kind == Kind::Offsite && has_offsite)
    })?;
    let option = if backup.kind == Kind::Offsite { " --offsite" } else { "" };
    let line = format!("bramble stack restore shop --backup {}{option}", backup.name);
    Some((backup, line))
}
