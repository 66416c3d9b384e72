//! A backup of files that keep changing, to a server with a host name and latency.

use serde_json::Value;

use super::server::{ADDRESS, OPTIONS, RESTIC, RestSite};
use crate::{
    fidelity::{assert_same, directory, tree},
    project::Project,
};

pub(super) const SERVICE: &str = "bramble service create --name app --mount src=files,dst=/files";
pub(super) const RESTORE: &str = "bramble offsite restore --volume files --overwrite 2>&1";

pub(super) fn manifest(project: &Project) -> Value {
    let dump = format!("{RESTIC} dump --no-lock --tag bramble-manifest latest /manifest.json");
    serde_json::from_str(&project.run(&dump)).unwrap()
}

/// Restores a volume as the manual describes, and returns its directory.
pub(super) fn restore_by_hand(project: &Project, manifest: &Value, name: &str) -> String {
    let mut volumes = manifest["volumes"].as_array().unwrap().iter();
    let volume = volumes.find(|volume| volume["name"].as_str().unwrap().ends_with(name)).unwrap();
    let target = format!("restored/volumes/{}", volume["id"].as_str().unwrap());
    let mut snapshots = volume["snapshot"].as_str().unwrap().split('+');
    let base = snapshots.next().unwrap();
    project.run(&format!("rm -rf restored; {RESTIC} restore {base} --sparse --target restored"));
    for changes in snapshots {
        project.run(&format!(
            "{RESTIC} dump {changes} /changes.tar | tar -x --incremental --xattrs --xattrs-include='*' -C {target}"
        ));
    }
    target
}

#[tier::deep]
fn a_backup_is_the_state_at_a_pause_that_needs_no_network() {
    let rest = RestSite::new();
    let (project, files) = (&rest.site.project, directory(1, "files"));
    project.run(&format!("{SERVICE} busybox"));
    tree(project, "create", &files);
    rest.fill("files", 0..1_100);
    project.run("sleep 3");
    // GNU tar fills holes, and keeps attributes that a directory has lost or passes on.
    let contents = |path: &str| {
        project.run(&format!(
            "cd {path}; (find . ! -type s -printf '%p %M %U %n %T@\\n'; find . -type f -exec sha1sum {{}} +) | sort"
        ))
    };
    let (mut expected, mut expected_contents) = (String::new(), String::new());
    rest.back_up(&format!("bramble offsite enable {ADDRESS} {OPTIONS}"), |step| match step {
        // These files keep their ctime, but restic finds them under another name.
        "before" => drop(project.run(&format!("mv {files}/1 {files}/away"))),
        "after" => {
            project.run(&format!("mv {files}/away {files}/1"));
            tree(project, "change", &files);
            (expected, expected_contents) = (tree(project, "describe", &files), contents(&files));
        }
        _ => {
            assert!(!rest.is_paused());
            rest.site.exec("app", "cd /files; echo late | tee samba 0/0 late; rm -r renamed");
        }
    });
    assert_eq!(rest.take_requests("paused"), 0);
    for command in ["bramble offsite verify", RESTORE] {
        project.run(command);
        let requests = rest.take_requests("GET /rest/data/");
        assert!((1..60).contains(&requests), "`{command}` made {requests} requests for data");
    }
    assert_same(&tree(project, "describe", &files), &expected);
    let manifest = manifest(project);
    assert_eq!(manifest["format"], 2);
    assert_same(&contents(&restore_by_hand(project, &manifest, "files")), &expected_contents);
}
