//! The image of a recorded disk, as a loop device.

use std::{
    fs::File,
    path::{Path, PathBuf},
    process::Command,
};

use crate::lab::{Lab, all_output};

/// All labs see all loop devices, and a node refuses a disk whose UUID it finds twice. Test runs
/// that share a host therefore take turns.
const LOCK: &str = "/run/bramble-fixture-disk.lock";

/// The kernel detaches the device when its last user closes it, even if the test is killed.
pub(super) struct MediaDisk {
    pub(super) device: String,
    image: PathBuf,
    open: File,
    _lock: File,
}

impl MediaDisk {
    /// Attaches `media.img` in a directory.
    pub(super) fn plug_in(directory: &Path) -> Self {
        let lock = File::create(LOCK).unwrap();
        lock.lock().unwrap();
        let image = directory.join("media.img");
        let device = losetup(&["--find", "--show"], &image);
        let open = File::open(&device).unwrap();
        losetup(&["--detach"], Path::new(&device));
        Self { device, image, open, _lock: lock }
    }

    /// Powers the lab off, and waits until the image is no longer in use.
    pub(super) fn unplug(self, lab: &Lab) {
        (1..=lab.nodes).for_each(|node| lab.kill(node));
        drop(self.open);
        lab.wait("the disk is detached", || losetup(&["--associated"], &self.image).is_empty());
    }
}

fn losetup(options: &[&str], path: &Path) -> String {
    let output = Command::new("losetup").args(options).arg(path).output().unwrap();
    assert!(output.status.success(), "losetup {options:?}: {}", all_output(&output));
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}
