//! This build opens the data directories that earlier releases wrote.

use std::{fs, path::PathBuf};

use super::{
    fixture::Fixture,
    release::{Release, data_directory},
    workload::{BUSYBOX, create, deploy_stack, docker, docker_on, exec, journal, update},
};
use crate::lab::Lab;

#[tier::core]
fn a_format_1_node_is_imported() {
    let fixture = Fixture::unpack("format-1-single", 1);
    let lab = &fixture.lab;
    // The second start opens what the first one imported.
    for _ in 0..2 {
        fixture.start();
        fixture.assert_has_data("db");
        fixture.assert_same_objects();
    }
    assert_unused_image_runs(lab);
    assert_eq!(lab.get(1, "/volumes/db").unwrap()["Labels"]["kind"], "rows");
    let addresses = exec(lab, "web", "/busybox ip address");
    assert!(addresses.contains("10.67.0.1/"), "it left the host network: {addresses}");
}

#[tier::core]
fn a_format_1_cluster_is_imported() {
    let fixture = Fixture::unpack("format-1-cluster", 4);
    let lab = &fixture.lab;
    fixture.start();
    fixture.assert_has_data("db");
    fixture.assert_has_data("late");
    fixture.assert_same_objects();

    update(lab, "db", "--force");
    fixture.assert_has_data("db");
    let before = fs::read_to_string(data_directory(lab, 2).join("volumes/idle/data/tasks"));
    docker(lab, "service scale -d idle=1");
    assert!(journal(lab, "idle").starts_with(&before.unwrap()));
    assert_eq!(exec(lab, "web", "echo $COLOUR"), "blue\n");
    update(lab, "web", "--rollback");
    assert_eq!(exec(lab, "web", "echo $COLOUR"), "\n");

    // The manager that was behind is now needed for the quorum.
    lab.kill(2);
    let label = ["node", "update", "--label-add", "upgraded=yes", "board3"];
    lab.wait("a change commits", || lab.try_docker(3, &label).status.success());
}

#[tier::core]
fn a_format_2_cluster_is_adopted_in_place() {
    let fixture = Fixture::unpack("format-2-cluster", 2);
    let lab = &fixture.lab;
    let backup = only_backup(lab);
    let archive = fs::read(&backup).unwrap();
    let backed_up = fs::read_to_string(data_directory(lab, 2).join("volumes/db/data/tasks"));
    fixture.start();
    let services = ["db", "media", "notes_app"];
    services.iter().for_each(|service| fixture.assert_has_data(service));
    fixture.assert_same_objects();
    assert_unused_image_runs(lab);
    let files = exec(lab, "db", "/busybox cat /run/secrets/password /settings");
    assert_eq!(files, "a secret\na config\n");
    assert_eq!(lab.get(1, "/networks/back").unwrap()["Driver"], "overlay");
    assert!(lab.bramble(&["cluster", "access", "ls"]).contains("laptop"));
    assert_eq!(lab.get(2, "/volumes/photos").unwrap()["Labels"]["made"], "by-hand");
    lab.wait("the standalone container restarts", || docker_on(lab, 2, "ps").contains("solo"));

    for service in services {
        update(lab, service, "--force");
        fixture.assert_has_data(service);
    }
    create(lab, "gallery", "--mount src=photos,dst=/data");
    assert!(journal(lab, "gallery").starts_with("standalone\nstandalone\n"));
    deploy_stack(lab, &Release::current());
    fixture.assert_has_data("notes_app");
    lab.bramble(&["stack", "rm", "notes"]);
    lab.wait("the stack is removed", || lab.get(1, "/networks/notes_default").is_none());
    deploy_stack(lab, &Release::current());
    fixture.assert_has_data("notes_app");

    let name = backup.file_name().unwrap().to_str().unwrap();
    let listing = lab.bramble(&["volume", "backups", "db"]);
    assert!(listing.contains(name), "{name} is not listed: {listing}");
    assert_eq!(fs::read(&backup).unwrap(), archive);
    exec(lab, "db", "echo overwritten >/data/tasks");
    lab.bramble(&["volume", "restore", "--stop", "db", backup.to_str().unwrap()]);
    assert!(journal(lab, "db").starts_with(&backed_up.unwrap()));
}

#[tier::core]
fn a_format_2_stack_finds_its_directory_if_removed_before_any_redeployment() {
    let fixture = Fixture::unpack("format-2-cluster", 2);
    let lab = &fixture.lab;
    fixture.start();
    fixture.assert_has_data("notes_app");
    lab.bramble(&["stack", "rm", "notes"]);
    lab.wait("the stack is removed", || lab.get(1, "/networks/notes_default").is_none());
    deploy_stack(lab, &Release::current());
    fixture.assert_has_data("notes_app");
}

fn assert_unused_image_runs(lab: &Lab) {
    assert_eq!(docker(lab, &format!("run --rm {BUSYBOX} spare /busybox cat /image")), "spare");
}

fn only_backup(lab: &Lab) -> PathBuf {
    let files = fs::read_dir(data_directory(lab, 1).join("volumes/backups/data")).unwrap();
    let files: Vec<_> = files.map(|entry| entry.unwrap().path()).collect();
    let [file] = files.try_into().expect("one backup");
    file
}
