//! Returns to the data in the trash or in a checkpoint.

use crate::{
    lifecycle::{
        model::{BOTH, Rewind, Source, UPLOADS},
        stack::{Stack, VOLUMES},
        world::{Effect, World, text},
    },
    trash::undo_command,
};

/// Above the name of any upload by the client.
const FIRST_OWN_PHOTO: usize = 1_000_000_000;

/// The application must run, because only its data shows whether an interrupted undo took effect.
pub(super) fn restore_entry(world: &mut World) -> Option<Effect> {
    world.stack.serving()?;
    let entry = world.undoable.clone()?;
    for (&volume, earlier) in &entry.volumes {
        world.volume(volume).filter(|now| now.id == earlier.id && now.node == earlier.node)?;
    }
    world.previous = None;
    // If the entry's command returned data that had been rolled back, this rejects that data again.
    if world.rolled_back.iter().any(|&step| step < entry.step) {
        world.rolled_back.extend(entry.step..=world.step_number());
    }
    let volumes = Vec::from_iter(entry.volumes.keys().copied());
    let keeps_definition = world.random.percent(25);
    let option = match volumes.len() {
        _ if keeps_definition => "--data-only",
        1 => "--partial",
        _ => "",
    };
    let line = format!("bramble trash restore {} {option}", entry.id);
    let stack = if keeps_definition { world.stack } else { Stack::Running(entry.revision) };
    let mut effect = world.overwrite(&line, &volumes).leaves(stack);
    effect.rewinds.push(Rewind { volumes, source: Source::Trash(entry.states.clone()) });
    effect.overwrite.as_mut().unwrap().source = Some(entry);
    Some(effect)
}

/// The model knows the checkpoint only in the step after its update.
pub(super) fn roll_back_with_data(world: &mut World) -> Option<Effect> {
    if !world.follows("update") {
        return None;
    }
    let previous = world.previous.take()?;
    let update = world.step_number() - 1;
    world.rolled_back.extend([update, update + 1]);
    let effect = world.overwrite("bramble stack rollback shop --with-data --yes", &BOTH);
    Some(effect.leaves(Stack::Running(previous)).rewinds(&BOTH, update..=update))
}

/// Deletes and restores a photo, which must not affect the others. The model does not track this
/// one, because a scheduled backup may run while it is missing.
pub(super) fn delete_photo(world: &mut World) -> Option<Effect> {
    world.stack.serving()?;
    let name = (FIRST_OWN_PHOTO + world.step_number()).to_string();
    let volume = VOLUMES[UPLOADS];
    let file = format!("{volume}:{name}.photo");
    world.site.project.write("own.photo", &format!("{name}\n"));
    world.run(&format!("bramble volume cp own.photo {file}"));
    world.run(&format!("bramble volume files rm {file}"));
    let advice = world.printed("stderr");
    let undo = undo_command(&advice);
    world.run(&format!("bramble volume files ls -q {volume}:"));
    assert!(!world.printed("stdout").contains(&format!("{name}.photo\n")), "{file} still exists");
    world.run(undo);
    world.run(&format!("bramble volume files cat {file}"));
    assert_eq!(world.printed("stdout").trim(), name);
    Some(world.unchanged())
}

/// Deletes one entry, and sometimes all others too. Live data must not be affected.
pub(super) fn empty_trash(world: &mut World) -> Option<Effect> {
    let id = text(&world.trash().last()?["ID"]);
    world.undoable.take_if(|entry| entry.id == id);
    world.run(&format!("bramble trash rm {id}"));
    world.write_off(|place| place.entry.as_ref() == Some(&id));
    if world.random.percent(30) {
        world.undoable = None;
        world.run("bramble trash empty --yes");
        world.write_off(|place| place.entry.is_some());
    }
    assert!(world.trash().iter().all(|entry| entry["ID"] != id), "entry {id} is still listed");
    Some(world.unchanged())
}
