//! Whatever a command replaces returns from the trash, and that can be undone in turn.

mod extended;

use crate::{disk_volumes::LoopDisk, project::Project};

const FILES: &str = "bramble volume files";
const CAUSES: &str = "bramble trash ls --format '{{.Application}} {{.Cause}}'";
const VOLUMES: &str = "../1/data/volumes";

/// The command that an output recommends for an undo. It prints its own advice to standard output.
#[track_caller]
fn advice(output: &str) -> String {
    format!("{} 2>&1", undo_command(output))
}

/// The `trash restore` command that an output recommends.
pub(crate) fn undo_command(output: &str) -> &str {
    let command = output.split('`').find(|text| text.starts_with("bramble trash restore"));
    command.unwrap_or_else(|| panic!("no advice in: {output}"))
}

fn define(project: &Project, keys: &str) {
    let policy = "deploy: {update_config: {monitor: 1s}, restart_policy: {delay: 100ms}}";
    let app = format!("image: busybox, volumes: ['rows:/rows', 'files:/files'], {policy}, {keys}");
    let volumes = "volumes: {rows: {}, files: {}}";
    project.write("compose.yaml", &format!("services: {{app: {{{app}}}}}\n{volumes}"));
}

fn exec(project: &Project, line: &str) -> String {
    project.run(&format!("bramble exec shop_app sh -c '{line}'"))
}

#[tier::core]
fn a_restore_is_undone_with_its_revision_and_a_failed_undo_keeps_the_entry() {
    let project = &Project::new(1);
    let state = || exec(project, "echo $VERSION $(cat /files/a /rows/a)");
    define(project, "environment: [VERSION=1]");
    project.run("bramble stack deploy shop");
    exec(project, "echo saved | tee /files/a /rows/a");
    project.run("bramble stack backup shop --to safe:");
    define(project, "environment: [VERSION=2]");
    project.run("bramble stack deploy shop");
    let inode = exec(project, "echo newer >/files/a; echo newer >/rows/a; stat -c %i /rows/a");
    let undo = advice(&project.run("bramble stack restore shop --overwrite 2>&1"));
    assert_eq!(state(), "1 saved saved");
    assert_eq!(project.run(CAUSES), "shop restore");
    exec(project, "echo later >/rows/a");

    // The first volume is switched, and the second cannot be renamed.
    let second = format!("{VOLUMES}/shop_rows/data");
    let blocked = format!("trap 'chattr -i {second}' EXIT; chattr +i {second} && {undo}");
    project.refused(&blocked, "shop_rows: cannot replace the volume's files");
    project.await_output("docker service ls", "1/1");
    assert_eq!(state(), "1 saved later");
    let read = "bramble trash cat $(bramble trash ls -q):a --volume shop_files";
    assert_eq!(project.run(read), "newer");

    let redo = advice(&project.run(&undo));
    assert_eq!(state(), "2 newer newer");
    assert_eq!(exec(project, "stat -c %i /rows/a"), inode, "nothing was copied");
    assert_eq!(project.run(CAUSES), "shop undo");
    project.run(&redo);
    assert_eq!(state(), "1 saved later");

    project.run("bramble volume backup shop_rows --to rows.tar");
    let undo = advice(&project.run("bramble volume restore shop_rows rows.tar --stop 2>&1"));
    project.run("bramble stack deploy shop");
    project.refused(&undo, "may not suit the data in shop_files");
    assert_eq!(state(), "2 saved later");
    project.refused("bramble trash empty", "--yes");
    project.run("bramble trash empty --yes");
    assert_eq!(project.run(&format!("ls -A {VOLUMES}")), "safe\nshop_files\nshop_rows");
}

#[tier::core]
fn the_work_of_a_failed_trial_returns_and_excluded_files_stay() {
    let project = &Project::new(1);
    define(project, "environment: [VERSION=1]");
    project.run("bramble stack deploy shop");
    exec(project, "mkdir /files/media; touch /files/media/film /rows/old");
    define(project, "command: sh -c 'echo fetched >/rows/mail; exit 1'");
    let update = "bramble stack update shop -c compose.yaml --exclude /files/media";
    let output = project.refused(update, "shop_rows is in the trash, with 1 file added");
    let restored = output.lines().find(|line| line.starts_with("the rollback restored "));
    assert!(restored.is_some_and(|line| line.contains("shop_rows")), "{output}");
    assert_eq!(project.run(CAUSES), "shop failed-update");
    let state = || exec(project, "echo $VERSION /files/media/* /rows/*");
    assert_eq!(state(), "1 /files/media/film /rows/old");
    let redo = advice(&project.run(&format!("{} --data-only", advice(&output))));
    assert_eq!(state(), "1 /files/media/film /rows/mail /rows/old");
    project.run(&redo);
    assert_eq!(state(), "1 /files/media/film /rows/old");
}

#[tier::core]
fn deleted_and_overwritten_files_return_on_every_kind_of_volume() {
    let project = &Project::new(1);
    let host = tempfile::tempdir().unwrap();
    let bind = host.path().join("bind").display().to_string();
    let disk = LoopDisk::plug_in(project, "disk");
    project.run(&format!(
        "mkdir {bind} && docker volume create -o type=ext4 -o device={} disk && \
         bramble service create --name shop_app --mount src=plain,dst=/plain \
         --mount src=disk,dst=/disk --mount type=bind,src={bind},dst=/bind busybox",
        disk.path
    ));
    project.write("new", "new\n");
    for (volume, top) in [("plain", "/plain"), ("disk", "/disk"), (&bind, "/bind")] {
        exec(project, &format!("cd {top}; mkdir -p a/b; echo old >a/b/c; chown -R 70 a"));
        let state = || exec(project, &format!("cd {top}; echo $(cat a/b/c; stat -c %u a a/b/c)"));
        let undo = advice(&project.run(&format!("bramble volume cp new {volume}:a/b/c 2>&1")));
        let redo = advice(&project.run(&undo));
        assert_eq!(state(), "old 70 70");
        project.run(&redo);
        let undo = advice(&project.run(&format!("{FILES} rm -r {volume}:a 2>&1")));
        assert_eq!(state(), "");
        project.run(&undo);
        assert_eq!(state(), "new 70 70");
        let undo = advice(&project.run(&format!("{FILES} rm {volume}:a/b/c 2>&1")));
        project.run(&format!("{FILES} rm -r {volume}:a && {undo}"));
        assert_eq!(state(), "new 70 70");
        project.run("bramble trash empty --yes");
        project.run(&format!("{FILES} rm -r --permanent {volume}:a"));
        assert_eq!(project.run("bramble trash ls -q"), "");
        assert_eq!(exec(project, &format!("ls -A {top} | grep -v lost+found; true")), "");
    }

    // No service uses this volume, so its node restores it without an operation.
    project.run("bramble volume cp new idle:first && bramble volume backup idle --to idle.tar");
    project.run("bramble volume cp new idle:second");
    let undo = advice(&project.run("bramble volume restore idle idle.tar 2>&1"));
    assert_eq!(project.run(&format!("{FILES} ls -q idle:")), "first");
    project.await_output("bramble volume ls", "idle");
    project.run(&undo);
    assert_eq!(project.run(&format!("{FILES} ls -q idle:")), "first\nsecond");
}

#[tier::core]
fn a_database_is_replaced_while_its_application_is_stopped_and_keeps_its_journal() {
    let project = &Project::new(1);
    let live = format!("{VOLUMES}/app/data");
    project.run(&format!(
        "docker volume create app && sqlite3 other.db 'create table t as select 1' && \
         sqlite3 {live}/db 'pragma journal_mode=wal' '.dbconfig no_ckpt_on_close on' \
         'create table t as select 2' && test -s {live}/db-wal && \
         docker run -d --name app -v app:/app busybox sh -c 'exec sleep 1d </app/db'"
    ));
    let await_open = || project.await_output("docker exec app readlink /proc/1/fd/0", "/app/db");
    let state = || {
        await_open();
        project.run(&format!(
            "docker exec app readlink /proc/1/fd/0; sqlite3 {live}/db 'select * from t'"
        ))
    };
    await_open();
    let output = project.run("bramble volume cp other.db app:db 2>&1");
    assert_eq!(state(), "/app/db\n1");
    project.run(&advice(&output));
    assert_eq!(state(), "/app/db\n2");
}

#[tier::core]
fn a_database_is_deleted_renamed_and_restored_with_its_journal() {
    let project = &Project::new(1);
    let live = format!("{VOLUMES}/app/data");
    project.run(
        "docker volume create --label bramble.backup=@yearly --label bramble.backup.to=safe: app",
    );
    project.run(&format!(
        "mkdir {live}/s && sqlite3 {live}/s/db 'pragma journal_mode=wal' \
         '.dbconfig no_ckpt_on_close on' 'create table t as select 2' && \
         bramble volume backup app --now && docker run -d --name app --stop-timeout 0 -v app:/app \
         busybox sh -c 'mkdir -p /app/s; exec sleep 1d <>/app/s/db'"
    ));
    let await_open = || {
        project.await_output("docker exec app sh -c 'echo $(readlink /proc/1/fd/0).'", "/app/s/db.")
    };
    let change = |command: &str| {
        let output = project.run(&format!("{command} 2>&1"));
        await_open();
        output
    };
    await_open();
    change(&advice(&change(&format!("{FILES} rm app:s/db"))));
    change(&format!("{FILES} mv app:s/db /moved"));
    change(&format!("{FILES} restore app:s/db --overwrite"));
    change(&format!("{FILES} mv app:s /t"));
    for path in ["moved", "t/db"] {
        assert_eq!(project.run(&format!("sqlite3 {live}/{path} 'select * from t'")), "2");
    }
}

#[tier::core]
fn only_a_file_that_is_updated_in_place_restarts_its_application() {
    let project = &Project::new(1);
    project.run(
        "echo new > new && docker run -d --name app --stop-timeout 0 -v app:/app busybox sh -c \
         'cd /app; mkdir -p s; touch conf; echo start >>starts; exec sleep 1d 3<conf 4>>log <>s/db'",
    );
    let starts_after = |command: &str| {
        project.run(command);
        project
            .await_output("docker exec app sh -c 'echo $(readlink /proc/1/fd/0).'", "/app/s/db.");
        project.run("docker exec app cat /app/starts").lines().count()
    };
    assert_eq!(starts_after("true"), 1);
    assert_eq!(starts_after(&format!("bramble volume cp new app:conf && {FILES} rm app:log")), 1);
    assert_eq!(starts_after("bramble volume cp new app:s/db"), 2);
    assert_eq!(project.run("docker exec app cat /proc/1/fd/0"), "new");
    assert_eq!(starts_after(&format!("{FILES} rm -r app:s")), 3);
}

#[tier::core]
fn every_copy_of_a_database_has_the_rows_in_its_journal() {
    let project = &Project::new(1);
    project.run(&format!(
        "docker volume create app && sqlite3 {VOLUMES}/app/data/db 'pragma journal_mode=wal' \
         '.dbconfig no_ckpt_on_close on' 'create table t as select 2' && \
         docker run -d --name app --stop-timeout 0 -v app:/app busybox sleep 1d"
    ));
    let rows = |path: &str| project.run(&format!("sqlite3 {path} 'select * from t'"));
    project.run("bramble volume cp app:db copied:");
    project.run("bramble volume cp app: whole");
    assert_eq!(project.run("bramble volume cp app:db - 2>warning | tar -t"), "db");
    assert!(project.run("cat warning").contains("lacks the changes"));
    project.run("bramble volume clone app cloned --from-path db --to-path a/b");
    project.run("bramble volume cp app:db local.db && bramble volume cp local.db uploaded:");
    for path in ["copied/data/db", "cloned/data/a/b", "uploaded/data/local.db"] {
        assert_eq!(rows(&format!("{VOLUMES}/{path}")), "2", "{path}");
    }
    assert_eq!(project.run("docker exec app echo resumed"), "resumed");

    // The journal of the first download must not be applied to the second.
    project.run(&format!("sqlite3 {VOLUMES}/app/data/db 'insert into t values (3)'"));
    project.run("test -s local.db-wal && bramble volume cp app:db local.db");
    assert_eq!(rows("local.db"), "2\n3");
    project.run("test -s whole/db-wal && bramble volume cp app: whole");
    assert_eq!(rows("whole/db"), "2\n3");
}

#[tier::core]
fn a_change_of_only_a_journal_is_undone_with_its_database() {
    let project = &Project::new(1);
    let live = format!("{VOLUMES}/app/data");
    let write = |text: &str| {
        project.run(&format!(
            "printf 'SQLite format 3\\000{text} ' >{live}/db; echo {text} >{live}/db-wal"
        ))
    };
    let state = || project.run(&format!("echo $(cat {live}/db* | tail -c +17)"));
    project.run(
        "echo other >other && docker run -d --name app --stop-timeout 0 -v app:/app busybox sleep 1d",
    );
    for command in [
        "files rm app:db-wal",
        "files mv app:db-wal moved",
        "files mv app:moved db-journal",
        "cp other app:db-wal",
        "cp other app:db-journal",
    ] {
        write("old");
        let output = project.run(&format!("bramble volume {command} 2>&1"));
        assert!(output.contains("were restarted"), "{command}: {output}");
        write("new");
        let newer = state();
        let redo = advice(&project.run(&advice(&output)));
        assert_eq!(state(), "old old", "{command}");
        project.run(&redo);
        assert_eq!(state(), newer, "{command}");
        project.run(&format!("rm -f {live}/db-journal"));
    }
}

#[tier::core]
fn a_container_that_was_stopped_for_a_change_starts_after_a_power_cut() {
    let project = &Project::new(1);
    // The container ignores the stop signal, so the copy waits until the power is cut.
    project.write(
        "app.sh",
        "trap 'touch /app/stopping' TERM; echo run >>/app/runs\nwhile :; do sleep 0.1; done",
    );
    project.run("docker run -d --name app --stop-signal TERM --stop-timeout 100 -v app:/app busybox sh -c \"$(cat app.sh)\"");
    project.await_output("docker exec app wc -l /app/runs", "1 /app/runs");
    project
        .run("sqlite3 other.db 'create table t as select 1' && bramble volume cp other.db app:db");
    project.run("docker exec -d app sh -c 'exec sleep 1d </app/db'");
    project.await_output("docker exec app sh -c 'ls -l /proc/*/fd/0'", "-> /app/db");
    let mut copy =
        project.command("bramble").args(["volume", "cp", "other.db", "app:db"]).spawn().unwrap();
    project.await_output(&format!("ls {VOLUMES}/app/data"), "stopping");
    project.lab.kill(1);
    copy.kill().unwrap();
    copy.wait().unwrap();
    project.lab.start(1);
    project.await_output("docker exec app wc -l /app/runs", "2 /app/runs");
    project.run("docker rm -f app");
}

#[tier::wide]
fn an_entry_with_a_node_that_is_down_is_incomplete_until_it_returns() {
    let mut project = Project::new(2);
    project.node = project.lab.leader(1).unwrap();
    let other = 3 - project.node;
    let services = [1, 2].map(|node| {
        let placement =
            format!("deploy: {{placement: {{constraints: [node.hostname==board{node}]}}}}");
        format!("app{node}: {{image: busybox, volumes: ['v{node}:/data'], {placement}}}")
    });
    let volumes = "volumes: {v1: {}, v2: {}}";
    project.write("compose.yaml", &format!("services: {{{}}}\n{volumes}", services.join(", ")));
    let files = "../1/data/volumes/shop_v1/data/a ../2/data/volumes/shop_v2/data/a";
    project.run(&format!("bramble stack deploy shop && echo saved | tee {files}"));
    project
        .run(&format!("bramble stack backup shop --to board1/safe: && echo newer | tee {files}"));
    let undo = advice(&project.run("bramble stack restore shop --overwrite 2>&1"));
    project.lab.kill(other);
    project.await_output("docker node ls", "Down");
    let listing = project.run("bramble trash 2>&1");
    assert!(listing.contains(&format!("the trash of board{other} may have more")), "{listing}");
    project.refused(&undo, &format!("the data of shop_v{other} was not found"));
    assert_eq!(project.run(&format!("sort -u {files}")), "saved");
    project.lab.start(other);
    project.lab.wait_until_ready();
    project.await_output("docker service ls | grep -c 1/1", "2");
    project.node = other;
    project.run(&undo);
    assert_eq!(project.run(&format!("sort -u {files}")), "newer");
}

#[tier::core]
fn an_entry_keeps_its_image_until_it_is_deleted() {
    let project = &Project::new(1);
    let deploy = |version: u8| {
        project.write("app/Dockerfile", &format!("FROM busybox\nRUN echo {version} >/version"));
        let policy = "deploy: {update_config: {monitor: 1s}}";
        let app = format!("{{image: 'app:{version}', volumes: ['rows:/rows'], {policy}}}");
        let compose = format!("services: {{app: {app}}}\nvolumes: {{rows: {{}}}}");
        project.write("compose.yaml", &compose);
        project.run(&format!("docker build -t app:{version} app && bramble stack deploy shop"));
        exec(project, "cat /version >/rows/a");
    };
    deploy(1);
    project.run("bramble stack backup shop --to safe:");
    deploy(2);
    let undo = advice(&project.run("bramble stack restore shop --overwrite 2>&1"));
    // The old task's container is removed in the background.
    project.await_output("docker rmi app:2", "needed by trash entry");
    project.run(&undo);
    assert_eq!(exec(project, "cat /version /rows/a"), "2\n2");

    project.await_output("docker rmi app:1", "needed by trash entry");
    project.await_output("bramble trash rm $(bramble trash ls -q); docker rmi app:1", "Untagged");
}

#[tier::core]
fn no_container_gets_an_empty_volume_in_the_place_of_a_missing_one() {
    let project = Project::new(1);
    project.run("docker run --name first -v photos:/photos busybox touch /photos/photo");
    project.run(&format!("mv {VOLUMES}/photos saved"));
    let advice = "restore it from `bramble trash`";
    let run = "docker run --rm -v photos:/photos busybox true";
    project.refused("docker start first", advice);
    project.refused(run, advice);

    // After a repair, the item in the trash is the only trace of the volume.
    project.run("docker rm first");
    let item = format!("{VOLUMES}/+trash-repair");
    project.run(&format!("mkdir {item} && touch {item}/displaced-photos"));
    project.refused(run, advice);
    project.run("docker create --name second -v photos:/photos busybox");
    project.refused("docker cp saved second:/photos", advice);
    project.refused("docker volume create --label com.docker.compose.volume=photos photos", advice);
    assert_eq!(project.run("docker volume ls --quiet"), "");

    project.run(&format!("docker volume create photos && {run}"));
}
