//! Per-node disks that can be filled or frozen.

use std::{
    fs::{self, File, OpenOptions},
    path::{Path, PathBuf},
    process::Command,
};

use rustix::fs::{FallocateFlags, fallocate, statvfs};

use crate::lab::Lab;

/// The file system's block size.
const BLOCK: u64 = 4096;

/// A small ext4 file system for a lab node's data. It must outlive the lab.
pub struct Disk {
    node: u8,
    /// The mount point. It is outside the lab's directory, where the supervisor unmounts
    /// everything.
    directory: PathBuf,
    image: PathBuf,
}

impl Disk {
    /// Moves a node's data to a disk of the given size, while the node is powered off.
    pub fn attach(lab: &Lab, node: u8, mebibytes: u64) -> Self {
        let directory = PathBuf::from(format!("{}-disk{node}", lab.directory().display()));
        let image = directory.with_extension("image");
        lab.kill(node);
        fs::create_dir(&directory).expect("a mount point");
        File::create(&image).and_then(|file| file.set_len(mebibytes << 20)).expect("a file");
        run("mkfs.ext4", &["-q", "-m", "0", "-b", "4096"], &[&image]);
        run("mount", &["-o", "loop,noatime"], &[&image, &directory]);
        let disk = Self { node, directory, image };
        move_data(lab, node, &disk.directory);
        lab.start(node);
        disk
    }

    pub fn node(&self) -> u8 {
        self.node
    }

    /// Fills the disk, leaving `remaining` bytes.
    pub fn fill(&self, remaining: u64) {
        let filler = OpenOptions::new().create(true).append(true).open(self.filler());
        let filler = filler.expect("a file");
        let mut step = self.free().saturating_sub(remaining);
        while step >= BLOCK {
            let end = filler.metadata().expect("stat the file").len();
            let free = self.free().saturating_sub(remaining);
            if free < step || fallocate(&filler, FallocateFlags::empty(), end, step).is_err() {
                step /= 2;
            }
        }
    }

    /// Removes the filler.
    pub fn clear(&self) {
        drop(fs::remove_file(self.filler()));
    }

    /// Blocks writes. Idempotent.
    pub fn freeze(&self) {
        self.fsfreeze("--freeze");
    }

    /// Unblocks writes.
    pub fn thaw(&self) {
        self.fsfreeze("--unfreeze");
    }

    fn fsfreeze(&self, flag: &str) {
        let output = Command::new("fsfreeze").arg(flag).arg(&self.directory).output();
        drop(output.expect("fsfreeze is installed"));
    }

    pub fn free(&self) -> u64 {
        let disk = statvfs(&self.directory).expect("a mounted disk");
        disk.f_bavail * disk.f_frsize
    }

    /// Erases the node's data, to simulate a new SD card. The node must be powered off.
    pub fn wipe(&self) {
        for entry in fs::read_dir(&self.directory).expect("a mounted disk").flatten() {
            run("rm", &["-rf"], &[&entry.path()]);
        }
    }

    fn filler(&self) -> PathBuf {
        self.directory.join("filler")
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        self.thaw();
        drop(Command::new("umount").arg("--lazy").arg(&self.directory).output());
        drop(fs::remove_dir(&self.directory));
        drop(fs::remove_file(&self.image));
    }
}

/// Moves the data of a node that is powered off to `directory`.
pub(crate) fn move_data(lab: &Lab, node: u8, directory: &Path) {
    let data = lab.directory().join(node.to_string()).join("data");
    run("cp", &["-a"], &[&data.join("."), directory]);
    fs::remove_dir_all(&data).expect("the data is moved");
    std::os::unix::fs::symlink(directory, &data).expect("the data is found");
}

pub(crate) fn run(program: &str, options: &[&str], paths: &[&Path]) {
    let output = Command::new(program).args(options).args(paths).output();
    let output = output.unwrap_or_else(|error| panic!("{program}: {error}"));
    let output_text = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{program} {paths:?}: {output_text}");
}
