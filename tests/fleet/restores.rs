//! Restores are atomic.

use crate::{
    disk_volumes::LoopDisk,
    images,
    offsite::site::{REPOSITORY, Site},
    project::Project,
};

const WIKI: &str = "
services:
  db:
    image: postgres
    environment: {POSTGRES_DB: wiki}
    volumes: ['db:/var/lib/postgresql/data']
    deploy:
      labels:
        bramble.backup.command: pg_dumpall --clean -U postgres
        bramble.backup.restore: psql -U postgres
  client:
    image: postgres
    stop_signal: SIGKILL
    command: sh -c 'while sleep 0.2; do psql -h db -U postgres wiki -c \"select pg_sleep(999)\"; done'
volumes: {db: {}}
";

/// Its restore command needs a secret, a stack file and its own name, and waits for the test.
const NOTES: &str = "
services:
  db:
    image: busybox
    volumes: ['./db:/db', './conf:/conf:ro', '${GATE}:/gate:ro']
    secrets: [token]
    deploy:
      labels:
        bramble.backup.command: echo; cat /db/rows
        bramble.backup.restore: >-
          grep . > /db/rows; while test -e /gate/closed; do sleep 0.2; done;
          cat /run/secrets/token /conf/main && ping -c 1 db && test $$(ip -o address | grep -vc lo) = 0
  app:
    image: busybox
    depends_on: [db]
    volumes: ['files:/files']
volumes: {files: {}}
secrets: {token: {file: token}}
";

/// Like Redis, it saves its memory when it stops. It writes to its other volumes whenever it starts.
const CACHE: &str = "
services:
  db:
    image: busybox
    stop_signal: SIGTERM
    command:
      - sh
      - -c
      - |
        touch /data/rows /socket/lock || exit; rm /socket/lock; echo start >> /media/starts
        memory=$$(cat /data/rows); trap 'echo $$memory > /data/rows; exit' TERM; sleep 1d & wait
    volumes: ['data:/data', 'media:/media', 'socket:/socket']
    deploy:
      labels:
        bramble.backup.command: cat /data/rows
        bramble.backup.restore: ${RESTORE}
        ${LABEL}: /data
volumes: {data: {}, media: {}, socket: {}}
";

/// Runs a statement once the client is connected.
fn query(project: &Project, statement: &str) -> String {
    let psql = "bramble exec wiki_db psql -U postgres wiki -Atc";
    project.await_output(&format!("{psql} 'select wait_event from pg_stat_activity'"), "PgSleep");
    project.run(&format!("{psql} '{statement}'"))
}

#[tier::core]
fn a_dump_restores_under_a_connected_client_and_a_bad_one_changes_nothing() {
    let project = Project::new(1);
    let image = images::write(&images::postgres(), "postgres", project.lab.directory());
    project.write("wiki/compose.yaml", WIKI);
    project.run(&format!("docker load -i {} && cd wiki && bramble stack deploy", image.display()));
    let sql = |text: &str| query(&project, text);
    sql("create table pages as select generate_series(1, 100) as id");
    project.run("bramble volume backup wiki_db --to good.dump");
    sql("delete from pages where id > 10");
    project.run("bramble exec wiki_db touch /var/lib/postgresql/data/notes");

    project.run("sed 's/^50$/fifty/' good.dump > bad.dump");
    project.refused("bramble volume restore wiki_db bad.dump", "invalid input syntax");
    assert_eq!(sql("select count(*) from pages"), "10");
    project.run("bramble volume restore wiki_db good.dump");
    assert_eq!(sql("select count(*) from pages"), "100");
    project.run("bramble exec wiki_db test -e /var/lib/postgresql/data/notes");

    project.run(
        "bramble stack stop wiki && echo 1 > ../1/data/volumes/wiki_db/data/pgdata/PG_VERSION",
    );
    project.refused("bramble volume restore wiki_db good.dump", "add --empty");
    project.run("bramble volume restore wiki_db good.dump --empty && bramble stack start wiki");
    assert_eq!(sql("select count(*) from pages"), "100");
}

#[tier::core]
fn mistakes_in_dump_labels_lose_no_rows() {
    let disk = tempfile::tempdir().unwrap();
    let site = Site::new(1, disk.path());
    let project = &site.project;
    let image = images::write(&images::postgres(), "postgres", project.lab.directory());
    project.run(&format!("docker load -i {}", image.display()));
    let deploy = |dump: &str, restore: &str| {
        let labels =
            format!("{restore}\n        bramble.backup.exclude: /var/lib/postgresql/data, /cahce");
        let stack = WIKI.replacen("psql -U postgres", &labels, 1);
        project.write("wiki/compose.yaml", &stack.replace("pg_dumpall --clean -U postgres", dump));
        project.run("cd wiki && bramble stack deploy 2>&1")
    };
    let output = deploy("pg_dump -U postgres | gzip", "cat");
    assert!(output.contains("`/cahce` in bramble.backup.exclude matches no mount"), "{output}");
    query(project, "create table pages as select generate_series(1, 100) as id");
    project.refused("bramble stack backup wiki --to safe:", "contains no table");
    project.run("bramble exec wiki_db pg_dump -Fc -U postgres > wrong.dump");
    project.refused("bramble volume restore wiki_db wrong.dump --empty", "contains no table");

    let dump = "pg_dumpall --clean -U postgres | gzip";
    deploy(dump, "gunzip | pqsl -U postgres");
    project.run("bramble stack backup wiki --to safe:");
    project.run(&format!("bramble offsite enable {REPOSITORY} --key-file disk/key"));
    project.refused("bramble stack restore wiki --overwrite", "correct bramble.backup.restore");
    deploy(dump, "gunzip | psql -U postgres");
    for options in ["--empty", "--offsite"] {
        query(project, "delete from pages");
        project.run(&format!("bramble stack restore wiki --overwrite {options}"));
        assert_eq!(query(project, "select count(*) from pages"), "100");
    }
}

#[tier::core]
fn a_dump_changes_only_its_own_volume_and_its_server_cannot_overwrite_it() {
    let project = Project::new(1);
    let deploy = |label: &str, restore: &str| {
        project.write("cache/compose.yaml", &CACHE.replace("${LABEL}", label));
        project.run(&format!("cd cache && RESTORE='{restore}' bramble stack deploy 2>&1"))
    };
    let read = |path: &str| project.run(&format!("cat ../1/data/volumes/cache_{path}"));
    let restore = "bramble volume restore cache_data rows.dump --stop";
    project.write("rows.dump", "saved");

    let output = deploy("unrelated", "cat > /data/rows");
    assert!(output.contains("bramble.backup.command is not used"), "{output}");
    project.refused(&format!("{restore} --empty"), "would delete the files of");
    project.run(restore);
    assert_eq!(read("data/data/rows"), "saved");

    let output = deploy("bramble.backup.dumps", "echo ERROR 1062 2>&1");
    assert!(output.contains("redirects its error output"), "{output}");
    project.run("bramble volume backup cache_data --to files.tar && tar -tf files.tar ./rows");
    project.run("bramble stack stop cache");
    let starts = read("media/data/starts");
    let output = project.refused(restore, "reported errors: ERROR 1062");
    assert!(output.contains("writes to /media, add that"), "{output}");
    assert!(!output.contains("had exited"), "{output}");
    assert_eq!(read("media/data/starts"), starts);
}

#[tier::core]
fn an_application_is_switched_together_after_a_crash_or_gets_its_data_back() {
    let project = Project::new(1);
    for (path, text) in [("compose.yaml", NOTES), ("token", "secret"), ("conf/main", "x")] {
        project.write(&format!("notes/{path}"), text);
    }
    project.run("mkdir gate && export GATE=$PWD/gate && cd notes && bramble stack deploy");
    let volumes = "../1/data/volumes";
    let files = format!("{volumes}/notes.db/data/rows {volumes}/notes_files/data/file");
    let expect = |text: &str| {
        project.await_output("docker service ls | grep -c 1/1", "2");
        assert_eq!(project.run(&format!("sort -u {files}")), text);
        assert_eq!(project.run(&format!("ls -A {volumes} | grep -c restore || true")), "0");
    };
    project.run(&format!("echo saved | tee {files} && bramble stack backup notes --to safe:"));
    project.run(&format!("echo newer | tee {files}"));
    let restore = "bramble stack restore notes --overwrite";

    // The first volume is switched, and the second cannot be renamed.
    let second = format!("{volumes}/notes_files/data");
    let blocked = format!("trap 'chattr -i {second}' EXIT; chattr +i {second} && {restore}");
    project.refused(&blocked, "notes_files: cannot replace the volume's files");
    expect("newer");

    for is_cancelled in [true, false] {
        project.run(&format!("touch gate/closed && {restore} --detach"));
        project.await_output(&format!("cat {volumes}/+restore-*-0/new/data/rows"), "saved");
        project.refused("bramble stack rm notes", "in use by a restore");
        assert_eq!(project.run("docker ps -q"), "");
        let id = project.run("bramble operation ls -q | head -n 1");
        if is_cancelled {
            project.run(&format!("bramble operation cancel {id}"));
            expect("newer");
        } else {
            project.lab.kill(1);
            project.run("rm gate/closed");
            project.lab.start(1);
            project.lab.wait_until_ready();
            project.run(&format!("bramble operation wait {id}"));
            expect("saved");
        }
    }
}

#[tier::core]
fn a_stack_restore_leaves_the_volume_of_another_stack_alone() {
    let project = Project::new(1);
    let stack = |mounts, volumes| {
        format!(
            "services: {{app: {{image: busybox, volumes: [{mounts}]}}}}\nvolumes: {{{volumes}}}"
        )
    };
    project.write("photos/compose.yaml", &stack("'files:/files'", "files: {}"));
    let volumes = "own: {}, photos_files: {external: true}";
    project.write("viewer/compose.yaml", &stack("'own:/own', 'photos_files:/files'", volumes));
    project.run("(cd photos && bramble stack deploy) && cd viewer && bramble stack deploy");
    let write = |text| format!("bramble exec viewer_app sh -c 'echo {text} | tee /own/a /files/a'");
    project.run(&write("saved"));
    let output = project.run("bramble stack backup viewer --to nas:home 2>&1");
    assert!(output.contains("may be lost together with photos_files, viewer_own"), "{output}");
    project.run(&write("newer"));
    let output = project.run("bramble stack restore viewer --overwrite 2>&1");
    assert!(output.contains("photos_files keeps its data"), "{output}");
    assert_eq!(project.run("bramble exec viewer_app cat /own/a /files/a"), "saved\nnewer");

    // The volume's owner must also name it, because the other stack writes to it.
    project.run("bramble stack backup photos --to nas:home");
    project.run(&write("newest"));
    let restore = "bramble stack restore photos --overwrite";
    project.run(restore);
    assert_eq!(project.run("bramble exec photos_app cat /files/a"), "newest");
    let output = project.run(&format!("{restore} --replace photos_files 2>&1"));
    assert!(output.contains("photos_files affects viewer (writes)"), "{output}");
    assert_eq!(project.run("bramble exec photos_app cat /files/a"), "newer");
}

#[tier::core]
fn a_whole_disk_an_empty_bind_and_a_standalone_database_restore() {
    let (project, directory) = (Project::new(1), tempfile::tempdir().unwrap());
    let bind = directory.path().join("bind").display().to_string();
    let disk = LoopDisk::plug_in(&project, "disk");
    let device = &disk.path;
    project.run(&format!(
        "mkdir {bind} && docker volume create -o type=ext4 -o device={device} disk && \
         bramble service create --name app --mount src=disk,dst=/disk \
         --mount type=bind,src={bind},dst=/bind busybox"
    ));
    let exec = |line: &str| project.run(&format!("bramble exec app sh -c '{line}'"));
    exec("mkdir /disk/a && echo saved > /disk/a/file");
    for (name, target) in [("disk", "/disk"), (&bind, "/bind")] {
        let before = exec(&format!("find {target} | sort"));
        project.run(&format!("rm -f saved.tar && bramble volume backup {name} --to saved.tar"));
        exec(&format!("rm -rf {target}/a && touch {target}/later"));
        project.run(&format!("bramble volume restore {name} saved.tar --stop"));
        project.run("bramble trash cat $(bramble trash ls -q):later && bramble trash empty --yes");
        assert_eq!(exec(&format!("find {target} | sort")), before);
    }
    assert_eq!(exec("cat /disk/a/file"), "saved");

    project.run(
        "docker volume create --label 'bramble.backup.restore=cat > /db/rows' db && \
         docker run -d --name db -v db:/db busybox && \
         echo row | bramble volume restore db - --dump",
    );
    assert_eq!(project.run("docker exec db cat /db/rows"), "row");
}
