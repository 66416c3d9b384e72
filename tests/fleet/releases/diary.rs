//! The store application `diary` as `80ea70ae` stored it, beside a disk and notification channels.
//!
//! The archives may have any age. A checkpoint's week does not count the time that the cluster was
//! off, and members renew expired certificates. Missed backups are made up, so the tests name the
//! recorded one, and the old cluster never reaches the off-site repository.

use std::{fs, path::Path, process::Command, time::Duration};

use serde_json::json;

use super::{
    channels,
    fixture::Fixture,
    media_disk::MediaDisk,
    workload::{create, exec, journal, load_image},
};
use crate::{
    app_store::AppStore,
    computer::Computer,
    http::request,
    lab::{Lab, all_output},
    offsite::site::{REPOSITORY, Site},
    project::Project,
};

const ENTRY: &str = r#"name: diary
services:
  app:
    image: journal
    command: [/busybox, httpd, -f, -p, "8000", -h, /data]
    stop_signal: SIGKILL
    environment: {ADMIN_PASSWORD: changeme, EDITION: "1.0"}
    ports: ["8080:8000"]
    volumes:
      - /bin/busybox:/busybox:ro
      - /DATA/AppData/$AppID/files:/data
      - rows:/rows
      - scratch:/scratch
volumes: {rows: {}, scratch: {}}
x-casaos: {main: app, port_map: "8080", version: "1.0"}
"#;
const CLUSTER: &str = "80ea70ae-cluster";
/// Everything that was not in the nodes' data directories.
const EXTERNAL: &str = "80ea70ae-external.tar.zst";
const SCHEDULE: &str = "30 4 * * *";
const KEEP: u32 = 30;
const TARGET: &str = "board1/backups:";

/// A version of the application, and the text in its files.
struct Stage {
    version: &'static str,
    text: &'static str,
}

const CHECKPOINT: Stage = Stage { version: "1.0", text: "before the update" };
const BACKUP: Stage = Stage { version: "2.0", text: "saved" };
const LATEST: Stage = Stage { version: "2.0", text: "after the backups" };

/// Writes both archives with the release in `$BRAMBLE_BINARY`.
pub(super) fn record() {
    let external = tempfile::tempdir().unwrap();
    let site = Site::new(2, external.path());
    let project = &site.project;
    let lab = &project.lab;
    // Placeholders keep Caddy and restic out of the archives: an untagged image is not backed up.
    let restic = project.run("docker image inspect -f {{.Id}} restic");
    let repository = REPOSITORY.replace("--image restic", &format!("--image restic@{restic}"));
    ["journal", "proxy", "restic"].into_iter().for_each(|name| load_image(lab, name));
    project.run("docker rmi busybox base && bramble ingress config --image proxy");
    install_and_update(project);

    project.run("mkfs.ext4 -q -b 4096 -O ^orphan_file disk/media.img 16m");
    let disk = MediaDisk::plug_in(external.path());
    lab.bramble(&["disk", "adopt", "media", "board2", disk.device.trim_start_matches("/dev/")]);
    create(lab, "player", "--mount type=bind,src=/mnt/media,dst=/data");
    journal(lab, "player");
    channels::add(project);

    write(lab, &BACKUP);
    project.run(&format!(
        "set -e
         bramble stack protect diary --yes --no-replication --exclude /scratch \
             --schedule '{SCHEDULE}' --to {TARGET} --keep {KEEP}
         bramble stack backups diary -q | head -1 > disk/backup-name
         mkdir disk/stored; cp -r ../1/data/volumes/backups/data/* disk/stored
         bramble offsite enable {repository} --key-file disk/key --exclude /mnt/media"
    ));
    // Its container is removed in the background.
    lab.wait("restic's image is removed", || lab.try_docker(1, &["rmi", &restic]).status.success());
    write(lab, &LATEST);
    assert_application(lab, external.path(), &LATEST);
    assert_policy(lab);
    Fixture::save(lab, CLUSTER);
    disk.unplug(lab);
    project.run(&format!(
        "tar -C disk -I 'zstd -19' --sparse -cf \"$BRAMBLE_FIXTURES_OUT/{EXTERNAL}\" \
         key files stored backup-name password media.img mail.pem mail.key"
    ));
}

#[tier::core]
fn its_nodes_keep_the_application_checkpoint_backups_channels_and_disk() {
    let directory = tempfile::tempdir().unwrap();
    let external = directory.path();
    unpack_external(external);
    let disk = MediaDisk::plug_in(external);
    let fixture = Fixture::unpack(CLUSTER, 2);
    let lab = &fixture.lab;
    // The ping channel sends at once, and a failing ARP lookup would also fail a test message.
    Computer::attach(lab);
    fixture.start();
    assert_application(lab, external, &LATEST);
    fixture.assert_has_data("player");
    fixture.assert_same_objects();
    assert_policy(lab);
    assert!(lab.bramble(&["offsite", "status"]).contains("10.67.0.200:2022/repository"));
    channels::assert_deliver(lab, external);

    lab.bramble(&["stack", "rollback", "diary", "--with-data", "--yes"]);
    assert_application(lab, external, &CHECKPOINT);
    let backup = read(external, "backup-name");
    lab.bramble(&["stack", "restore", "diary", "--overwrite", "--backup", &backup]);
    assert_application(lab, external, &BACKUP);
    disk.unplug(lab);
}

#[tier::core]
fn its_offsite_and_stack_backups_restore_in_a_new_cluster() {
    let directory = tempfile::tempdir().unwrap();
    let external = directory.path();
    // Without a `board2`, this cluster leaves the other test's disk alone.
    let site = Site::new(1, external);
    let project = &site.project;
    let lab = &project.lab;
    unpack_external(external);
    project.run(&format!("bramble offsite restore {REPOSITORY} --key-file disk/key"));
    // The policy excludes this volume, so the application would wait for it.
    lab.bramble(&["volume", "discard", "diary_app-scratch"]);
    assert_application(lab, external, &BACKUP);
    assert_policy(lab);
    channels::assert_deliver(lab, external);

    write(lab, &LATEST);
    project.run(
        "set -e; docker volume create found; cp -r disk/stored/* ../1/data/volumes/found/data
         bramble stack restore diary --overwrite --from board1/found: --backup $(cat disk/backup-name)",
    );
    assert_application(lab, external, &BACKUP);
}

/// Leaves the application on the second node, with a checkpoint of its first version.
fn install_and_update(project: &Project) {
    let store = AppStore::start(&project.lab);
    store.publish("diary", ENTRY);
    project.run(
        "set -e; docker node update --availability pause board1
         bramble app install diary --yes --detach --allow system-mount
         bramble app passwords diary ADMIN_PASSWORD > disk/password
         test $(cat disk/password) != changeme",
    );
    write(&project.lab, &CHECKPOINT);
    project.run("docker node update --availability active board1");
    store.publish("diary", &ENTRY.replace(CHECKPOINT.version, LATEST.version));
    project.run("bramble stack updates diary && bramble stack update diary --yes --monitor 1s");
}

fn unpack_external(directory: &Path) {
    let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures").join(EXTERNAL);
    let output = Command::new("tar").arg("-xf").arg(archive).current_dir(directory).output();
    let output = output.unwrap();
    assert!(output.status.success(), "{}", all_output(&output));
}

fn read(directory: &Path, name: &str) -> String {
    fs::read_to_string(directory.join(name)).unwrap().trim().to_owned()
}

fn write(lab: &Lab, Stage { text, .. }: &Stage) {
    let metadata = "chown 70:71 /data/page && chmod 640 /data/page";
    exec(lab, "diary_app", &format!("echo {text} | tee /data/page /rows/table && {metadata}"));
}

#[track_caller]
fn assert_application(lab: &Lab, external: &Path, Stage { version, text }: &Stage) {
    let password = read(external, "password");
    let describe =
        "cat /data/page /rows/table; stat -c '%u:%g %a' /data/page; echo $EDITION $ADMIN_PASSWORD";
    let expected = format!("{text}\n{text}\n70:71 640\n{version} {password}\n");
    assert_eq!(exec(lab, "diary_app", describe), expected);
    assert_eq!(lab.bramble(&["app", "passwords", "diary", "ADMIN_PASSWORD"]).trim(), password);
    assert_eq!(lab.bramble(&["app", "ls", "--format", "{{.Version}}"]).trim(), *version);
}

/// A plan without changes shows the stored policy.
fn assert_policy(lab: &Lab) {
    let path = "/bramble/stacks/diary/protection-plan";
    let response = request(&lab.socket(1), "POST", path, Some(&json!({})), Duration::from_secs(60));
    let plan = response.unwrap().body;
    assert_eq!(plan["Schedule"], SCHEDULE, "{plan}");
    assert_eq!(plan["Target"], TARGET, "{plan}");
    let items = plan["Items"].as_array().unwrap().iter();
    let excluded = items.filter(|item| item["Action"] == "exclude").map(|item| &item["Name"]);
    assert!(excluded.eq(["diary_app-scratch"]), "{plan}");
    lab.wait("a volume has the policy's retention", || {
        let storage = lab.get(1, "/bramble/storage").unwrap_or_default();
        let mut volumes = storage["Volumes"].as_array().into_iter().flatten();
        volumes.any(|volume| volume["Schedule"]["Keep"] == KEEP)
    });
}
