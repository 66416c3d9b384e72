//! The stack `wiki` as `db183701` stored it: on its nodes, in volume backups and off-site.

use std::path::Path;

use super::{
    fixture::Fixture,
    workload::{exec, load_image},
};
use crate::{
    computer::Computer,
    ingress,
    lab::{Lab, all_output},
    offsite::site::{REPOSITORY, Site},
};

const COMPOSE: &str = r#"
x-service: &service
  image: journal
  stop_signal: SIGKILL
  environment: {TASK: "{{.Task.ID}}", EDITION: $EDITION}
x-backup: &backup {bramble.backup: "@yearly", bramble.backup.to: "board1/backups:"}
services:
  app:
    <<: *service
    command: [/busybox, sh, -c, "/busybox httpd -p 8000 -h /pages; . /script"]
    volumes: ["/bin/busybox:/busybox:ro", "./data:/data", "pages:/pages"]
    secrets: [token]
    deploy:
      update_config: {monitor: 100ms}
      labels: {<<: *backup, bramble.ingress: "wiki.local:8000"}
  db:
    <<: *service
    volumes: ["/bin/busybox:/busybox:ro", "/bin/busybox:/bin/sh:ro", "rows:/rows"]
    deploy:
      update_config: {monitor: 100ms}
      labels:
        <<: *backup
        bramble.backup.command: /busybox touch /rows/table; echo dump; /busybox cat /rows/table
        bramble.backup.restore: /busybox sed 1d > /rows/table
volumes: {pages: {}, rows: {}}
secrets: {token: {file: token}}
"#;
const FILL: &str = "cd /pages; echo saved > page; ln page link; ln -s page symlink; mkdir empty
    chown 70:71 page; chmod 640 page; touch -d @1700000000 page";
const DESCRIBE: &str =
    "cd /pages; cat link symlink /run/secrets/token; stat -c '%u:%g %a %h %Y' page; echo *";
const SAVED: &str = "saved\nsaved\nsecret\n70:71 640 2 1700000000\nempty link page symlink\n";
const BACKUPS: &str = "db183701-backups.tar.zst";

/// Writes both archives with the release in `$BRAMBLE_BINARY`.
pub(super) fn record() {
    let disk = tempfile::tempdir().unwrap();
    let site = Site::new(2, disk.path());
    let (project, lab) = (&site.project, &site.project.lab);
    // Placeholders keep Caddy and restic out of the archives: an untagged image is not backed up.
    let restic = project.run("docker image inspect -f {{.Id}} restic");
    let repository = REPOSITORY.replace("--image restic", &format!("--image restic@{restic}"));
    ["journal", "proxy", "restic"].into_iter().for_each(|name| load_image(lab, name));
    project.write("own/compose.yaml", COMPOSE);
    project.write("own/token", "secret\n");
    project.run(
        "set -e; docker rmi busybox base restic
         bramble ingress config --image proxy
         docker node update --availability pause board1
         for edition in 1 2; do EDITION=$edition bramble stack deploy -c own/compose.yaml wiki; done
         docker node update --availability active board1",
    );
    exec(lab, "wiki_app", FILL);
    exec(lab, "wiki_db", "echo saved > /rows/table");
    project.run(&format!(
        "set -e; mkdir disk/stored
         for volume in wiki.data wiki_pages wiki_rows; do
             bramble volume backup $volume --now
             bramble volume cp backups:/$(bramble volume backups -q $volume | head -1) disk/stored/
         done
         bramble offsite enable {repository} --key-file disk/key --schedule @yearly
         tar -C disk -I 'zstd -19' -cf \"$BRAMBLE_FIXTURES_OUT/{BACKUPS}\" key files stored
         docker rmi {restic}"
    ));
    change(lab);
    Fixture::save(lab, "db183701-cluster");
}

#[tier::core]
fn its_nodes_keep_volumes_revisions_routes_and_backups() {
    let fixture = Fixture::unpack("db183701-cluster", 2);
    let lab = &fixture.lab;
    let stored = std::fs::read_dir(lab.directory().join("1/data/volumes/backups/data")).unwrap();
    let stored =
        Vec::from_iter(stored.map(|file| file.unwrap().file_name().into_string().unwrap()));
    fixture.start();
    fixture.assert_has_data("wiki_app");
    fixture.assert_same_objects();
    assert_eq!(exec(lab, "wiki_db", "echo $EDITION; cat /rows/table"), "2\nnewer\n");
    assert!(lab.bramble(&["offsite", "status"]).contains("10.67.0.200:2022/repository"));
    assert_eq!(lab.bramble(&["stack", "export", "wiki"]).trim(), COMPOSE.trim());

    ingress::fixture::prepare(lab);
    let mut curl = Computer::attach(lab).command("curl");
    curl.args(["-skLm5", "--noproxy", "*", "--connect-to", "::10.67.0.1:", "wiki.local/page"]);
    lab.wait("the route serves the page", || all_output(&curl.output().unwrap()) == "newer\n");

    lab.bramble(&["stack", "rollback", "wiki"]);
    assert_eq!(exec(lab, "wiki_db", "echo $EDITION; cat /rows/table"), "1\nnewer\n");
    for volume in ["wiki_pages", "wiki_rows"] {
        let newest = stored.iter().filter(|file| file.starts_with(volume)).max().unwrap();
        lab.bramble(&["volume", "restore", volume, "--backup", newest, "--stop"]);
    }
    assert_saved(lab);
}

#[tier::core]
fn its_offsite_and_volume_backups_restore_in_a_new_cluster() {
    let disk = tempfile::tempdir().unwrap();
    let site = Site::new(1, disk.path());
    let (project, lab) = (&site.project, &site.project.lab);
    let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures").join(BACKUPS);
    project.run(&format!("tar -C disk -xf '{}'", archive.display()));
    project.run(&format!("bramble offsite restore {REPOSITORY} --key-file disk/key"));
    assert_saved(lab);

    change(lab);
    for volume in ["wiki_pages", "wiki_rows"] {
        project.run(&format!("bramble volume restore {volume} disk/stored/{volume}-* --stop"));
    }
    assert_saved(lab);
}

fn change(lab: &Lab) {
    exec(lab, "wiki_app", "echo newer > /pages/page; touch /pages/extra");
    exec(lab, "wiki_db", "echo newer > /rows/table");
}

fn assert_saved(lab: &Lab) {
    assert_eq!(exec(lab, "wiki_app", DESCRIBE), SAVED);
    assert_eq!(exec(lab, "wiki_db", "cat /rows/table; true"), "saved\n");
}
