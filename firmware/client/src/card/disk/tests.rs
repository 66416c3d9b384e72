use std::os::unix::fs::symlink;

use super::*;

/// A host with a system disk `sda` (root on LVM on LUKS), a USB drive `sdb` and a card reader.
fn machine() -> (tempfile::TempDir, Disks) {
    let directory = tempfile::tempdir().expect("create the directory");
    let sys = directory.path();
    let write = |path: &str, text: &str| {
        let path = sys.join(path);
        fs::create_dir_all(path.parent().expect("the path has a parent"))
            .expect("create the directory");
        fs::write(path, text).expect("write the file");
    };
    write("devices/pci0/sda/dev", "8:0\n");
    write("devices/pci0/sda/size", "1000000\n");
    write("devices/pci0/sda/sda1/dev", "8:1\n");
    write("devices/pci0/sda/sda1/partition", "1\n");
    write("devices/pci0/sda/sda1/holders/dm-0", "");
    write("devices/virtual/dm-0/dev", "254:0\n");
    write("devices/virtual/dm-0/holders/dm-1", "");
    write("devices/virtual/dm-1/dev", "254:1\n");
    write("devices/pci0/usb1/sdb/dev", "8:16\n");
    write("devices/pci0/usb1/sdb/size", "62333952\n");
    write("devices/pci0/usb1/sdb/device/vendor", "ACME    \n");
    write("devices/pci0/usb1/sdb/device/model", "Card Reader\n");
    write("devices/pci0/usb1/sdb/sdb1/dev", "8:17\n");
    write("devices/pci0/usb1/sdb/sdb1/partition", "1\n");
    write("devices/pci0/usb1/sdc/dev", "8:32\n");
    write("devices/pci0/usb1/sdc/size", "0\n");
    write("devices/pci0/mmcblk0/dev", "179:0\n");
    write("devices/pci0/mmcblk0/size", "1000\n");
    write("devices/pci0/mmcblk0/ro", "1\n");
    write("devices/pci0/mmcblk0/device/type", "SD\n");
    fs::create_dir_all(sys.join("block")).expect("create the directory");
    for (name, mount_point) in [
        ("sda", "pci0/sda"),
        ("sdb", "pci0/usb1/sdb"),
        ("sdc", "pci0/usb1/sdc"),
        ("mmcblk0", "pci0/mmcblk0"),
        ("dm-0", "virtual/dm-0"),
        ("dm-1", "virtual/dm-1"),
    ] {
        symlink(sys.join("devices").join(mount_point), sys.join("block").join(name))
            .expect("create the symlink");
    }
    let mountinfo = "\
        22 1 254:1 / / rw,relatime shared:1 - ext4 /dev/mapper/vg-root rw\n\
        23 22 0:5 / /proc rw - proc proc rw\n\
        31 22 8:17 / /media/my\\040card rw - vfat /dev/sdb1 rw\n";
    let swaps = vec!["/dev/sdb2".into()];
    let disks = Disks { sys: sys.to_owned(), mounts: mounts(mountinfo), swaps };
    (directory, disks)
}

#[test]
fn the_system_disk_is_detected_through_stacked_devices() {
    let (_directory, disks) = machine();
    let disk = disks.disk("sda");
    assert!(!disk.is_removable);
    let uses: Vec<_> = disk.uses.iter().map(String::as_str).collect();
    assert_eq!(
        uses,
        [
            "dm-0 is part of dm-1",
            "dm-1 contains this machine's operating system",
            "sda1 is part of dm-0"
        ]
    );
}

#[test]
fn candidates_are_removable_and_not_empty() {
    let (_directory, disks) = machine();
    let candidates = disks.candidates();
    let names: Vec<_> = candidates.iter().map(|disk| disk.name.as_str()).collect();
    assert_eq!(names, ["mmcblk0", "sdb"]);
    assert!(candidates[0].is_read_only && candidates[0].uses.is_empty());
    assert_eq!(candidates[1].model, "ACME Card Reader");
    assert_eq!(candidates[1].size, 62_333_952 * 512);
    assert!(candidates[1].uses.contains("sdb1 is mounted at /media/my card"));
}

#[test]
fn a_non_block_device_is_rejected() {
    let disks = Disks::scan().expect("the local disks");
    let file = tempfile::NamedTempFile::new().expect("create the file");
    let error = disks.writable(file.path()).expect_err("regular file").to_string();
    assert!(error.contains("is not a block device"), "{error}");
    let error = disks.writable(Path::new("/dev/null")).expect_err("character device").to_string();
    assert!(error.contains("is not a block device"), "{error}");
    let error = disks.writable(Path::new("/dev/nothing")).expect_err("missing file");
    assert_eq!(error.to_string(), "cannot access /dev/nothing");
}
