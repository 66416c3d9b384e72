//! Destroyed nodes, what `bramble rehearse` predicts for them, and the manual's recovery.

use jiff::Timestamp;
use serde_json::Value;

use super::{
    backups::{latest_steps, offsite},
    maintenance::other_node,
};
use crate::lifecycle::{
    catalog::{Backup, Kind},
    model::{BOTH, DATABASE, EMPTY, Volume},
    stack::{TARGET, VOLUMES},
    world::{Effect, NODES, World, text},
};

/// A volume that is lost with its node.
struct Loss {
    volume: Volume,
    id: String,
    /// The backup that the rehearsal counts on.
    backup: Option<Backup>,
}

pub(super) fn rehearse(world: &mut World) -> Option<Effect> {
    world.stack.complete()?;
    for node in NODES {
        predict(world, node);
    }
    Some(world.unchanged())
}

pub(super) fn destroy_any_node(world: &mut World) -> Option<Effect> {
    let node = world.random.pick(&NODES);
    destroy_node(world, node)
}

pub(super) fn destroy_database_node(world: &mut World) -> Option<Effect> {
    destroy_node(world, world.volume(DATABASE)?.node)
}

pub(super) fn destroy_cluster(world: &mut World) -> Option<Effect> {
    let backup = world.newest_backup(|backup| backup.kind == Kind::Offsite)?;
    NODES.into_iter().for_each(|node| erase(world, node));
    NODES.into_iter().for_each(|node| world.lab_command("start", node));
    wait_for_managers(world);
    (world.previous, world.is_offsite_enabled) = (None, false);
    // From here on, no acknowledged upload may be lost.
    let effect = world.unchanged();
    world.load_missing_images(&["restic"]);
    world.run(&offsite(&format!("restore --backup {}", backup.name)));
    // The model does not record whether the backup has the gallery.
    world.gallery = None;
    if world.list("/bramble/stacks").iter().any(|stack| stack["Name"] == "gallery") {
        world.run("bramble stack rm gallery");
    }
    Some(effect.leaves(backup.stack).rewinds(&BOTH, backup.steps))
}

/// Replaces a node with a blank one, and recovers what the rehearsal promised.
fn destroy_node(world: &mut World, node: u8) -> Option<Effect> {
    world.stack.serving()?;
    world.site.project.node = other_node(world, node);
    let losses = predict(world, node);
    let id = text(&world.get(&format!("/nodes/board{node}"))["ID"]);
    erase(world, node);
    let is_down = || world.get(&format!("/nodes/{id}"))["Status"]["State"] == "down";
    world.lab().wait("the node is down", is_down);
    // From here on, no acknowledged upload may be lost.
    let effect = world.unchanged();
    world.run(&format!("docker node rm --force {id}"));
    world.lab_command("start", node);
    wait_for_managers(world);
    world.load_missing_images(&["postgres", "app", "restic"]);
    world.review_stored_backups();
    let effect = recover(world, &losses, effect);
    discard_other_losses(world);
    Some(effect)
}

/// Gives up the lost volumes of removed applications. Until then, off-site backups are incomplete.
fn discard_other_losses(world: &mut World) {
    for volume in world.list("/bramble/volumes?all=1") {
        if volume["Status"] == "lost" && !VOLUMES.contains(&text(&volume["Name"]).as_str()) {
            world.run(&format!("bramble volume discard {}", volume["ID"]));
        }
    }
}

fn recover(world: &mut World, losses: &[Loss], mut effect: Effect) -> Effect {
    let stored_steps = |loss: &Loss| {
        loss.backup.as_ref().filter(|backup| backup.is_on_target())?;
        Some((loss.volume, latest_steps(world, &loss.id)?))
    };
    let stored: Option<Vec<_>> = losses.iter().map(stored_steps).collect();
    if let Some(stored) = stored {
        world.run("bramble volume restore --latest --stack shop");
        let rewind = |effect: Effect, (volume, steps)| effect.rewinds(&[volume], steps);
        return stored.into_iter().fold(effect, rewind);
    }
    // The database comes last, because it may need the uploads to load its dump.
    for Loss { volume, backup, .. } in losses.iter().rev() {
        let name = VOLUMES[*volume];
        world.run(&match backup {
            None => format!("bramble volume discard {name}"),
            Some(Backup { kind: Kind::Offsite, name: backup, .. }) => {
                offsite(&format!("restore --backup {backup} --volume {name}"))
            }
            Some(backup) => format!("bramble volume restore {name} --backup {}", backup.name),
        });
        let steps = backup.as_ref().map_or(EMPTY, |backup| backup.steps.clone());
        effect = effect.rewinds(&[*volume], steps);
    }
    effect
}

/// Checks a rehearsal against the model: it names exactly the volumes on the node, and for each
/// the time of the newest backup that is stored elsewhere.
fn predict(world: &mut World, node: u8) -> Vec<Loss> {
    let survives = |backup: &Backup| {
        backup.kind == Kind::Offsite
            || (backup.kind == Kind::Stored && node != TARGET && !backup.is_rolled_back)
    };
    let placed = BOTH.map(|volume| world.volume(volume).unwrap());
    let known = placed.each_ref().map(|placed| {
        world.newest_backup(|backup| survives(backup) && backup.ids.contains(&placed.id))
    });
    world.run(&format!("bramble rehearse --lose board{node} --format json"));
    let rehearsal: Value = serde_json::from_str(&world.printed("stdout")).unwrap();
    world.review_stored_backups();
    let mut losses = Vec::new();
    for volume in BOTH {
        let name = VOLUMES[volume];
        let mut entries = rehearsal["volumes"].as_array().unwrap().iter();
        let entry = entries.find(|entry| entry["name"] == name);
        assert_eq!(entry.is_some(), placed[volume].node == node, "the rehearsal misplaces {name}");
        let Some(entry) = entry else { continue };
        let reported = text(&entry["backup"]).parse().ok().map(Timestamp::as_second);
        let second = |step: usize| world.step_starts.get(step).map(|start| start.as_second());
        if let Some(known) = &known[volume] {
            assert!(reported >= second(*known.steps.start()), "the rehearsal overlooks {known:?}");
        }
        let backup = reported.map(|time| {
            let found = world.newest_backup(|backup| {
                let end = second(backup.steps.end() + 1).unwrap_or(i64::MAX);
                let is_in_range = (second(*backup.steps.start()).unwrap()..=end).contains(&time);
                is_in_range && survives(backup) && backup.volumes.contains(&volume)
            });
            found.unwrap_or_else(|| panic!("the rehearsal counts a backup of {name} that is lost"))
        });
        losses.push(Loss { volume, id: placed[volume].id.clone(), backup });
    }
    losses
}

fn erase(world: &mut World, node: u8) {
    world.note(format!("# board{node} loses its power and its disk"));
    world.lab().wipe(node);
    // A killed node keeps its sockets, and could deliver an earlier response once it has restarted.
    world.client.finish_upload();
    world.undoable = None;
    world.write_off(|place| place.hostname == format!("board{node}"));
    if let Some(gallery) = &mut world.gallery {
        gallery.backup.take_if(|_| node == TARGET);
    }
    world.backups.retain(|backup| node != TARGET || !backup.is_on_target());
}

/// The next fault needs a cluster that survives the loss of a manager.
fn wait_for_managers(world: &World) {
    world.lab().wait_until_ready();
    world.lab().wait("all nodes are managers", || {
        world.list("/nodes").iter().all(|node| node["ManagerStatus"]["Reachability"] == "reachable")
    });
}
