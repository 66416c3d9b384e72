//! A node starts, warns and keeps its users' data whichever file of its data directory is corrupt.
//!
//! The daemon runs with the appliance's recovery policy. The rest of appliance mode stays off,
//! because it would set the host's clock and load kernel modules.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use crate::{
    lab::{Lab, binary},
    network_faults::with_busybox,
};

/// The name and the content of the files that the container writes.
const PHOTO: &str = "photo";

/// A stopped node and an intact copy of its data directory.
struct Node {
    lab: Lab,
    data: PathBuf,
    intact: PathBuf,
}

#[test]
fn each_file_filled_with_garbage_is_survived_and_reported() {
    corrupt_each_file(|bytes| {
        (7..=u8::MAX).cycle().step_by(37).take(bytes.len().max(16)).collect()
    });
}

#[test]
fn each_truncated_file_is_survived_and_reported() {
    corrupt_each_file(|bytes| bytes[..bytes.len() / 3].to_vec());
}

#[test]
fn all_state_files_emptied_at_once_are_survived() {
    let node = Node::populate();
    for file in files(&node.data).iter().filter(|file| !file.ends_with(PHOTO)) {
        fs::write(node.data.join(file), "").expect("a file");
    }
    assert!(!node.start_and_check().is_empty());
    for file in ["damaged/peering/identity", "damaged/images/index", "networks.json.corrupt"] {
        assert!(node.data.join(file).exists(), "{file} is kept");
    }
}

fn corrupt_each_file(corrupt: fn(&[u8]) -> Vec<u8>) {
    let node = Node::populate();
    assert_eq!(node.start_and_check(), [""; 0], "intact data causes no warning");
    let mut unreported = Vec::new();
    for file in files(&node.intact).into_iter().filter(|file| !file.ends_with(PHOTO)) {
        println!("corrupting {}", file.display());
        fs::remove_dir_all(&node.data).expect("the node is stopped");
        copy(&node.intact, &node.data);
        let before = fs::read(node.data.join(&file)).expect("a file");
        let after = corrupt(&before);
        fs::write(node.data.join(&file), &after).expect("a file");
        let warnings = node.start_and_check();
        println!("  {warnings:?}");
        let top = file.iter().next().expect("a name").to_string_lossy();
        if must_warn(&file, &before, &after) && !warnings.iter().any(|it| it.contains(&*top)) {
            unreported.push(file);
        }
    }
    assert!(unreported.is_empty(), "no health warning for {unreported:?}");
}

/// Marker files and preallocated space hold no information, and startup does not hash layers.
fn must_warn(file: &Path, before: &[u8], after: &[u8]) -> bool {
    let is_blank = before.iter().all(|byte| *byte == 0);
    let is_layer_archive = file.starts_with("images/blobs") && !before.starts_with(b"{");
    let needs_hashing =
        file.starts_with("images/layers") || is_layer_archive && before.len() == after.len();
    !is_blank && !needs_hashing
}

impl Node {
    fn populate() -> Self {
        let lab = with_busybox(1);
        lab.docker(1, &["network", "create", "home"]);
        lab.docker(1, &["service", "create", "--detach", "--name=web", "--replicas=0", "busybox"]);
        let (data, intact) = (lab.folder().join("1/data"), lab.folder().join("intact"));
        let bind = format!("{}:/bind", data.join("paths").display());
        let run = ["run", "--detach", "--name=box", "--network=home"];
        let mounts = ["-v", "album:/named", "-v", "/anonymous", "-v", &bind];
        lab.docker(1, &[&run[..], &mounts, &["busybox", "sleep", "1000"]].concat());
        let script =
            format!("for d in named anonymous bind tmp; do echo {PHOTO} >/$d/{PHOTO}; done");
        lab.docker(1, &["exec", "box", "sh", "-c", &script]);
        lab.kill(1);
        copy(&data, &intact);
        Self { lab, data, intact }
    }

    /// Runs the node until it leads a cluster, checks its users' data and returns its warnings.
    fn start_and_check(&self) -> Vec<String> {
        let lab = &self.lab;
        let mut start = Command::new(binary());
        start.args(["lab", "--dir"]).arg(lab.folder()).args(["start", "1"]);
        assert!(start.env("BRAMBLE_RECOVER", "true").output().expect("it runs").status.success());
        lab.wait_until_whole();
        // This fails if the container's record or network is lost, but must never destroy its data.
        lab.try_docker(1, &["start", "box"]);
        assert!(lab.docker(1, &["volume", "ls"]).contains("album"));
        let status = lab.get(1, "/bramble/board").expect("the API responds");
        lab.kill(1);

        let photos = files(&self.intact).into_iter().filter(|file| file.ends_with(PHOTO));
        let photos: Vec<_> = photos.collect();
        assert_eq!(photos.len(), 4, "{photos:?}");
        for photo in photos {
            let content = fs::read_to_string(self.data.join(&photo)).unwrap_or_default();
            assert_eq!(content.trim(), PHOTO, "{} is lost", photo.display());
        }
        let warnings = status["problems"].as_array().expect("a list").iter();
        warnings.map(ToString::to_string).filter(|text| text.contains("corrupt")).collect()
    }
}

/// The regular files below a directory, relative to it.
fn files(directory: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).expect("a directory") {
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
