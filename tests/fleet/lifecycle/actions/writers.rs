//! Writes that do not arrive through the application's port.

use std::{
    fs,
    sync::mpsc::{self, RecvTimeoutError},
    thread,
    time::Duration,
};

use crate::lifecycle::{
    ledger::SETTINGS,
    model::{BOTH, UPLOADS},
    stack::{DATABASE_MOUNT, VOLUMES},
    world::{Effect, World},
};

const EXEC_PAUSE: Duration = Duration::from_millis(700);

/// Writes to both volumes from their containers, and to one from its host.
pub(super) fn exec(world: &mut World) -> Option<Effect> {
    let revision = world.stack.serving()?;
    write_by_exec(world, "shop_app", "/uploads");
    write_by_exec(world, &format!("shop_{}", revision.database), DATABASE_MOUNT);
    let volume = world.random.pick(&BOTH);
    let name = format!("{}.host", world.step_number());
    fs::write(world.volume(volume).unwrap().directory.join(&name), "kept").unwrap();
    world.ledger.own.insert(name);
    Some(world.unchanged())
}

/// Replaces a file twice, with an editor and with an upload. Every version must stay.
pub(super) fn edit_file(world: &mut World) -> Option<Effect> {
    world.stack.revision()?;
    let file = format!("{}:{SETTINGS}", VOLUMES[UPLOADS]);
    let lines = [
        format!("env VISUAL='cp {SETTINGS}' bramble volume files edit {file}"),
        format!("bramble volume cp {SETTINGS} {file}"),
    ];
    for (index, line) in lines.iter().enumerate() {
        let size = 2 * world.step_number() + index;
        world.site.project.write(SETTINGS, &"x".repeat(size));
        if !world.perform(line).may_be_undone {
            world.ledger.own.insert(format!("{size}B {SETTINGS}"));
        }
    }
    Some(world.unchanged())
}

/// Returns the path of the new file.
pub(super) fn write_by_exec(world: &mut World, service: &str, directory: &str) -> String {
    let name = format!("{}.exec", world.ledger.own.len());
    let path = format!("{directory}/{name}");
    world.run(&format!("bramble exec {service} sh -c 'echo kept >{path}'"));
    world.ledger.own.insert(name);
    path
}

/// Keeps writing to the database's volume with `exec` while `action` runs.
pub(super) fn exec_during<T>(world: &mut World, action: impl FnOnce(&mut World) -> T) -> T {
    let service = format!("shop_{}", world.stack.serving().unwrap().database);
    let step = world.step_number();
    let mut command = world.site.project.command("sh");
    let script = format!("echo kept >{DATABASE_MOUNT}/$NAME && echo written");
    command.args(["-c", &format!("exec timeout 5 bramble exec {service} sh -c \"{script}\"")]);
    let (running, ended) = mpsc::channel::<()>();
    let writer = thread::spawn(move || {
        let attempts =
            (0..).take_while(|_| ended.recv_timeout(EXEC_PAUSE) == Err(RecvTimeoutError::Timeout));
        let names = attempts.map(|attempt| format!("{step}-{attempt}.exec"));
        let write =
            |name: &String| command.env("NAME", name).output().unwrap().stdout == b"written\n";
        Vec::from_iter(names.filter(write))
    });
    let result = action(world);
    drop(running);
    world.ledger.own.extend(writer.join().unwrap());
    result
}
