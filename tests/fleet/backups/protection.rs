//! Status counts only backups that would survive, and prunes keep what a recovery needs.

use std::{fs, os::unix::fs::symlink};

use serde_json::Value;

use super::{data, destroy, node_of, shell, try_volume, volume, with_one_manager};
use crate::lab::{Lab, all_output};

const WEB: &str = "
volumes: {data: {}}
services:
  web: {image: busybox, command: sleep 9999, stop_signal: SIGKILL}
";
const DB: &str = "
  db:
    image: database
    command: sleep 9999
    stop_signal: SIGKILL
    volumes: ['data:/data']
    deploy: {labels: {bramble.backup: '@yearly', bramble.backup.to: 'board1/safe:shop'}}
";

fn deploy(lab: &Lab, text: &str) {
    let file = lab.directory().join("compose.yaml");
    fs::write(&file, text).unwrap();
    lab.bramble(&["stack", "deploy", "--prune", "-c", file.to_str().unwrap(), "shop"]);
}

/// The entry of a volume in the storage report.
fn report(lab: &Lab, name: &str) -> Value {
    let storage = lab.get(1, "/bramble/storage").unwrap();
    let mut volumes = storage["Volumes"].as_array().unwrap().iter();
    volumes.find(|entry| entry["Name"] == name && entry["Status"] != "superseded").unwrap().clone()
}

/// Where a backup of the stack's data would remain.
fn rehearse(lab: &Lab, query: &str) -> Value {
    let rehearsal = lab.get(1, &format!("/bramble/rehearsal?{query}")).unwrap();
    let mut volumes = rehearsal["volumes"].as_array().unwrap().iter();
    let found = volumes.find(|entry| entry["name"] == "shop_data").unwrap();
    assert_eq!(found["backup"] == "", found["surviving_backup"].is_null());
    found["surviving_backup"]["Location"].clone()
}

fn is_warned(lab: &Lab) -> bool {
    all_output(&lab.try_bramble(&["why"])).contains("volume shop_data is not protected")
}

#[tier::core]
fn only_surviving_backups_count_and_no_prune_deletes_them() {
    let lab = with_one_manager(2);
    lab.docker(1, &["run", "--name=base", "busybox", "sh", "-c", ": > /database"]);
    lab.docker(1, &["commit", "base", "database"]);
    deploy(&lab, &format!("{WEB}{DB}"));
    assert_eq!(node_of(&lab, "shop_db", &[]), 2, "new data avoids the node with its backups");
    shell(&lab, 2, "shop_db", "echo row > /data/table");
    volume(&lab, "backup shop_data --now");
    assert_eq!(rehearse(&lab, "lose=board2"), "board1/safe:shop");
    assert_eq!(rehearse(&lab, "lose=board1&lose=board2"), Value::Null);

    a_move_changes_the_verdict(&lab);
    a_rollback_follows_a_prune(&lab);

    destroy(&lab, 2);
    assert_eq!(report(&lab, "shop_data")["SurvivingBackup"]["Location"], "board1/safe:shop");
    volume(&lab, "restore shop_data --latest");
    assert_eq!(shell(&lab, 1, "shop_db", "cat /data/table"), "row");
    assert_eq!(rehearse(&lab, "lose=board1"), Value::Null);
    assert!(report(&lab, "shop_data")["BackupRisk"].to_string().contains("same disk"));

    backups_outlive_their_stack(&lab);
    every_form_of_target_is_checked(&lab);
    a_node_without_its_disk_stores_nothing(&lab);
}

fn a_move_changes_the_verdict(lab: &Lab) {
    assert!(volume(lab, "move shop_data board1").contains("warning: losing board1"));
    assert_eq!(rehearse(lab, "lose=board1"), Value::Null);
    assert!(volume(lab, "ls").contains("unprotected"));
    lab.wait("a health warning", || is_warned(lab));
    assert!(!volume(lab, "move shop_data board2").contains("warning"));
    assert_eq!(rehearse(lab, "lose=board2"), "board1/safe:shop");
    assert!(all_output(&lab.try_bramble(&["why", "shop"])).contains("in board1/safe:shop"));
    lab.wait("the warning clears", || !is_warned(lab));
}

fn a_rollback_follows_a_prune(lab: &Lab) {
    deploy(lab, WEB);
    for node in [1, 2] {
        let containers = || lab.docker(node, &["ps", "-aq", "--filter=name=shop_db"]);
        lab.wait("the containers are gone", || containers().trim().is_empty());
        lab.docker(node, &["volume", "prune", "-af"]);
    }
    lab.docker(1, &["image", "prune", "-af"]);
    lab.docker(1, &["image", "inspect", "database"]);
    lab.bramble(&["stack", "rollback", "shop"]);
    assert_eq!(shell(lab, 2, "shop_db", "cat /database /data/table"), "row");
}

fn backups_outlive_their_stack(lab: &Lab) {
    lab.docker(1, &["service", "rm", "shop_db", "shop_web"]);
    // This node has no record of the backups in `copied`.
    volume(lab, "create copied");
    volume(lab, "create unused");
    let copied = data(lab, 1, "copied").join("old/db-20261222T0300Z.tar.gz");
    fs::create_dir(copied.parent().unwrap()).unwrap();
    fs::write(&copied, "backup").unwrap();
    assert!(lab.docker(1, &["volume", "prune", "-af"]).contains("unused"));
    assert!(
        all_output(&lab.try_docker(1, &["volume", "rm", "-f", "safe"])).contains("holds backups")
    );
    assert!(try_volume(lab, "rm copied").unwrap_err().contains("--delete-backups"));
    assert!(copied.exists() && volume(lab, "backups --quiet").contains("shop_data-"));
    assert_eq!(volume(lab, "ls").matches("(holds backups)").count(), 2);
    volume(lab, "rm --delete-backups copied");
    assert!(!copied.exists());
}

fn every_form_of_target_is_checked(lab: &Lab) {
    let (link, mount_point) = (lab.directory().join("usb"), lab.directory().join("empty"));
    let plug_in = |name: &str| {
        fs::create_dir_all(lab.directory().join(name)).unwrap();
        let _ = fs::remove_file(&link);
        symlink(name, &link).unwrap();
    };
    plug_in("disk");
    let path = link.to_str().unwrap();
    volume(lab, &format!("create usb -o type=none -o o=bind -o device={path}"));
    let targets = [("a", path), ("b", "usb:daily"), ("c", "nas:home")];
    for (name, target) in targets {
        let labels = format!("--label=bramble.backup=@yearly --label=bramble.backup.to={target}");
        volume(lab, &format!("create {name} {labels}"));
        volume(lab, &format!("backup {name} --now"));
        let entry = report(lab, name);
        assert!(entry["BackupRisk"].to_string().contains("same disk"), "{entry}");
        assert_eq!(entry["SurvivingBackup"], Value::Null);
    }
    for (name, target) in &targets[..2] {
        plug_in("empty");
        let refused = try_volume(lab, &format!("backup {name} --now")).unwrap_err();
        assert!(refused.contains("not mounted"), "{refused}");
        assert_eq!(fs::read_dir(&mount_point).unwrap().count(), 0);
        plug_in("replacement");
        volume(lab, &format!("accept-target {target} --node board1"));
        volume(lab, &format!("backup {name} --now"));
    }
}

fn a_node_without_its_disk_stores_nothing(lab: &Lab) {
    // An appliance creates this file when it runs from memory.
    fs::write(lab.directory().join("1/data/diskless"), "").unwrap();
    lab.kill(1);
    lab.start(1);
    lab.wait("the node reports it", || {
        lab.get(1, "/nodes").unwrap_or_default().to_string().contains("board.diskless")
    });
    assert!(try_volume(lab, "create new").unwrap_err().contains("no usable data partition"));
    lab.docker(1, &["service", "create", "-d", "--name=late", "--mount=src=new,dst=/n", "busybox"]);
    lab.wait("the task waits", || {
        all_output(&lab.try_bramble(&["why", "late"])).contains("cannot use the data partition")
    });
}
