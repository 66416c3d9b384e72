//! Volumes and backups on a NAS.

use std::{fs, path::Path};

use serde_json::Value;

use crate::{
    busybox,
    library::{self, Library},
    machine::{BOOT, Machine},
    nas::{ADDRESS, NAME, Nas, PASSWORD, USER},
    observer::Observer,
    one_board::BOOTSTRAPPING,
    segment::Segment,
};

/// Runs a shell command in a service with a volume at `/data`.
fn serve(observer: &Observer, name: &str, volume: &str, options: &[&str], line: &str) {
    let mount = format!("type=volume,source={volume},target=/data");
    let options = options.iter().map(|option| format!(",\"volume-opt={option}\""));
    let mount = [mount, options.collect()].concat();
    let create = ["service", "create", "--detach", "--quiet", "--name", name, "--mount", &mount];
    observer.docker_with_retry(&[&create[..], &[busybox::IMAGE, "sh", "-c", line]].concat());
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_default()
}

#[tier::deep]
fn services_store_their_data_and_backups_on_a_nas() {
    let segment = Segment::new();
    let nas = Nas::new(&segment);
    let mut board = Machine::parallel(&segment, 1);
    board.boot().wait_for(BOOTSTRAPPING, BOOT);
    let observer = Observer::join(&segment, 1);
    observer.load_busybox();

    let address = format!("o=addr={NAME}");
    let smb_login = format!("o=username={USER},password={PASSWORD}");
    let share = format!("device=//{NAME}/share");
    for (kind, options) in [
        ("nfs", ["type=nfs", &address, "device=:/share"]),
        ("cifs", ["type=cifs", &smb_login, &share]),
    ] {
        let line =
            format!("mkdir -p /data/{kind}; cat /data/known > /data/{kind}/file; sleep 100000");
        fs::write(nas.share().join("known"), "what was there").expect("write the file");
        serve(&observer, kind, kind, &options, &line);
        let file = nas.share().join(kind).join("file");
        observer
            .wait(&format!("a container writes over {kind}"), || read(&file) == "what was there");
    }

    // Back up local volumes to both share types.
    let mut expected = Vec::new();
    for kind in ["nfs", "cifs"] {
        let name = format!("kept-{kind}");
        serve(&observer, &name, &name, &[], "echo mine > /data/file; sleep 100000");
        let to = format!("bramble.backup.to={kind}:backups");
        let labels = ["--label-add", "bramble.backup=* * * * *", "--label-add", &to];
        let update = ["service", "update", "--detach", "--quiet"];
        observer.docker_with_retry(&[&update[..], &labels, &[&name]].concat());
        expected.push(name);
    }
    let backups = || {
        let found = fs::read_dir(nas.share().join("backups")).into_iter().flatten().flatten();
        let found = found.filter(|entry| !entry.file_name().to_string_lossy().starts_with('.'));
        found.map(|entry| entry.path()).collect::<Vec<_>>()
    };
    observer.wait("both volumes are backed up", || {
        let found = backups();
        let is_complete = |path: &Path| path.to_string_lossy().ends_with(".tar.zst");
        expected.iter().all(|name| {
            found.iter().any(|it| is_complete(it) && it.to_string_lossy().contains(name.as_str()))
        })
    });
    for backup in backups() {
        let backup = backup.to_str().expect("a path").to_owned();
        let file = crate::command::run("tar", &["--zstd", "-xOf", &backup, "./file"]);
        assert_eq!(file, "mine\n", "{backup}");
    }
}

#[tier::deep]
fn repositories_on_a_nas_are_expired_verified_and_restored() {
    let segment = Segment::new();
    let nas = Nas::new(&segment);
    let mut board = Machine::parallel(&segment, 1);
    board.boot().wait_for(BOOTSTRAPPING, BOOT);
    let observer = Observer::join(&segment, 1);
    let node = observer.machine_at(&board.address()).hostname;

    let nfs = format!("--opt=o=addr={ADDRESS} --opt=device=:/share");
    let smb = format!("--opt=o=username={USER},password={PASSWORD} --opt=device=//{ADDRESS}/share");
    for (kind, options) in [("cifs", smb), ("nfs", nfs)] {
        let create = format!("create {kind} --node {node} --opt=type={kind} {options}");
        library::volume(&observer, &Vec::from_iter(create.split(' ')));
        let photos = Library::create(&segment, &observer, &node, &format!("{kind}:{kind}"), 2);
        let target = nas.share().join(kind);
        let repository = photos.repository(&target);
        let count = |name: &str| fs::read_dir(repository.join(name)).expect("a directory").count();
        observer.wait("the expired snapshot is deleted", || count("snapshots") == 2);

        library::volume(&observer, &["verify-backups", photos.name()]);
        let health = read(&repository.join("bramble/health.json"));
        let health: Value = serde_json::from_str(&health).expect("the outcome is recorded");
        assert!(health["fully_verified_at"].is_u64(), "{kind}: {health}");
        assert!(health["damaged_at"].is_null(), "{kind}: {health}");
        photos.check(&target);
        observer.wait("all locks are released", || count("bramble/locks") == 0);
    }
}

#[tier::deep]
fn a_node_sets_its_clock_from_a_time_server_with_a_local_name() {
    let segment = Segment::new();
    let _nas = Nas::new(&segment);
    let mut board = Machine::parallel(&segment, 1);
    board.set_clock("2020-01-01");
    board.card().configure(&format!("[time]\nservers = ['{NAME}']\n"));
    board.boot().wait_for("clock synchronized with NTP", BOOT);
}
