//! Imports from Debian's `dockerd`, with interruptions and obstacles.

use rustix::process::Signal;

use super::{CURL, old_host::OldHost};
use crate::{disks::Disk, images, update_commands::Registry};

/// The application does not exit while `/files/busy` exists.
const SHOP: &str = r#"
services:
  db:
    image: postgres
    restart: always
    volumes: [/var/lib/postgresql/data]
  app:
    image: app
    restart: unless-stopped
    depends_on: [db]
    stop_grace_period: 1s
    command: [sh, -c, "trap 'while [ -e /files/busy ]; do sleep 0.1; done; exit' TERM; sleep 1d & wait"]
    environment: {PASSWORD: "${PASSWORD}", MODE: "${MODE:-test}", SITE: "${SITE}"}
    networks: [default, proxy]
    secrets: [token]
    volumes:
      - "@DISK@/AppData:/files"
      - "@DISK@/AppData/media:/media"
      - "@DISK@/site.conf:/m/site.conf:ro"
      - ./settings.json:/m/settings.json
      - ./library:/m/library:ro
      - photos:/m/photos
      - outside:/m/outside
      - bound:/m/bound
      - /dev/null:/null:ro
  unused: {image: app, profiles: [debug]}
networks: {proxy: {external: true}}
secrets: {token: {file: token}}
volumes:
  photos:
  outside: {external: true}
  bound: {driver_opts: {type: none, o: bind, device: "@DISK@/bound"}}
"#;
const WORKER: &str = r#"
services:
  worker:
    build: worker
    profiles: [jobs]
    stop_signal: SIGKILL
    command: [sleep, 1d]
    volumes: ["@DISK@/AppData/inbox:/inbox"]
"#;
const CREATE: &str = r##"
mkdir -p ../AppData/inbox ../AppData/media ../bound library worker; echo SITE=home > .env
echo text | tee token settings.json ../site.conf ../bound/file ../AppData/media/film
head -c 2M /dev/urandom > library/book; chown 70:71 settings.json; chmod 640 settings.json
printf 'FROM app\nRUN cat /proc/sys/kernel/random/uuid > /built\nVOLUME /state\n' > worker/Dockerfile
(cd ../AppData; seq 9999 > 'ä b'; ln 'ä b' hard; ln -s /missing soft; mkfifo fifo; truncate -s 20M sparse
 chown -hR 1000:7 .; chmod 2750 . hard)
old build -t shop-worker worker; old volume create outside; old network create proxy
PASSWORD='pa$$w${x} "#'"'" MODE='li$ve' compose --profile jobs up -d --no-build --pull never
old exec shop-app-1 sh -c 'for it in $(seq 30); do echo $it | tee /m/photos/$it /m/outside/$it /stray; done'
old exec shop-worker-1 sh -c 'date > /state/file'
echo 2 > ../root/version; tar -cC ../root . | old import - app"##;
const ROWS: &str = "psql -U postgres -Atc 'select * from rows order by 1'";
const FILES: &str = r#"sh -c 'cat /version /run/secrets/token; echo "$PASSWORD $MODE $SITE"
    find /files /m/* ! -name film -exec stat -c "%N %F %u:%g %a" {} + | sort
    find /files /m/* ! -name film -type f -exec md5sum {} + | sort; stat -c "%h %Y" /files/hard'"#;
const SKIP: &str = "--skip app:/media=$PWD-media";

/// It is unhealthy while `/data/unready` exists. With `/data/broken`, a new container exits.
const SMALL: &str = r#"
services:
  app:
    image: ${IMAGE:-app}
    restart: "no"
    stop_signal: SIGKILL
    command: [sh, -c, "[ -e /data/broken -a ! -e /old ] && exit 3; touch /old; sleep 1d"]
    healthcheck: {test: "[ ! -e /data/unready ]", interval: 300ms, start_period: 1h}
    volumes: [./data:/data]
"#;

/// Every row, file and setting. `exec` has `%` in place of the service.
fn contents(host: &OldHost, exec: &str) -> [String; 3] {
    let command = |service, line| format!("{} {line}", exec.replace('%', service));
    host.await_output(&command("db", "pg_isready -U postgres"), "accepting");
    [("db", ROWS), ("app", FILES), ("worker", "cat /built /state/file")]
        .map(|(service, line)| host.run(&command(service, line)))
}

fn add_rows(host: &OldHost) {
    host.await_output("old exec shop-db-1 pg_isready -U postgres", "accepting");
    host.run("old exec shop-db-1 psql -U postgres -c 'create table if not exists rows (id text); insert into rows select md5(random()::text) from generate_series(1, 1000)'");
}

#[tier::deep]
fn every_row_and_file_arrives_after_interrupted_attempts() {
    let host = OldHost::new(SHOP);
    host.write("compose.override.yaml", WORKER);
    host.load(&images::postgres(), "postgres");
    host.run(CREATE);
    add_rows(&host);
    let states = || ["db", "app"].map(|service| host.state(service));
    let (running, stopped) = (["true always", "true unless-stopped"], ["false no"; 2]);

    let plan = host.run(&format!("$IMPORT {SKIP} --dry-run 2>&1"));
    assert!(plan.contains("/stray") && plan.contains("MODE") && !plan.contains("li$ve"), "{plan}");
    assert_eq!(host.run("docker volume ls -q"), "");

    host.run("touch ../AppData/busy");
    assert!(
        !host.interrupt(SKIP, "Stopping shop-app-1", Signal::INT, "rm ../AppData/busy").success()
    );
    assert_eq!(states(), running);

    // This file keeps the copy busy until the signal arrives.
    host.run("truncate -s 1T ../AppData/endless");
    assert!(!host.interrupt(SKIP, "Copying app:/files", Signal::TERM, "").success());
    assert_eq!(states(), running);
    add_rows(&host);
    host.run("rm ../AppData/endless; old exec shop-app-1 sh -c 'echo 7 > /m/outside/1'");
    let before = contents(&host, "old exec shop-%-1");
    assert_eq!(before[0].lines().count(), 2_000);
    host.run("truncate -s 1T ../AppData/endless");
    host.interrupt(SKIP, "Copying app:/files", Signal::KILL, "rm ../AppData/endless");
    assert_eq!(states(), stopped);

    assert!(host.interrupt(SKIP, "Keeping volume shop_photos", Signal::HUP, "").success());
    assert_eq!(states(), stopped);
    assert_eq!(contents(&host, "bramble exec shop_%.1"), before);
    host.run("bramble exec shop_app.1 sh -c '[ $(stat -c %b /files/sparse) -lt 999 -a ! -e /files/media/film ]'");
    host.run(
        "bramble exec shop_worker.1 touch /inbox/new; bramble exec shop_app.1 rm /files/inbox/new",
    );
    assert!(host.run("$IMPORT -y 2>&1").contains("already imported"));

    host.refused("bramble stack deploy -d shop", "bramble.new-bind");
    host.run(&format!(
        "{CURL} localhost/bramble/stacks/shop/export | sed 's/sleep 1d/sleep 2d/' > ../edit
         {CURL} --fail-with-body -H 'Content-Type: application/json' -d @../edit 'localhost/bramble/stacks/shop?base=1&prune=1'
         bramble stack export shop -o ../export; ../export/bramble-deploy.sh"
    ));
    assert_eq!(contents(&host, "bramble exec shop_%.1"), before);

    host.run("$IMPORT --undo");
    assert_eq!(states(), running);
    assert_eq!(contents(&host, "old exec shop-%-1"), before);
}

#[tier::deep]
fn obstacles_and_a_failing_copy_leave_the_source_running() {
    let host = OldHost::new(SMALL);
    host.run("mkdir data; echo 1 > data/row; compose up -d --pull never --wait");
    host.refused("$IMPORT", "--yes");
    host.refused("$IMPORT -y --skip typo", "matches no mount");
    host.run("bramble volume cp data/row shop.data:");
    host.refused("$IMPORT -y --overwrite", "volume shop.data already exists");
    host.run("bramble volume rm shop.data; echo 'services: {a: {image: busybox}}' | bramble stack deploy -d -c - other");
    host.refused("$IMPORT -y --overwrite --as other", "stack other already exists");

    host.run("touch data/broken");
    host.refused("$IMPORT -y", "the copy failed to start");
    assert_eq!(host.state("app"), "true no");
    host.run("mv data/broken data/unready; echo 2 > data/row");
    host.refused("$IMPORT -y", "--overwrite");
    assert!(!host.interrupt("--overwrite", "Starting stack", Signal::INT, "").success());
    assert_eq!(host.state("app"), "true no");
    host.interrupt("--overwrite", "Starting stack", Signal::KILL, "");
    host.await_output(
        "docker exec $(docker ps -qf name=shop_app) rm /data/unready; echo done",
        "done",
    );
    assert!(host.run("$IMPORT -y 2>&1").contains("Imported shop"));
    assert_eq!(host.run("bramble exec shop_app.1 cat /data/row"), "2");
    let rows =
        host.run("for id in $(bramble trash ls -q); do bramble trash cat $id:row || true; done");
    assert!(rows.lines().any(|row| row == "1"), "the trash has the first import: {rows}");

    host.run("bramble volume create saved; bramble stack backup shop --to saved:; bramble stack restore shop --from saved: --as twin");
    host.await_output("bramble exec twin_app.1 cat /version /data/row", "1\n2");
    host.refused("$IMPORT -y --as second", "already imported as stack shop");
    host.run("old start shop-app-1");
    host.refused("$IMPORT -y", "runs here again");
}

#[tier::deep]
fn data_that_does_not_fit_leaves_nothing_behind() {
    let _disk;
    let host = OldHost::new(SMALL);
    _disk = Disk::attach(&host.project.lab, 1, 400);
    host.project.lab.wait_until_ready();
    host.run("mkdir -p data/films; yes | head -c 450M > data/films/long; echo row > data/row; compose up -d --pull never");
    host.refused("$IMPORT -y", "not enough space");
    assert_eq!(host.state("app"), "true no");
    host.refused(
        "echo 'services: {a: {image: busybox, volumes: [/data]}}' | bramble stack deploy -c - --data a:/data=data big",
        "full",
    );
    assert_eq!(host.run("docker volume ls -q"), "");
    host.run("$IMPORT -y --skip ./data/films");
    assert_eq!(
        host.run("bramble exec shop_app.1 find /data | sort"),
        "/data\n/data/films\n/data/row"
    );
}

#[tier::deep]
fn a_tag_that_has_moved_in_its_registry_is_installed_only_by_an_update() {
    let host = OldHost::new(SMALL);
    let _registry = Registry::start(&host.project);
    host.run(
        "export IMAGE=127.0.0.1:5001/app; old tag app $IMAGE; old push $IMAGE
         mkdir data; echo row > data/row; compose up -d --pull never
         echo 2 > ../root/version; tar -cC ../root . | old import - $IMAGE; old push $IMAGE",
    );
    let read = || host.run("bramble exec shop_app.1 cat /version /data/row");
    let output = host.run("$IMPORT -y 2>&1");
    assert!(output.contains("Pulling"), "{output}");
    assert_eq!(read(), "1\nrow");
    host.run("bramble stack export shop -o ../export; ../export/bramble-deploy.sh");
    assert_eq!(read(), "1\nrow");
    host.run("bramble stack update shop --yes --monitor 1s");
    assert_eq!(read(), "2\nrow");
}

#[tier::deep]
fn another_architecture_needs_a_build_and_consent() {
    let host = OldHost::new(SMALL);
    let platform =
        bramble_cluster::Platform { os: "linux".to_owned(), architecture: "riscv64".to_owned() };
    let image = bramble_images::ImageBuilder::new().platform(platform).directory("tmp", 0o1777);
    host.load(&image, "app");
    host.run("mkdir data; compose up --no-start --pull never");
    host.refused("$IMPORT -y", "is for riscv64");
    host.write("compose.yaml", &format!("{SMALL}    build: {{dockerfile_inline: FROM busybox}}\n"));
    host.refused("$IMPORT -y", "--cross-architecture");
    host.run("echo row > data/row; $IMPORT -y --cross-architecture");
    assert_eq!(host.run("bramble exec shop_app.1 cat /data/row"), "row");
}
