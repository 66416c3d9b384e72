//! The trash on a nearly full disk.

use crate::{disks::Disk, project::Project};

#[tier::deep]
fn a_nearly_full_disk_gives_up_only_the_entries_that_a_backup_holds() {
    // The disk must outlive the lab.
    let (disk, project);
    project = Project::new(1);
    disk = Disk::attach(&project.lab, 1, 1_000);
    project.lab.wait_until_ready();
    project.write(
        "compose.yaml",
        "services: {app: {image: busybox, volumes: ['files:/files']}}\nvolumes: {files: {}}",
    );
    project.run("bramble stack deploy shop");
    project.run("bramble exec shop_app sh -c 'echo saved | tee /files/same /files/changed'");
    project.run("bramble stack backup shop --to safe:");
    project.run("bramble exec shop_app sh -c 'echo newer >/files/changed'");
    // The older entry is examined first.
    project.run("bramble volume files rm shop_files:changed");
    let only_copy = project.run("bramble trash ls -q");
    project.run("bramble volume files rm shop_files:same");
    assert_eq!(project.run("bramble trash ls -q").lines().count(), 2);

    disk.fill(80 << 20);
    project.await_output("echo entries: $(bramble trash ls -q | wc -l)", "entries: 1");
    assert_eq!(project.run(&format!("bramble trash cat {only_copy}:changed")), "newer");
}
