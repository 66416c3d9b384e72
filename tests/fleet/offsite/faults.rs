//! Corruption, interruptions and lost nodes. `tests/run offsite` runs these.

mod rest;

use std::fs;

use super::{DESCRIBE, assert_shop, deploy_shop, offsite, site::Site};

const RESTIC: &str = "restic -r disk/files/repository -p disk/key --no-cache --no-lock";
const INVENTORY: &str = "for kind in service volume secret image; do docker $kind ls -q; done";
const DATABASE: &str = "bramble service create --name db --mount src=rows,dst=/db \
    --label 'bramble.backup.command=echo dumped; cat /db/rows && ! test -e /db/fail' \
    --label 'bramble.backup.restore=cat >> /db/loaded' \
    --entrypoint sh shop -c 'touch /db/rows; sleep 1d'";

#[tier::deep]
fn corruption_changes_nothing_and_an_interrupted_restore_can_be_repeated() {
    let disk = tempfile::tempdir().unwrap();
    let old = Site::new(2, disk.path());
    let expected = deploy_shop(&old);
    old.project.run(DATABASE);
    old.exec("db", "echo row > /db/rows");
    let first = old.project.run(&offsite("enable"));
    old.exec("shop_app", "head -c 3000000 /dev/urandom > /data/later");
    old.project.run("sleep 3 && touch mark && bramble offsite run");
    let pack = old.project.run("find disk/files/repository/data -newer mark -size +2M");
    old.project.run(&format!("printf damage | dd of={pack} bs=1 seek=1000000 conv=notrunc"));
    old.project.refused("bramble offsite verify", "damaged");
    drop(old);

    let new = Site::new(2, disk.path());
    let (project, lab) = (&new.project, &new.project.lab);
    let blank = project.run(INVENTORY);
    project.refused(&offsite("restore"), "damaged or unreadable, and nothing was changed");
    assert_eq!(project.run(INVENTORY), blank);

    let restore = format!("{} --no-verify --backup {first}", offsite("restore"));
    project.run(&format!("{restore} > restore.log 2>&1 &"));
    project.await_output("cat restore.log", "restoring volume shop_data");
    new.set_link("down");
    (1..=2).for_each(|node| lab.kill(node));
    (1..=2).for_each(|node| lab.start(node));
    new.set_link("up");
    lab.wait_until_ready();
    project.run(&restore);
    assert_shop(&new, &expected);
    project.refused(&offsite("restore --volume shop_data --overwrite"), "shop_data: ");
    assert_shop(&new, &expected);

    new.exec("shop_app", "echo newer > /data/photo");
    project.run(&restore);
    assert_eq!(new.exec("shop_app", "cat /data/photo"), "newer");
    assert_eq!(new.exec("db", "cat /db/loaded"), "dumped\nrow");
    project.run(&format!("{restore} --volume shop_data --overwrite"));
    assert_shop(&new, &expected);
}

#[tier::deep]
fn failed_and_interrupted_attempts_are_not_backups() {
    let disk = tempfile::tempdir().unwrap();
    let site = Site::new(1, disk.path());
    let (project, lab) = (&site.project, &site.project.lab);
    let expected = deploy_shop(&site);
    project.run(DATABASE);
    let first = project.run(&offsite("enable --keep 1 --keep-weekly 0 --max-pause 10s"));
    site.exec("db", "touch /db/fail");
    let output = project.refused("bramble offsite run", "exited with status 1");
    assert!(output.contains("rows was saved as files"), "{output}");
    project.await_output("bramble why", "rows has the data of an earlier backup");
    assert_ne!(project.run("bramble offsite ls -q"), first);

    site.exec("db", "rm /db/fail");
    let second = project.run("bramble offsite run");
    assert_eq!(project.run("bramble offsite ls -q"), second);
    let status = lab.get(1, "/bramble/offsite").unwrap();
    assert!(status["AddedBytes"].as_u64().unwrap() < 100_000, "{status}");
    assert_eq!(status["Warnings"], serde_json::json!([]));
    let visible = format!("{status}{}", fs::read_to_string(lab.directory().join("1/log")).unwrap());
    assert!(!visible.contains(&project.run("cat disk/key")) && !visible.contains("PRIVATE KEY"));

    project.run("bramble offsite run --detach");
    project.await_output("ls ../1/data", "offsite-unfinished");
    site.set_link("down");
    assert_eq!(site.exec("shop_app", DESCRIBE), expected);
    lab.crash(1);
    // Either Bramble's timeout or that of ssh ends the attempt. Both messages say what to check.
    project.await_output("bramble offsite status", "the off-site backup failed");
    let status = project.run("bramble offsite status");
    let advice = ["check the host, port and firewall", "check that the server is reachable"];
    assert!(advice.iter().any(|text| status.contains(text)), "{status}");
    let manifests =
        format!("{RESTIC} snapshots --tag bramble-manifest --json | jq -r .[].short_id");
    assert_eq!(project.run(&manifests), second);
    site.set_link("up");
    lab.wait("the next daemon repeats the backup", || {
        let status = lab.get(1, "/bramble/offsite");
        status.is_some_and(|it| it["Running"] == false && it["Error"].is_null())
    });
    project.run("bramble offsite verify && bramble offsite disable");
    lab.wait("restic's containers are removed", || lab.container_processes(1).len() == 2);
}

#[tier::wide]
fn a_lost_node_s_volumes_survive_retention_and_are_consistent_with_each_other() {
    let disk = tempfile::tempdir().unwrap();
    let mut site = Site::new(3, disk.path());
    site.project.run(
        "bramble service create --name counter --mount src=a,dst=/a --mount src=b,dst=/b \
         --mount src=empty,dst=/empty --mount src=cache,dst=/cache --label bramble.backup.exclude=/cache \
         busybox sh -c 'test -e /a/n && sleep 1d; while usleep 2000; do echo >> /a/n; echo >> /b/n; done'",
    );
    site.exec("counter", "chown 5:6 /empty");
    site.project.run(&offsite("enable --keep 1 --keep-weekly 0"));
    let lost = site.node_of("counter");
    site.project.node = lost % 3 + 1;
    let project = &site.project;
    project.run("docker run --rm busybox true && docker run --rm restic sleep 0");
    project.lab.kill(lost);
    project.await_output("docker node ls", "Down");
    let output = project.refused("bramble offsite run", "the backup is incomplete");
    assert!(output.contains("is unavailable; a has the data of an earlier backup"), "{output}");
    assert_eq!(project.run("bramble offsite ls --format {{.Volumes}}"), "3");
    let output = project.run("bramble offsite restore 2>&1");
    assert!(output.contains("waits for volume cache"), "{output}");
    project.run(&format!("bramble volume discard cache --node board{lost}"));
    project.lab.wait("the service moves", || site.node_of("counter") != lost);
    let count = |name| site.exec("counter", &format!("wc -l < /{name}/n")).parse::<u64>().unwrap();
    let (a, b) = (count("a"), count("b"));
    assert!(b > 0 && (b..=b + 1).contains(&a), "{a} and {b}");
    assert_eq!(site.exec("counter", "stat -c %u:%g /empty"), "5:6");
}

#[tier::deep]
fn the_schedule_saves_nested_and_single_file_bind_mounts() {
    let disk = tempfile::tempdir().unwrap();
    let old = Site::new(1, disk.path());
    old.project.run(
        "cd -P disk && mkdir -p host/outer/inner && touch host/file && \
         bramble service create --name app --mount type=bind,src=$PWD/host/outer,dst=/outer \
         --mount type=bind,src=$PWD/host/outer/inner,dst=/inner \
         --mount type=bind,src=$PWD/host/file,dst=/file busybox",
    );
    old.exec("app", "echo 1 > /outer/x; echo 2 > /inner/x; echo 3 > /file; chown 7:8 /file");
    let first = old.project.run(&offsite("enable --schedule '* * * * *'"));
    old.project.run("sleep $((60 - $(date +%s) % 60))");
    let lab = &old.project.lab;
    lab.wait("a scheduled backup finishes", || {
        lab.get(1, "/bramble/offsite")
            .is_some_and(|it| !it["LastBackup"].to_string().contains(&first))
    });
    drop(old);
    fs::remove_dir_all(disk.path().join("host")).unwrap();

    let new = Site::new(1, disk.path());
    new.project.run(&offsite("restore"));
    let found = new.exec("app", "cat /outer/x /inner/x /file; stat -c %u:%g /file");
    assert_eq!(found, "1\n2\n3\n7:8");
}
