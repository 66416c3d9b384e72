//! Prunes, moves, drains, power cuts and mistakes.

use crate::lifecycle::{
    catalog::Kind,
    model::{BOTH, EMPTY, Volume},
    stack::{Stack, VOLUMES},
    world::{Effect, NODES, World, text},
};

/// Every prune on every node. Only the volumes of a removed stack may go.
pub(super) fn prune(world: &mut World) -> Option<Effect> {
    BOTH.into_iter().find_map(|volume| world.volume(volume))?;
    let is_removed = world.stack == Stack::Removed;
    if is_removed {
        wait_until_unused(world, "shop");
    }
    for node in NODES {
        world.site.project.node = node;
        world.run("docker system prune --all --volumes --force");
        world.run("docker volume prune --filter all=true --force");
    }
    world.write_off(|place| place.entry.is_none() && place.volume.starts_with("notes"));
    let images =
        [("postgres", !is_removed), ("app", !is_removed), ("restic", world.is_offsite_enabled)];
    for (image, is_needed) in images {
        assert!(!is_needed || world.has_image(image), "a prune deleted the image {image}");
    }
    Some(if is_removed { deleted(world) } else { world.unchanged() })
}

pub(super) fn remove_volumes(world: &mut World) -> Option<Effect> {
    let exist = || BOTH.into_iter().all(|volume| world.volume(volume).is_some());
    (world.stack == Stack::Removed && exist()).then(|| {
        wait_until_unused(world, "shop");
        world.run(&format!("bramble volume rm {}", VOLUMES.join(" ")));
        deleted(world)
    })
}

/// Waits until the nodes have deleted the containers of a removed stack.
pub(super) fn wait_until_unused(world: &World, stack: &str) {
    world.lab().wait("the stack's containers are deleted", || {
        world.list("/bramble/volumes").iter().all(|volume| {
            !volume["Name"].as_str().unwrap().starts_with(stack) || volume["Users"][0].is_null()
        })
    });
}

pub(super) fn move_volume(world: &mut World) -> Option<Effect> {
    world.stack.complete()?;
    let volume = world.random.pick(&BOTH);
    let node = other_node(world, world.volume(volume)?.node);
    Some(move_to(world, volume, node))
}

pub(super) fn move_all(world: &mut World, node: u8) -> Option<Effect> {
    world.stack.complete()?;
    for volume in BOTH {
        if world.volume(volume).unwrap().node != node {
            move_to(world, volume, node);
        }
    }
    Some(world.unchanged())
}

/// Drains a volume's node, and sometimes moves the volume away before the node returns.
pub(super) fn drain(world: &mut World) -> Option<Effect> {
    world.stack.serving()?;
    let volume = world.random.pick(&BOTH);
    let node = world.volume(volume)?.node;
    let id = world.get(&format!("/nodes/board{node}"))["ID"].take();
    world.run(&format!("bramble node update --availability drain board{node}"));
    let is_empty = || world.live_tasks().iter().all(|task| task["NodeID"] != id);
    world.lab().wait("the node's tasks end", is_empty);
    if world.random.percent(50) {
        let destination = other_node(world, node);
        move_to(world, volume, destination);
    }
    Some(world.perform(&format!("bramble node update --availability active board{node}")))
}

pub(super) fn power_cut(world: &mut World) -> Option<Effect> {
    world.stack.revision()?;
    world.power_cycle(&NODES);
    world.wait_until_idle();
    Some(world.unchanged())
}

/// Commands that would destroy data without consent, or with bad input.
pub(super) fn refusals(world: &mut World) -> Option<Effect> {
    world.stack.serving()?;
    let name = world.random.pick(&VOLUMES);
    world.refuse(&format!("bramble volume rm {name}"), "in use");
    world.refuse(&format!("bramble volume discard {name}"), "available");
    world.run(&format!("bramble volume backup {name} --files --to bad.tar.zst"));
    world.refuse(&format!("bramble volume restore {name} bad.tar.zst"), "--stop");
    world.run("truncate --size=-20 bad.tar.zst");
    world.refuse(&format!("bramble volume restore {name} bad.tar.zst --stop"), "truncated");
    if world.backups.iter().any(|backup| backup.kind == Kind::Stored) {
        // After a cluster restore, the name also belongs to the lost target.
        let volumes = world.list("/bramble/volumes?all=1");
        let target = volumes.iter().find(|it| it["Name"] == "backups" && it["Status"] == "ready");
        let id = text(&target.expect("the target is listed")["ID"]);
        world.refuse(&format!("bramble volume rm {id}"), "--delete-backups");
    }
    if let Some(backup) =
        world.newest_backup(|backup| backup.kind == Kind::Stack && !backup.is_expiring)
    {
        world
            .refuse(&format!("bramble stack restore shop --backup {}", backup.name), "--overwrite");
    }
    Some(world.unchanged())
}

pub(super) fn other_node(world: &mut World, node: u8) -> u8 {
    world.random.pick(&Vec::from_iter(NODES.into_iter().filter(|other| *other != node)))
}

fn move_to(world: &mut World, volume: Volume, node: u8) -> Effect {
    let effect = world.perform(&format!("bramble volume move {} board{node}", VOLUMES[volume]));
    let found = world.volume(volume).unwrap().node;
    assert!(effect.may_be_undone || found == node, "the volume is on board{found}");
    effect
}

fn deleted(world: &mut World) -> Effect {
    world.write_off(|place| place.entry.is_none() && VOLUMES.contains(&place.volume.as_str()));
    let are_gone = || BOTH.into_iter().all(|volume| world.volume(volume).is_none());
    world.lab().wait("the volumes are no longer listed", are_gone);
    world.unchanged().rewinds(&BOTH, EMPTY)
}
