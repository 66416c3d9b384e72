//! Other applications: a gallery that shares the uploads, and one from a store.

use serde_json::json;

use super::{maintenance::wait_until_unused, writers::write_by_exec};
use crate::{
    app_store::AppStore,
    lifecycle::{
        model::UPLOADS,
        stack::{Gallery, GalleryBackup, Revision, VOLUMES},
        world::{Effect, World},
    },
};

const NOTES: &str = r#"name: notes
services:
  app:
    image: app
    command: [sleep, 1d]
    volumes: ["/DATA/AppData/$AppID/files:/uploads"]
x-casaos: {main: app, version: "1.0"}
"#;

/// Deploys the gallery, and backs it up.
pub(super) fn share(world: &mut World, is_writer: bool) -> Option<Effect> {
    world.stack.serving().filter(|_| world.gallery.is_none())?;
    let mut service = Revision::FIRST.worker(world.layout);
    if !is_writer {
        service["command"] = json!(["sleep", "1d"]);
        service["volumes"] = json!(["uploads:/uploads:ro"]);
    }
    let uploads = json!({ "external": true, "name": VOLUMES[UPLOADS] });
    let file = json!({ "services": { "viewer": service }, "volumes": { "uploads": uploads } });
    world.site.project.write("gallery/compose.yaml", &file.to_string());
    world.run("bramble stack deploy -c gallery/compose.yaml gallery");
    world.run("bramble stack backup gallery");
    let name = world.printed("stdout").lines().last().expect("the backup's name").to_owned();
    let backup = Some(GalleryBackup { name, step: world.step_number() });
    world.gallery = Some(Gallery { is_writer, backup });
    Some(world.unchanged())
}

pub(super) fn unshare(world: &mut World) -> Option<Effect> {
    world.gallery.take()?;
    world.run("bramble stack rm gallery");
    Some(world.unchanged())
}

/// The uploads return to the gallery's backup only if the owner names them.
pub(super) fn restore_gallery(world: &mut World, names_uploads: bool) -> Option<Effect> {
    world.stack.complete()?;
    let GalleryBackup { name, step } = world.gallery.as_ref()?.backup.clone()?;
    let line = format!("bramble stack restore gallery --backup {name} --overwrite");
    if !names_uploads {
        return Some(world.perform(&line));
    }
    let line = format!("{line} --replace {}", VOLUMES[UPLOADS]);
    Some(world.overwrite(&line, &[UPLOADS]).rewinds(&[UPLOADS], step..=step))
}

/// Installs, updates, removes and reinstalls an application. Its volume stays for later steps.
pub(super) fn install(world: &mut World) -> Option<Effect> {
    world.stack.serving()?;
    let stack = format!("notes{}", world.step_number());
    let store = AppStore::start(world.lab());
    let mut written = Vec::new();
    for version in ["1", "2"] {
        let entry = NOTES.replace("1d", &format!("{version}d")).replace("1.0", version);
        store.publish("notes", &entry);
        world.run("bramble app search --refresh");
        world.run(&match version {
            "1" => format!("bramble app install notes --name {stack} --yes"),
            _ => format!("bramble stack update {stack} --yes --monitor 1s"),
        });
        written.push(write_by_exec(world, &format!("{stack}_app"), "/uploads"));
    }
    world.run(&format!("bramble stack rm {stack}"));
    world.run(&format!("bramble app install notes --name {stack} --yes"));
    world.run(&format!("bramble exec {stack}_app cat {}", written.join(" ")));
    world.run(&format!("bramble stack rm {stack}"));
    wait_until_unused(world, &stack);
    Some(world.unchanged())
}
