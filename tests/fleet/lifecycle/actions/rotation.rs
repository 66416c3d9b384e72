//! Backs up until backups expire, and then prunes their data.

use std::collections::BTreeSet;

use super::backups::{back_up_stack, record_printed};
use crate::{
    lifecycle::{
        catalog::Kind,
        model::UPLOADS,
        stack::{KEEP, Storage, TARGET, VOLUMES},
        world::{Effect, World, text},
    },
    target_directory::{TargetDirectory, verify_and_prune},
};

/// The command that the step's fault hits.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Focus {
    Expiry,
    Pruning,
}

pub(super) fn rotate(world: &mut World, focus: Focus) -> Option<Effect> {
    world.stack.serving().filter(|_| world.layout.storage == Storage::Expiring)?;
    let target = TargetDirectory::on(world.lab(), TARGET);
    let first = change_and_back_up(world);
    // An earlier restore may have shrunk a volume, which suspends retention.
    for name in VOLUMES {
        world.run(&format!("bramble volume backup {name} --now --accept-shrink"));
    }
    // Most of this backup's new data is in no other backup.
    let second = change_and_back_up(world);
    let mut packs = BTreeSet::new();
    for _ in 0..KEEP {
        packs.extend(target.packs(&second));
        change_and_back_up(world);
    }
    match focus {
        Focus::Expiry => back_up_stack(world).unwrap(),
        Focus::Pruning if world.has_fault() => {
            world.perform(&format!("bramble volume verify-backups {}", VOLUMES[UPLOADS]))
        }
        Focus::Pruning => world.unchanged(),
    };
    if world.was_interrupted() {
        world.wait_for_application();
        change_and_back_up(world);
    }
    world.note("# verify and prune the backups of both volumes".to_owned());
    for name in VOLUMES {
        verify_and_prune(&world.site.project, name);
    }
    let list = world.get("/bramble/backups/files").to_string();
    for file in [first, second] {
        assert!(!list.contains(&file), "{file} has not expired: {list}");
    }
    assert!(packs.iter().any(|pack| !pack.exists()), "none of {packs:?} was pruned");
    Some(world.unchanged())
}

/// Rewrites a file among the uploads, backs up the stack, and returns the backup of the uploads.
fn change_and_back_up(world: &mut World) -> String {
    let path = world.volume(UPLOADS).unwrap().directory.join("cache");
    world.run(&format!("dd if=/dev/urandom of={} bs=4k count=32 conv=notrunc", path.display()));
    world.run("bramble stack backup shop");
    record_printed(world, Kind::Stack);
    let name = &world.backups.last().unwrap().name;
    let listed = world.stack_backups("shop");
    let backup = listed.iter().find(|backup| backup["Name"] == *name).expect("the new backup");
    let mut volumes = backup["Volumes"].as_array().unwrap().iter();
    text(&volumes.find(|volume| volume["Name"] == VOLUMES[UPLOADS]).unwrap()["File"])
}
