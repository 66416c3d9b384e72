//! A volume on a disk follows that disk, whatever its device name is.

use std::{fs::File, os::unix::fs::symlink};

use tempfile::TempDir;

use crate::project::Project;

/// A loop device that is detached when its last user closes it.
pub(crate) struct LoopDisk {
    pub(crate) path: String,
    _open: File,
}

impl LoopDisk {
    /// Attaches an image, which is formatted if it is new.
    pub(crate) fn plug_in(project: &Project, image: &str) -> Self {
        project.run(&format!("test -e {image} || mkfs.ext4 -q {image} 32m"));
        let path = project.run(&format!("losetup --find --show {image}"));
        let open = File::open(&path).unwrap();
        project.run(&format!("losetup --detach {path}"));
        Self { path, _open: open }
    }
}

#[tier::core]
fn a_volume_never_mounts_another_disk_with_its_device_name() {
    // Loop devices are shared with other tests, so a link stands for the device name.
    let (project, names) = (Project::new(1), TempDir::new_in("/dev").unwrap());
    let name = names.path().join("sda1");
    let [photos, other] = ["photos", "other"].map(|image| LoopDisk::plug_in(&project, image));
    symlink(&photos.path, &name).unwrap();
    let create = "docker volume create -o type=ext4 -o device";
    project.run(&format!("{create}={} usb", name.display()));
    project.run(&format!("{create}=UUID=$(blkid -po value -s UUID photos) by-uuid"));
    let run = |volume, script| format!("docker run --rm -v {volume}:/d busybox sh -c '{script}'");
    project.run(&run("usb", "echo photo >/d/file"));

    project.run(&format!("ln -sf {} {}", other.path, name.display()));
    for volume in ["usb", "by-uuid"] {
        assert_eq!(project.run(&run(volume, "cat /d/file")), "photo");
    }
    drop(photos);
    project.await_output("echo attached: $(losetup -j photos | wc -l)", "attached: 0");
    project.run("docker service create -d --name app --mount src=usb,dst=/d busybox");
    project.await_output("bramble why app", "is not connected");
    let _photos = LoopDisk::plug_in(&project, "photos");
    project.await_output("bramble exec app cat /d/file", "photo");

    project.run("docker service rm app");
    project.await_output("echo left: $(docker ps -aq | wc -l)", "left: 0");
    project.run("bramble volume accept-target usb:");
    assert_eq!(project.run(&run("usb", "ls /d")), "lost+found");
}
