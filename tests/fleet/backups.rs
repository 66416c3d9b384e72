//! Backups restore after a node is lost, and bad input changes nothing.

mod protection;

use std::{
    fs,
    io::Read,
    path::PathBuf,
    process::{Command, Stdio},
};

use serde_json::Value;

use crate::{
    lab::{Lab, all_output, binary},
    network_faults::with_busybox,
};

const SCHEDULE: &str = "--label=bramble.backup=@yearly --label=bramble.backup.to=board1/backups:";

/// Runs `bramble volume`, and returns all its output.
fn try_volume(lab: &Lab, line: &str) -> Result<String, String> {
    let output =
        lab.try_bramble(&["volume"].into_iter().chain(line.split(' ')).collect::<Vec<_>>());
    if output.status.success() { Ok(all_output(&output)) } else { Err(all_output(&output)) }
}

fn volume(lab: &Lab, line: &str) -> String {
    try_volume(lab, line).unwrap_or_else(|error| panic!("volume {line}: {error}"))
}

fn create_service(lab: &Lab, name: &str, options: &str, more: &[&str]) -> u8 {
    let line = format!("service create --detach --stop-signal=KILL --name={name} {options}");
    let words: Vec<&str> = line.split_whitespace().collect();
    lab.docker(1, &[&words, more, &["busybox", "sleep", "9999"]].concat());
    node_of(lab, name, &[])
}

fn node_of(lab: &Lab, service: &str, lost: &[u8]) -> u8 {
    let find = || lab.running(1, service).into_iter().find(|node| !lost.contains(node));
    lab.wait("the service runs", || find().is_some());
    find().expect("a container")
}

/// Runs a shell command in a service's container.
fn shell(lab: &Lab, node: u8, service: &str, line: &str) -> String {
    let find = || lab.docker(node, &["ps", "--quiet", &format!("--filter=name={service}.")]);
    lab.wait("its container runs", || !find().trim().is_empty());
    lab.docker(node, &["exec", find().trim(), "sh", "-c", line]).trim().to_owned()
}

fn data(lab: &Lab, node: u8, volume: &str) -> PathBuf {
    lab.directory().join(format!("{node}/data/volumes/{volume}/data"))
}

/// Node 1 is the only manager, so that the cluster survives the loss of all others.
fn with_one_manager(nodes: u8) -> Lab {
    let lab = with_busybox(nodes);
    lab.leave_node_1_as_only_manager();
    lab
}

fn destroy(lab: &Lab, node: u8) {
    lab.kill(node);
    lab.wait("its volumes are unreachable", || volume(lab, "ls").contains("unreachable"));
}

#[tier::core]
fn a_stack_is_restored_from_its_own_backups_after_each_of_two_lost_nodes() {
    let lab = with_one_manager(3);
    // Not in the lab's directory: /run is a system path.
    let uploads = tempfile::tempdir().expect("create a directory");
    let bind = uploads.path().display();
    // All nodes of a lab see the host's files, so the bind gets a directory for each.
    let source = format!("{bind}/{{{{.Node.Hostname}}}}");
    fs::create_dir_all(format!("{bind}/board3")).expect("create the directory");
    volume(&lab, "create db --node board3 --label room=attic");
    let options = format!(
        "{SCHEDULE} --label=com.docker.stack.namespace=shop --mount=src=db,dst=/db \
         --mount=type=bind,src={source},dst=/up --constraint=node.hostname!=board1"
    );
    assert_eq!(create_service(&lab, "app", &options, &[]), 3);
    for row in ["old", "new"] {
        shell(&lab, 3, "app", &format!("echo {row} > /db/row; echo photo > /up/file"));
        volume(&lab, "backup db --now");
    }
    volume(&lab, &format!("backup {source} --now"));
    // An empty volume of the same name has the newest backup, and keeps only one.
    volume(&lab, &format!("create db --node board1 {SCHEDULE} --label=bramble.backup.keep=1"));
    volume(&lab, "backup db --node board1 --now");
    assert!(volume(&lab, "backups db --quiet").lines().count() >= 3);

    destroy(&lab, 3);
    let output_text = volume(&lab, "restore --latest --stack shop");
    assert!(output_text.contains("created new volume db on board2"), "{output_text}");
    assert_eq!(shell(&lab, 2, "app", "cat /db/row /up/file"), "new\nphoto");

    destroy(&lab, 2);
    lab.docker(1, &["node", "rm", "--force", "board2"]);
    lab.docker(
        1,
        &["service", "update", "--detach", "--constraint-rm=node.hostname!=board1", "app"],
    );
    let refused = try_volume(&lab, "restore db --latest").expect_err("the name is taken");
    assert!(refused.contains("--node"), "{refused}");
    volume(&lab, "rm db --node board1");
    volume(&lab, "restore db --latest");
    volume(&lab, &format!("restore {source} --latest"));
    assert_eq!(shell(&lab, 1, "app", "cat /db/row /up/file"), "new\nphoto");
    assert_eq!(lab.get(1, "/volumes/db").expect("a response")["Labels"]["room"], "attic");
}

#[tier::core]
fn an_application_switches_to_the_newer_data_of_a_returned_node() {
    let lab = with_one_manager(2);
    volume(&lab, "create db --node board2");
    volume(&lab, "create up --node board2");
    let options = format!(
        "{SCHEDULE} --label=com.docker.stack.namespace=shop --mount=src=db,dst=/db \
         --mount=src=up,dst=/up"
    );
    assert_eq!(create_service(&lab, "app", &options, &[]), 2);
    shell(&lab, 2, "app", "echo old | tee /db/row /up/file");
    volume(&lab, "backup db --now");
    volume(&lab, "backup up --now");
    shell(&lab, 2, "app", "echo new | tee /db/row /up/file");
    destroy(&lab, 2);
    volume(&lab, "restore --latest --stack shop");
    shell(&lab, 1, "app", "echo restored | tee /db/row /up/file");

    lab.start(2);
    let problems = || lab.get(1, "/bramble/problems").expect("a response").to_string();
    lab.wait("the problem is raised", || problems().contains("back with newer data of shop"));
    assert!(problems().contains("comes from a backup of"), "{}", problems());
    lab.wait("the old task has stopped", || lab.docker(2, &["ps", "--quiet"]).trim().is_empty());
    volume(&lab, "dismiss db --node board2");
    lab.wait("the problem ends", || !problems().contains("newer_data"));
    volume(&lab, "use db --all --node board2");
    assert_eq!(shell(&lab, 2, "app", "cat /db/row /up/file"), "new\nnew");
    assert_eq!(fs::read_to_string(data(&lab, 1, "up").join("file")).unwrap(), "restored\n");
}

#[tier::core]
fn dumps_are_verified_and_a_new_card_takes_over_from_a_dump_or_a_file() {
    let lab = with_one_manager(2);
    let commands = [
        "--label=bramble.backup.command=echo header; cat /db/rows; true",
        "--label=bramble.backup.restore=awk 'NR > 1' >> /db/rows",
    ];
    let on = "--constraint=node.hostname==board2";
    create_service(&lab, "db", &format!("{SCHEDULE} {on} --mount=src=db,dst=/db"), &commands);
    create_service(&lab, "web", &format!("{on} --mount=src=web,dst=/web"), &[]);
    shell(&lab, 2, "db", "echo one > /db/rows");
    shell(&lab, 2, "web", "echo page > /web/index");
    let file = |name: &str| lab.directory().join(name).display().to_string();
    let (dump, archive) = (file("db.dump.gz"), file("web.tar.gz"));
    volume(&lab, "backup db --now");
    volume(&lab, &format!("backup db --to {dump}"));
    volume(&lab, &format!("backup web --to {archive}"));
    let [whole, files] = [&dump, &archive].map(|file| fs::read(file).expect("a backup"));
    for bad in [&[][..], &whole[..whole.len() - 1], &files, b"not\nfound\n"] {
        fs::write(&dump, bad).expect("write the file");
        let refused = try_volume(&lab, &format!("restore db {dump}")).expect_err("bad input");
        assert!(refused.contains("invalid dump"), "{refused}");
    }
    assert_eq!(shell(&lab, 2, "db", "cat /db/rows"), "one");

    destroy(&lab, 2);
    fs::remove_dir_all(lab.directory().join("2/data")).expect("the card is erased");
    fs::create_dir(lab.directory().join("2/data")).expect("a new card");
    lab.start(2);
    lab.wait("the new card has joined", || {
        let nodes = lab.get(1, "/nodes").unwrap_or_default();
        let is_ready = |node: &&Value| node["Status"]["State"] == "ready";
        nodes.as_array().into_iter().flatten().filter(is_ready).count() == 2
    });
    volume(&lab, "restore db --latest");
    assert_eq!(shell(&lab, 2, "db", "cat /db/rows"), "one");
    volume(&lab, &format!("restore web {archive} --node board2"));
    assert_eq!(shell(&lab, 2, "web", "cat /web/index"), "page");
}

#[tier::core]
fn bad_archives_change_nothing_and_create_nothing() {
    let lab = Lab::up(1);
    lab.docker(1, &["volume", "create", "db"]);
    let (row, file) = (data(&lab, 1, "db").join("row"), lab.directory().join("db.tar"));
    fs::write(&row, "one").expect("write the file");
    volume(&lab, &format!("backup db --to {}", file.display()));
    let whole = fs::read(&file).expect("a backup");
    for bad in [&[][..], &whole[..512], &whole[..1_025], &[0; 10_240], &b"text".repeat(1 << 20)] {
        fs::write(&file, bad).expect("write the file");
        for name in ["db", "new"] {
            let refused = try_volume(&lab, &format!("restore {name} {}", file.display()));
            let refused = refused.expect_err("bad input");
            assert!(refused.contains("invalid backup"), "{refused}");
        }
        assert_eq!(fs::read(&row).expect("it is untouched"), b"one");
        assert_eq!(
            fs::read_dir(lab.directory().join("1/data/volumes"))
                .expect("list the directory")
                .count(),
            1
        );
    }
    fs::write(&file, whole).expect("write the file");
    assert!(
        volume(&lab, &format!("restore new {}", file.display())).contains("created new volume")
    );
}

#[tier::core]
fn an_adopted_directory_restores_from_old_and_new_backups_and_failures_are_reported() {
    let lab = with_busybox(1);
    let [directory, disk] =
        ["adopted", "disk"].map(|it| lab.directory().join(it).display().to_string());
    fs::create_dir(&directory).expect("create the directory");
    volume(&lab, &format!("create db --opt type=none --opt o=bind --opt device={directory}"));
    let options = format!(
        "--mount=src=db,dst=/db --label=bramble.backup=@yearly --label=bramble.backup.keep=1 \
         --label=bramble.backup.to={disk}"
    );
    create_service(&lab, "app", &options, &[]);
    try_volume(&lab, "backup db --now").expect_err("the target does not exist");
    let metric = |name: &str| {
        let metrics = lab.get(1, "/bramble/metrics").expect("metrics");
        let found = metrics.as_array().into_iter().flatten().find(|it| it["name"] == name);
        found.expect("the metric exists")["samples"].clone()
    };
    let is_warned = || metric("bramble_board_problems").to_string().contains("backups");
    assert_eq!(metric("bramble_backup_failed")[0]["value"], 1.0);
    lab.wait("a health warning", is_warned);

    fs::create_dir(&disk).expect("create the directory");
    let legacy = "db-20261222T0300Z.tar.gz";
    shell(&lab, 1, "app", "echo legacy > /db/row");
    volume(&lab, &format!("backup db --to {disk}/{legacy}"));
    for row in ["old", "new"] {
        shell(&lab, 1, "app", &format!("echo {row} > /db/row"));
        volume(&lab, "backup db --now");
    }
    assert_eq!(metric("bramble_backup_failed")[0]["value"], 0.0);
    assert_eq!(metric("bramble_backup_same_disk")[0]["value"], 1.0);
    assert_eq!(lab.bramble(&["volume", "backups", "--quiet"]).lines().count(), 2);
    assert!(try_volume(&lab, "restore db --latest").expect_err("in use").contains("--stop"));
    for (input, row) in [(&*format!("--backup {legacy}"), "legacy"), ("--latest", "new")] {
        volume(&lab, &format!("restore db --stop {input}"));
        assert_eq!(shell(&lab, 1, "app", "cat /db/row"), row);
        assert_eq!(
            fs::read_to_string(format!("{directory}/row")).expect("read the file").trim(),
            row
        );
    }
}

#[tier::core]
fn an_emptied_volume_is_a_problem_and_expires_nothing_until_it_is_accepted() {
    let lab = with_busybox(1);
    let options = format!("{SCHEDULE} --mount=src=db,dst=/db --label=bramble.backup.keep=1");
    create_service(&lab, "app", &options, &[]);
    let stored = || lab.bramble(&["volume", "backups", "--quiet"]);
    let problems = || lab.get(1, "/bramble/problems").unwrap_or_default().to_string();
    shell(&lab, 1, "app", "head -c 400000 /dev/urandom > /db/photo");
    volume(&lab, "backup db --now");
    shell(&lab, 1, "app", "rm /db/photo");
    volume(&lab, "backup db --now");
    volume(&lab, "backup db --now");
    let held = stored();
    assert!(held.lines().count() >= 3, "{held}");
    lab.wait("a problem names the backup to restore", || {
        held.lines().any(|file| problems().contains(&format!("restore db --backup {file}")))
    });

    volume(&lab, "backup db --now --accept-shrink");
    assert_eq!(stored().lines().count(), 1);
    lab.wait("the problem ends", || !problems().contains("backup_shrank"));
}

#[tier::core]
fn a_new_directory_at_the_path_of_a_lost_one_does_not_expire_its_backups() {
    let (lab, disk) = (with_busybox(1), tempfile::tempdir().expect("create a directory"));
    let photos = disk.path().join("photos").display().to_string();
    fs::create_dir(&photos).expect("create the directory");
    let mount = format!("--mount=type=bind,src={photos},dst=/photos");
    create_service(&lab, "app", &format!("{SCHEDULE} {mount} --label=bramble.backup.keep=1"), &[]);
    let back_up = |text: &str| {
        shell(&lab, 1, "app", &format!("echo {text} > /photos/file"));
        volume(&lab, &format!("backup {photos} --now"));
    };
    back_up("lost");
    let lost = lab.bramble(&["volume", "backups", "--quiet"]);

    fs::rename(&photos, disk.path().join("unmounted")).expect("the disk is gone");
    fs::create_dir(&photos).expect("the mount point");
    lab.docker(1, &["service", "update", "--detach", "--force", "app"]);
    lab.wait("the bind is missing", || volume(&lab, "ls").contains("missing"));
    volume(&lab, &format!("discard {photos}"));
    back_up("first");
    back_up("second");

    let stored = lab.bramble(&["volume", "backups", "--quiet"]);
    assert!(stored.contains(&lost) && stored.lines().count() == 2, "{lost} is among {stored}");
    for (input, text) in [("--latest", "second"), (&*format!("--backup {}", lost.trim()), "lost")] {
        volume(&lab, &format!("restore {photos} --stop {input}"));
        assert_eq!(shell(&lab, 1, "app", "cat /photos/file"), text);
    }
}

#[tier::core]
fn restoring_a_bind_restarts_the_containers_below_it_and_the_writers_above_it() {
    let (lab, disk) = (with_busybox(1), tempfile::tempdir().expect("create a directory"));
    let (root, media) = (disk.path().display(), disk.path().join("media").display().to_string());
    fs::create_dir_all(format!("{media}/films")).expect("create the directory");
    std::os::unix::fs::symlink("media/films", format!("{root}/link")).expect("a link");
    create_service(&lab, "app", &format!("{SCHEDULE} --mount=type=bind,src={media},dst=/m"), &[]);
    let mounts = [
        ("below", "media/films:/m:ro"),
        ("linked", "link:/m"),
        ("above", ":/m"),
        ("reader", ":/m:ro"),
    ];
    for (name, mount) in mounts {
        let run = format!("run -d --stop-signal=KILL --name={name} -v {root}/{mount} busybox");
        lab.docker(1, &run.split(' ').chain(["sleep", "9999"]).collect::<Vec<_>>());
    }
    shell(&lab, 1, "app", "echo old > /m/films/list");
    volume(&lab, &format!("backup {media} --now"));
    shell(&lab, 1, "app", "echo new > /m/films/list");

    let refused = try_volume(&lab, &format!("restore {media} --latest")).expect_err("in use");
    let is_named = mounts.map(|(name, _)| refused.contains(name));
    assert_eq!(is_named, [true, true, true, false], "{refused}");
    volume(&lab, &format!("restore {media} --latest --stop"));
    for (name, file) in [("below", "list"), ("linked", "list"), ("above", "media/films/list")] {
        assert_eq!(lab.docker(1, &["exec", name, "cat", &format!("/m/{file}")]).trim(), "old");
    }
}

#[tier::core]
fn a_stalled_download_does_not_keep_the_application_paused() {
    let lab = with_busybox(1);
    let ticks = "while true; do echo >> /db/ticks; sleep 0.1; done";
    lab.docker(1, &["run", "--detach", "--volume=db:/db", "busybox", "sh", "-c", ticks]);
    fs::write(data(&lab, 1, "db").join("large"), vec![7; 32 << 20]).expect("write the file");
    let mut command = Command::new(binary());
    command.env("DOCKER_HOST", lab.docker_host(1)).args(["volume", "backup", "db", "--to", "-"]);
    let mut download = command.stdout(Stdio::piped()).spawn().expect("bramble starts");
    download.stdout.as_mut().expect("a pipe").read_exact(&mut [0]).expect("it has started");
    let ticks = || fs::metadata(data(&lab, 1, "db").join("ticks")).map_or(0, |it| it.len());
    let before = ticks();
    lab.wait("the application resumes", || ticks() > before + 1);
    let output = download.wait_with_output().expect("wait for exit");
    assert!(output.status.success() && output.stdout.len() > 32 << 20);
}
