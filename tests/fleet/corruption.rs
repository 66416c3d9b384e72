//! A node starts, warns and keeps its users' data whichever file of its data directory is corrupt.
//!
//! The daemon runs with the appliance's recovery policy. The rest of appliance mode stays off,
//! because it would set the host's clock and load kernel modules. Unit tests in the `bramble` crate
//! cover `hostname` and `os.json`, which only an appliance uses.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    thread,
    time::Duration,
};

use serde_json::json;

use crate::{
    http::request,
    lab::{Lab, all_output, binary},
    network_faults::with_busybox,
    swarm_keys::unlock,
};

/// The name and the content of the files that the container writes.
const PHOTO: &str = "photo";
const SNAPSHOT: &str = "consensus/snapshot/snapshot";
const LOCK: &str = "consensus/lock";
/// A valid `peering/clock`, which a node writes only after other nodes have sent it their time.
const SAVED_CLOCK: [u8; 7] = [0, 0x80, 0x80, 0x80, 0x80, 0x80, 1];
/// Files that a node writes only when a feature is used, or that are easily missed.
const EXPECTED: [&str; 7] = [
    "backups.json",
    "images/pushed",
    "page",
    "peering/cluster-key",
    "vocabulary",
    "volumes/album/backup.json",
    "volumes/album/delivery.json",
];

/// A stopped node and an intact copy of its data directory.
struct Node {
    lab: Lab,
    data: PathBuf,
    intact: PathBuf,
}

#[tier::core]
fn garbage_in_each_file_and_emptying_all_files_are_survived_and_reported() {
    let node = Node::populate();
    corrupt_each_file(&node, garbage);
    empty_all_files(&node);
}

#[tier::deep]
fn each_truncated_file_is_survived_and_reported() {
    corrupt_each_file(&Node::populate(), truncated);
}

fn empty_all_files(node: &Node) {
    node.restore();
    for file in node.state_files() {
        fs::write(node.data.join(file), "").expect("write the file");
    }
    assert!(!node.start_and_check().is_empty());
    for file in ["damaged/peering/identity", "damaged/images/index", "networks.json.corrupt"] {
        assert!(node.data.join(file).exists(), "{file} is kept");
    }
}

#[tier::core]
fn a_corrupt_raft_snapshot_is_survived_and_reported() {
    let node = Node::populate_with(|lab| {
        // A manager takes a snapshot after 2,000 log entries. Concurrent writes share a sync.
        thread::scope(|scope| {
            for writer in 0..10 {
                scope.spawn(move || append_entries(lab, &format!("filler{writer}"), 200));
            }
        });
        lab.wait("a snapshot exists", || lab.directory().join("1/data").join(SNAPSHOT).exists());
    });
    for corrupt in [garbage, truncated] {
        node.corrupt(Path::new(SNAPSHOT), corrupt);
        let warnings = node.start_and_check();
        assert!(is_reported(Path::new(SNAPSHOT), &warnings), "{warnings:?}");
        assert!(node.data.join("damaged").join(SNAPSHOT).exists());
    }
}

#[tier::core]
fn a_short_raft_log_cut_at_a_sector_boundary_is_reported() {
    let node = Node::populate_with(|_| {});
    let is_segment = |file: &PathBuf| file.extension().is_some_and(|suffix| suffix == "log");
    let segment = files(&node.intact.join("consensus")).into_iter().find(is_segment);
    let segment = Path::new("consensus").join(segment.expect("a segment"));
    node.corrupt(&segment, |bytes| bytes[..4096].to_vec());
    let warnings = node.start_and_check();
    assert!(is_reported(&segment, &warnings), "{warnings:?}");
}

#[tier::core]
fn a_corrupt_autolock_file_is_not_mistaken_for_a_wrong_key() {
    let lab = Lab::up(1);
    lab.docker(1, &["swarm", "update", "--autolock=true"]);
    let key = lab.docker(1, &["swarm", "unlock-key", "--quiet"]);
    let path = lab.directory().join("1/data").join(LOCK);
    lab.wait("the log is locked", || path.exists());
    let intact = fs::read(&path).expect("read the file");
    let restart_with = |bytes: &[u8]| {
        lab.kill(1);
        fs::write(&path, bytes).expect("write the file");
        start(&lab);
        lab.wait("the API responds", || lab.get(1, "/info").is_some());
        warnings(&lab)
    };
    for corrupt in [garbage, truncated] {
        let warnings = restart_with(&corrupt(&intact));
        assert!(is_reported(Path::new(LOCK), &warnings), "{warnings:?}");
        let refusal = all_output(&unlock(&lab, 1, key.trim()));
        assert!(refusal.contains("consensus/lock is corrupt"), "{refusal}");
    }
    // The error names two remedies: restore the file, or leave the cluster.
    assert_eq!(restart_with(&intact), [""; 0]);
    let unlocked = unlock(&lab, 1, key.trim());
    assert!(unlocked.status.success(), "{}", all_output(&unlocked));
    lab.wait_until_ready();
    assert_eq!(restart_with(b"").len(), 1);
    lab.docker(1, &["swarm", "leave", "--force"]);
    lab.wait("the file is removed", || !path.exists());
}

fn garbage(bytes: &[u8]) -> Vec<u8> {
    (7..=u8::MAX).cycle().step_by(37).take(bytes.len().max(16)).collect()
}

fn truncated(bytes: &[u8]) -> Vec<u8> {
    bytes[..bytes.len() / 3].to_vec()
}

fn corrupt_each_file(node: &Node, corrupt: fn(&[u8]) -> Vec<u8>) {
    assert_eq!(node.start_and_check(), [""; 0], "intact data causes no warning");
    let mut unreported = Vec::new();
    for file in node.state_files() {
        println!("corrupting {}", file.display());
        let (before, after) = node.corrupt(&file, corrupt);
        let warnings = node.start_and_check();
        println!("  {warnings:?}");
        if must_warn(&file, &before, &after) && !is_reported(&file, &warnings) {
            unreported.push(file);
        }
    }
    assert!(unreported.is_empty(), "no health warning for {unreported:?}");
}

/// A warning names the file, or the cluster state that it was quarantined with.
fn is_reported(file: &Path, warnings: &[String]) -> bool {
    let is_cluster_state = file.starts_with("peering") || file.starts_with("consensus");
    warnings.iter().any(|text| {
        text.contains(&format!("corrupt file {}:", file.display()))
            || is_cluster_state && text.contains("corrupt cluster state")
    })
}

/// Marker files, preallocated space and interrupted writes hold no information, and startup does not
/// hash layers.
fn must_warn(file: &Path, before: &[u8], after: &[u8]) -> bool {
    let is_blank = before.iter().all(|byte| *byte == 0);
    let is_layer_archive = file.starts_with("images/blobs") && !before.starts_with(b"{");
    let needs_hashing =
        file.starts_with("images/layers") || is_layer_archive && before.len() == after.len();
    let is_interrupted = file.extension().is_some_and(|suffix| suffix == "new");
    !is_blank && !is_interrupted && !needs_hashing
}

impl Node {
    fn populate() -> Self {
        let node = Self::populate_with(|lab| {
            push_artifact(lab);
            lab.bramble(&["volume", "backup", "album", "--now"]);
            lab.bramble(&["cluster", "key", "--rotate"]);
            let data = lab.directory().join("1/data");
            lab.wait("the key is rotated", || {
                let swarm = lab.get(1, "/swarm").unwrap_or_default();
                swarm["RootRotationInProgress"] == false
                    && data.join("peering/cluster-key").exists()
            });
            fs::write(data.join("peering/clock"), SAVED_CLOCK).expect("write the file");
            fs::write(data.join("volumes/album/delivery.json"), "{}").expect("write the file");
        });
        // What a kill during a write leaves behind.
        let membership = node.intact.join("peering/membership");
        fs::copy(&membership, membership.with_extension("new")).expect("copy the data");
        for file in EXPECTED {
            assert!(node.intact.join(file).is_file(), "{file} is missing");
        }
        node
    }

    /// Creates a container with user data, runs `prepare` and stops the node.
    fn populate_with(prepare: impl FnOnce(&Lab)) -> Self {
        let lab = with_busybox(1);
        lab.docker(1, &["network", "create", "home"]);
        lab.docker(1, &["service", "create", "--detach", "--name=web", "--replicas=0", "busybox"]);
        let schedule = "--label=bramble.backup=@yearly";
        let target = "--label=bramble.backup.to=board1/backups:";
        lab.docker(1, &["volume", "create", schedule, target, "album"]);
        let (data, intact) = (lab.directory().join("1/data"), lab.directory().join("intact"));
        let bind = format!("{}:/bind", data.join("paths").display());
        let run = ["run", "--detach", "--name=box", "--network=home"];
        let mounts = ["-v", "album:/named", "-v", "/anonymous", "-v", &bind];
        lab.docker(1, &[&run[..], &mounts, &["busybox", "sleep", "1000"]].concat());
        let script =
            format!("for d in named anonymous bind tmp; do echo {PHOTO} >/$d/{PHOTO}; done");
        lab.docker(1, &["exec", "box", "sh", "-c", &script]);
        prepare(&lab);
        lab.kill(1);
        copy(&data, &intact);
        Self { lab, data, intact }
    }

    /// All files except those in the container's writable layer, the photos and the stored backups.
    fn state_files(&self) -> Vec<PathBuf> {
        let mut files = files(&self.intact);
        files.retain(|file| !file.iter().any(|name| name == "upper"));
        files.retain(|file| !file.ends_with(PHOTO) && !file.starts_with("volumes/backups"));
        files
    }

    fn restore(&self) {
        fs::remove_dir_all(&self.data).expect("the node is stopped");
        copy(&self.intact, &self.data);
    }

    /// Restores the data directory and corrupts one file. Returns its old and new content.
    fn corrupt(&self, file: &Path, corrupt: fn(&[u8]) -> Vec<u8>) -> (Vec<u8>, Vec<u8>) {
        self.restore();
        let before = fs::read(self.data.join(file)).expect("read the file");
        let after = corrupt(&before);
        fs::write(self.data.join(file), &after).expect("write the file");
        (before, after)
    }

    /// Runs the node until it leads a cluster, checks its users' data and returns its warnings.
    fn start_and_check(&self) -> Vec<String> {
        let lab = &self.lab;
        start(lab);
        lab.wait_until_ready();
        // This fails if the container's record or network is lost, but must never destroy its data.
        lab.try_docker(1, &["start", "box"]);
        assert!(lab.docker(1, &["volume", "ls"]).contains("album"));
        let warnings = warnings(lab);
        lab.kill(1);

        let photos = files(&self.intact).into_iter().filter(|file| file.ends_with(PHOTO));
        let photos: Vec<_> = photos.collect();
        assert_eq!(photos.len(), 4, "{photos:?}");
        for photo in photos {
            let content = fs::read_to_string(self.data.join(&photo)).unwrap_or_default();
            assert_eq!(content.trim(), PHOTO, "{} is lost", photo.display());
        }
        warnings
    }
}

/// Starts the node with the appliance's recovery policy.
fn start(lab: &Lab) {
    let mut start = Command::new(binary());
    start.args(["lab", "--dir"]).arg(lab.directory()).args(["start", "1"]);
    assert!(start.env("BRAMBLE_RECOVER", "true").output().expect("it runs").status.success());
}

/// The node's health warnings about corruption.
fn warnings(lab: &Lab) -> Vec<String> {
    let status = lab.get(1, "/bramble/board").expect("the API responds");
    let warnings = status["problems"].as_array().expect("a list").iter();
    warnings.map(ToString::to_string).filter(|text| text.contains("corrupt")).collect()
}

/// Fills the Raft log by creating and removing a config.
fn append_entries(lab: &Lab, name: &str, count: usize) {
    let (config, path) = (json!({"Name": name, "Data": "eA=="}), format!("/configs/{name}"));
    let status = |method, path, body| {
        request(&lab.socket(1), method, path, body, Duration::from_secs(60)).map(|it| it.status)
    };
    for _ in 0..count / 2 {
        assert_eq!(status("POST", "/configs/create", Some(&config)), Some(201));
        assert_eq!(status("DELETE", &path, None), Some(204));
    }
}

/// Pushes a manifest that is not a runnable image, which the node records in `images/pushed`.
fn push_artifact(lab: &Lab) {
    let bundle = lab.directory().join("credential");
    lab.bramble(&["cluster", "access", "add", "test", "--out", bundle.to_str().expect("a path")]);
    let token = fs::read_to_string(bundle.join("token")).expect("a token");
    let curl = |path: &str, options: &[&str]| {
        let mut curl = lab.on_node(1, "curl");
        curl.args(["--silent", "--show-error", "--fail-with-body", "--noproxy", "*"]).args(options);
        curl.args(["--user", &format!("test:{}", token.trim())]);
        curl.arg(format!("http://127.0.0.1:5000/v2/{path}")).output().expect("curl runs")
    };
    lab.wait("the registry accepts the credential", || curl("", &[]).status.success());
    let kind = "application/vnd.oci.image.index.v1+json";
    let index = json!({"schemaVersion": 2, "mediaType": kind, "manifests": []}).to_string();
    let header = format!("Content-Type: {kind}");
    let output = curl("chart/manifests/1", &["-X", "PUT", "--header", &header, "--data", &index]);
    assert!(output.status.success(), "{}", all_output(&output));
}

/// The regular files below a directory, relative to it.
fn files(directory: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).expect("list the directory") {
        let entry = entry.expect("an entry");
        let (name, kind) = (PathBuf::from(entry.file_name()), entry.file_type().expect("a type"));
        if kind.is_dir() {
            found.extend(files(&entry.path()).iter().map(|file| name.join(file)));
        } else if kind.is_file() {
            found.push(name);
        }
    }
    found.sort();
    found
}

fn copy(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-a").args([from, to]).status().expect("cp runs").success());
}
