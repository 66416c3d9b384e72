//! Wrong addresses, mapped files, full disks and older images, against the REST server.

use std::{
    io::{Read, Write},
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use crate::{
    disks::Disk,
    fidelity::{TREE, assert_same, directory, tree},
    offsite::{
        rest::{RESTORE, SERVICE, manifest, restore_by_hand},
        server::{ADDRESS, OPTIONS, RESTIC, RestSite},
    },
};

#[tier::deep]
fn writes_through_a_mapping_reach_this_backup_and_the_next() {
    let rest = RestSite::new();
    let (project, mapped) = (&rest.site.project, rest.path("mapped"));
    let mount = format!("--mount type=bind,src={},dst=/mapped", mapped.display());
    project.run(&format!("mkdir disk/mapped && {SERVICE} {mount} busybox"));
    let mut python = Command::new("python3");
    python.args([TREE, "map"]).arg(mapped).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut writer = python.spawn().unwrap();
    let mut write = |line: &str| {
        writeln!(writer.stdin.as_ref().unwrap(), "{line}").unwrap();
        writer.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    };
    write("early 1");
    write("twice 1");
    project.run("sleep 3");
    let enable = format!("bramble offsite enable {ADDRESS} {OPTIONS} --keep 2");
    rest.back_up(&enable, |step| match step {
        "before" => write("twice 2"),
        "after" => ["early 3", "twice 3"].into_iter().for_each(&mut write),
        _ => {}
    });
    let first = manifest(project);
    project.run("sleep 3; bramble offsite run");
    let second = manifest(project);
    assert_eq!([&first["format"], &second["format"]], [2, 1]);
    for manifest in [first, second] {
        let restored = restore_by_hand(project, &manifest, "mapped");
        assert_eq!(project.run(&format!("cat {restored}/early {restored}/twice")), "33");
    }
    project.run("bramble offsite run");
    assert_eq!(project.run(&format!("{RESTIC} snapshots --json --path /changes.tar")), "[]");
    assert!(writer.wait().unwrap().success());
}

#[tier::deep]
fn a_wrong_address_names_its_cause_within_15_seconds() {
    let rest = RestSite::new();
    let project = &rest.site.project;
    let refused = |command: &str, cause: &str| {
        let start = Instant::now();
        let output = project.refused(&format!("bramble offsite {command}"), cause);
        let time = start.elapsed();
        assert!(time < Duration::from_secs(15), "{command} took {time:?}");
        assert!(!output.contains("message_type") && !output.contains("hunter2"), "{output}");
        output
    };
    let by_mdns = "rest:http://nas.local:8000/rest";
    project.run(&format!("bramble offsite enable {by_mdns} {OPTIONS}"));
    project.write(
        "s3.env",
        "export AWS_ACCESS_KEY_ID=id\r\nexport AWS_SECRET_ACCESS_KEY='hunter2'\r\n",
    );
    for (command, cause) in [
        ("enable rest:http://pi:hunter2@backup.test:1/", "connection refused"),
        ("ls rest:http://typo.test/", "no such host"),
        ("verify rest:http://typo.local/", "resolve typo.local"),
        ("restore rest:http://backup.test:8001/", "no response within"),
        ("ls rest:http://backup.test:8000/typo", "repository does not exist"),
        ("enable s3:backup.test:1/bucket --env-file s3.env", "connection refused"),
    ] {
        refused(&format!("{command} {OPTIONS}"), cause);
    }
    let sftp = "ls sftp:pi@nas.local:a --ssh-key disk/client --known-hosts disk/known-hosts";
    let output = refused(&format!("{sftp} {OPTIONS}"), "check that the server is reachable");
    // restic sometimes loses ssh's own message.
    assert_eq!(
        output.contains("subprocess ssh"),
        output.contains("Connection refused"),
        "{output}"
    );
    project.run("rm -r disk/files/rest");
    refused("run", "repository does not exist");
}

#[tier::deep]
fn refused_metadata_is_a_warning_and_a_missing_path_is_an_error() {
    let rest = RestSite::new();
    let (project, files) = (&rest.site.project, directory(1, "files"));
    let _disk = Disk::attach(&project.lab, 1, 400);
    rest.set_resolver();
    project.lab.wait_until_ready();
    project.run(&format!("{SERVICE} busybox"));
    // tmpfs holds larger attributes than ext4.
    let inner = format!("{}/1/data/volumes/files/data/inner", project.lab.directory().display());
    let on_node = format!("nsenter --mount --target {}", project.lab.supervisor(1));
    project.run(&format!("mkdir {inner} && {on_node} mount -t tmpfs none {inner}"));
    rest.back_up(&format!("bramble offsite enable {ADDRESS} {OPTIONS}"), |step| {
        project.run(&format!(
            "{on_node} python3 -c \"import os; os.chdir('{inner}'); open('{step}', 'w').write('{step}'); \
             os.setxattr('{step}', 'trusted.large', bytes(9000))\""
        ));
    });
    project.run(&format!("{on_node} umount {inner}"));
    let output = project.run(RESTORE);
    assert_eq!(project.run(&format!("cat {files}/inner/*")), "afterbefore");
    assert!(output.contains("trusted.large"), "{output}");

    let mut manifest = manifest(project);
    manifest["volumes"][0]["snapshot"] = manifest["state"].clone();
    project.write("manifest.json", &manifest.to_string());
    project.run(&format!(
        "{RESTIC} backup --host $({RESTIC} snapshots --json | jq -r '.[0].hostname') --stdin \
         --stdin-filename manifest.json --tag bramble-manifest,sequence=9,created=1,volumes=1 < manifest.json"
    ));
    project.refused(RESTORE, "lacks files");
    assert_eq!(project.run(&format!("cat {files}/inner/*")), "afterbefore");
}

#[tier::deep]
fn changes_that_do_not_fit_the_disk_are_uploaded_during_the_pause() {
    let rest = RestSite::new();
    let project = &rest.site.project;
    let disk = Disk::attach(&project.lab, 1, 400);
    rest.set_resolver();
    project.lab.wait_until_ready();
    project.run(&format!("{SERVICE} busybox"));
    let write = "head -c 12000000 /dev/urandom > /files/large";
    rest.back_up(&format!("bramble offsite enable {ADDRESS} {OPTIONS}"), |step| match step {
        "before" => drop(rest.site.exec("app", write)),
        "after" => disk.fill(25 << 20),
        _ => assert!(rest.is_paused()),
    });
    disk.clear();
    let expected = rest.site.exec("app", "sha1sum /files/large; rm /files/large");
    project.run(RESTORE);
    assert_eq!(rest.site.exec("app", "sha1sum /files/large"), expected);

    // If the server then stops responding, the limit ends the pause.
    let enable = format!("! bramble offsite enable {ADDRESS} {OPTIONS} --max-pause 15s");
    rest.back_up(&enable, |step| match step {
        "before" => drop(rest.site.exec("app", write)),
        "after" => disk.fill(25 << 20),
        _ => drop(project.lab.wait("the service resumes", || !rest.is_paused())),
    });
    project.await_output("cat output", "raise --max-pause");
}

#[tier::deep]
fn an_image_with_an_old_restic_works() {
    let rest = RestSite::new();
    let (project, files) = (&rest.site.project, directory(1, "files"));
    project.write("old/Dockerfile", "FROM restic\nCOPY restic /usr/bin/restic\n");
    project.run(&format!(
        "cp $BRAMBLE_OLD_RESTIC old && docker build -t old old && {SERVICE} busybox"
    ));
    tree(project, "create", &files);
    // restic 0.14 restores neither holes nor the attributes of links and FIFOs.
    project.run(&format!("cd {files}; rm sparse dangling fifo; sleep 3"));
    let enable = "bramble offsite enable --image old --key-file disk/key";
    project.refused(&format!("{enable} rest:http://backup.test:1/"), "connection refused");
    rest.back_up(&format!("{enable} {ADDRESS}"), |step| {
        if step == "after" {
            tree(project, "change", &files);
        }
    });
    let expected = tree(project, "describe", &files);
    project.run(&format!("rm -r {files}/* && bramble offsite verify && {RESTORE}"));
    assert_same(&tree(project, "describe", &files), &expected);
}
