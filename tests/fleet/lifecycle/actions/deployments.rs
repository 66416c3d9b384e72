//! Changes to the stack. None of them may change its data.

use serde_json::json;

use super::writers::exec_during;
use crate::lifecycle::{
    stack::{Revision, Stack},
    world::{Effect, World},
};

const UPDATE: &str = "bramble stack update shop -c own/compose.yaml --yes --monitor 3s";

pub(super) fn deploy(world: &mut World) -> Option<Effect> {
    (world.stack == Stack::Removed).then(|| {
        world.load_missing_images(&["postgres", "app"]);
        apply(world, edited(world, Revision::FIRST))
    })
}

pub(super) fn edit(world: &mut World) -> Option<Effect> {
    Some(apply(world, edited(world, world.stack.complete()?)))
}

pub(super) fn slow_shutdown(world: &mut World) -> Option<Effect> {
    let revision = edited(world, world.stack.complete()?);
    Some(apply(world, Revision { stops_slowly: true, ..revision }))
}

pub(super) fn rename_database(world: &mut World) -> Option<Effect> {
    Some(apply(world, renamed(world, world.stack.complete()?)))
}

/// The old service would keep running on the data.
pub(super) fn rename_without_prune(world: &mut World) -> Option<Effect> {
    write(world, renamed(world, world.stack.complete()?));
    world.refuse("bramble stack deploy -c own/compose.yaml shop", "--prune");
    Some(world.unchanged())
}

pub(super) fn remove_database(world: &mut World) -> Option<Effect> {
    Some(apply(world, Revision { has_database: false, ..world.stack.complete()? }))
}

pub(super) fn add_database(world: &mut World) -> Option<Effect> {
    let revision = world.stack.revision().filter(|revision| !revision.has_database)?;
    Some(apply(world, Revision { has_database: true, ..revision }))
}

pub(super) fn toggle_worker(world: &mut World) -> Option<Effect> {
    let revision = world.stack.complete()?;
    Some(apply(world, Revision { has_worker: !revision.has_worker, ..revision }))
}

/// Breaks one service and drops another, with `--rollback`.
pub(super) fn failed_deploy(world: &mut World) -> Option<Effect> {
    let revision = Revision { has_worker: false, ..edited(world, world.stack.serving()?) };
    let mut file = revision.compose(world.layout);
    file["services"]["app"]["command"] = json!(["/missing"]);
    world.site.project.write("own/compose.yaml", &file.to_string());
    world.note(format!("# compose.yaml: {revision:?}, with an app that cannot start"));
    world.previous = None;
    let line = "bramble stack deploy -c own/compose.yaml --prune --rollback shop";
    if world.has_fault() {
        assert!(world.perform(line).may_be_undone, "a broken deployment succeeded");
    } else {
        world.refuse(line, "rolled back");
    }
    Some(world.unchanged())
}

pub(super) fn update(world: &mut World) -> Option<Effect> {
    let revision = edited(world, world.stack.serving()?);
    write(world, revision);
    let effect = exec_during(world, |world| world.perform(UPDATE));
    world.previous = world.stack.revision().filter(|_| !effect.may_be_undone);
    Some(effect.leaves(Stack::Running(revision)))
}

/// The new version destroys the rows and files, accepts uploads for a moment, and exits.
pub(super) fn bad_update(world: &mut World) -> Option<Effect> {
    let mut file = edited(world, world.stack.serving()?).compose(world.layout);
    let script = "psql -U postgres -c 'delete from photos'; rm /uploads/*.photo; httpd -p 8000 -h /www; sleep 0.5; exit 1";
    file["services"]["app"]["command"] = json!(["sh", "-c", script]);
    world.site.project.write("own/compose.yaml", &file.to_string());
    world.previous = None;
    exec_during(world, |world| {
        if world.has_fault() {
            assert!(world.perform(UPDATE).may_be_undone, "a broken update succeeded");
        } else if world.has_other_writer() {
            world.refuse(UPDATE, "needs a decision");
            world.wait_until_idle();
        } else {
            world.refuse(UPDATE, "data were restored");
        }
    });
    Some(world.unchanged())
}

/// Removes the image of a checkpoint. The rollback must then leave the stack and its data alone.
pub(super) fn remove_image(world: &mut World) -> Option<Effect> {
    let revision = edited(world, world.stack.serving()?);
    let dockerfile = format!("FROM app\nLABEL edition={}\n", revision.edition);
    world.site.project.write("earlier/Dockerfile", &dockerfile);
    // A deployment refuses an image that an earlier update has replaced.
    let image = format!("earlier{}", revision.edition);
    world.run(&format!("docker build -t {image} earlier"));
    let mut file = revision.compose(world.layout);
    file["services"]["app"]["image"] = json!(image);
    world.site.project.write("own/compose.yaml", &file.to_string());
    world.run("bramble stack deploy -c own/compose.yaml shop");
    write(world, revision);
    world.run(UPDATE);
    world.previous = None;
    world.refuse(&format!("docker rmi {image}"), "checkpoint");
    world.run(&format!("docker rmi --force {image}"));
    world.refuse("bramble stack rollback shop --with-data --yes", &image);
    Some(world.unchanged().leaves(Stack::Running(revision)))
}

pub(super) fn rollback(world: &mut World) -> Option<Effect> {
    let previous = world.previous.take()?;
    Some(world.perform("bramble stack rollback shop").leaves(Stack::Running(previous)))
}

pub(super) fn stop(world: &mut World) -> Option<Effect> {
    let Stack::Running(revision) = world.stack else { return None };
    Some(world.perform("bramble stack stop shop").leaves(Stack::Stopped(revision)))
}

pub(super) fn start(world: &mut World) -> Option<Effect> {
    let Stack::Stopped(revision) = world.stack else { return None };
    Some(world.perform("bramble stack start shop").leaves(Stack::Running(revision)))
}

pub(super) fn restart(world: &mut World) -> Option<Effect> {
    let revision = world.stack.revision()?;
    Some(world.perform("bramble stack restart shop").leaves(Stack::Running(revision)))
}

pub(super) fn remove_stack(world: &mut World) -> Option<Effect> {
    world.stack.revision().filter(|_| world.gallery.is_none())?;
    world.previous = None;
    Some(world.perform("bramble stack rm shop").leaves(Stack::Removed))
}

fn edited(world: &World, revision: Revision) -> Revision {
    Revision { edition: world.step_number(), stops_slowly: false, ..revision }
}

fn renamed(world: &World, revision: Revision) -> Revision {
    let database = if revision.database == "db" { "postgres" } else { "db" };
    Revision { database, ..edited(world, revision) }
}

fn write(world: &mut World, revision: Revision) {
    world.site.project.write("own/compose.yaml", &revision.compose(world.layout).to_string());
    world.note(format!("# compose.yaml: {revision:?}"));
}

fn apply(world: &mut World, revision: Revision) -> Effect {
    write(world, revision);
    let effect = world.perform("bramble stack deploy -c own/compose.yaml --prune shop");
    world.previous = world.stack.revision().filter(|_| !effect.may_be_undone);
    effect.leaves(Stack::Running(revision))
}
