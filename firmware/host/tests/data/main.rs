//! The data partition on real block devices: loop devices with an ext4 on them.
//!
//! Needs root, `losetup`, e2fsprogs, `mkfs.fat` and `mcopy`.

#![expect(clippy::tests_outside_test_module, reason = "this is a test binary")]

mod damage;
mod preservation;

use std::{
    fs::{self, File, OpenOptions},
    io::{ErrorKind, Write},
    os::unix::fs::{FileExt, OpenOptionsExt},
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use bramble_host::{SystemPaths, boot::PhaseOutput, data, disk::Disk};
use flate2::{Compression, write::GzEncoder};
use nix::{
    errno::Errno,
    mount::{MntFlags, umount2},
};
use tempfile::TempDir;

const MIB: u64 = 1 << 20;
/// From linux/capability.h.
const CAP_SYS_RESOURCE: u32 = 24;
/// The data partition's offset in MiB: after a 4 MiB gap and three small partitions.
const DATA_AT: u64 = 42;
/// Bramble formats without these features, while Debian 13 enables them by default.
const CARD_FEATURES: &str = "^orphan_file,^metadata_csum_seed";
const DEBIAN_13_FEATURES: &str = "orphan_file,metadata_csum_seed";

/// A card in a loop device, its mounts, and the image's empty file system.
struct Card {
    root: TempDir,
    paths: SystemPaths,
    device: PathBuf,
}

impl Card {
    /// Creates a card of the given size, with a data partition unless `data_mebibytes` is `None`.
    fn new(mebibytes: u64, data_mebibytes: Option<u64>) -> Self {
        Self::with_features(mebibytes, data_mebibytes, CARD_FEATURES)
    }

    /// Like [`Self::new`], with these changes to the host's default features of ext4.
    fn with_features(mebibytes: u64, data_mebibytes: Option<u64>, features: &str) -> Self {
        assert!(rustix::process::geteuid().is_root(), "loop devices need root: run this as root");
        let root = tempfile::tempdir().unwrap();
        let image = root.path().join("card.img");
        let file = File::create(&image).unwrap();
        file.set_len(mebibytes * MIB).unwrap();
        file.write_all_at(&table(data_mebibytes), 0).unwrap();
        let template = root.path().join("empty.ext4");
        File::create(&template).unwrap().set_len(64 * MIB).unwrap();
        let options = "resize=67108864,lazy_itable_init=1,root_owner=0:0";
        let made = run(
            "mke2fs",
            &["-q", "-F", "-t", "ext4", "-b", "4096", "-I", "256", "-i", "16384", "-J", "size=8"]
                .into_iter()
                .chain(["-O", features])
                .chain(["-L", "BRAMBLE-DATA", "-E", options, template.to_str().unwrap()])
                .collect::<Vec<_>>(),
        );
        made.expect("mke2fs is installed");
        let packed = File::create(root.path().join("data.ext4.gz")).unwrap();
        let mut encoder = GzEncoder::new(packed, Compression::fast());
        std::io::copy(&mut File::open(&template).unwrap(), &mut encoder).unwrap();
        encoder.finish().unwrap();
        let device = attach(&image, &[]);
        let paths = SystemPaths {
            image: root.path().to_owned(),
            data: root.path().join("data"),
            ..SystemPaths::default()
        };
        Self { root, paths, device }
    }

    fn disk(&self) -> Disk {
        Disk::named(&self.paths, self.device.file_name().unwrap().to_str().unwrap())
    }

    /// Opens the data partition as boot does. Returns whether it fell back to a tmpfs.
    fn open(&self) -> (bool, PhaseOutput) {
        let mut output = PhaseOutput::default();
        let is_temporary = data::open(&self.paths, Some(&self.disk()), &mut output, &mut || {});
        if !can_resize_online() {
            output.problems.retain(|problem| !problem.contains("failed to grow"));
        }
        (is_temporary, output)
    }

    /// Unmounts and waits until the device is free. Mount namespaces that concurrent tests create
    /// hold a copy of every mount.
    fn unmount(&self) {
        while let Err(errno) = umount2(&self.paths.data, MntFlags::empty()) {
            assert_eq!(errno, Errno::EBUSY);
            std::thread::sleep(Duration::from_millis(10));
        }
        let mut exclusive = OpenOptions::new();
        exclusive.read(true).custom_flags(nix::libc::O_EXCL);
        let partition = self.disk().partition(4);
        let is_busy = |error: std::io::Error| error.kind() == ErrorKind::ResourceBusy;
        while exclusive.open(&partition).is_err_and(is_busy) {
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    fn partition(&self) -> File {
        OpenOptions::new().read(true).write(true).open(self.disk().partition(4)).unwrap()
    }

    /// Writes to the whole-disk device, because the kernel may not know the partitions yet.
    fn write(&self, bytes: &[u8], at: u64) {
        let device = OpenOptions::new().write(true).open(&self.device).unwrap();
        device.write_all_at(bytes, at).unwrap();
        device.sync_all().unwrap();
    }

    /// Detaches and reattaches the loop device.
    fn replug(&mut self, options: &[&str]) {
        run("losetup", &["-d", self.device.to_str().unwrap()]).unwrap();
        self.device = attach(&self.root.path().join("card.img"), options);
    }

    fn mebibytes(&self) -> u64 {
        let space = rustix::fs::statvfs(&self.paths.data).unwrap();
        space.f_blocks * space.f_frsize / MIB
    }

    /// Resizes offline if online resizing is not permitted, so that there is a second block group.
    fn grow_offline(&mut self) {
        if can_resize_online() {
            return;
        }
        self.unmount();
        let partition = self.disk().partition(4);
        run("e2fsck", &["-f", "-p", partition.to_str().unwrap()]);
        run("resize2fs", &[partition.to_str().unwrap()]).unwrap();
        self.open();
    }

    fn is_clean(&self) -> bool {
        let partition = self.disk().partition(4);
        run("e2fsck", &["-f", "-n", partition.to_str().unwrap()]).is_some()
    }
}

impl Drop for Card {
    fn drop(&mut self) {
        let _ = umount2(&self.paths.data, MntFlags::MNT_DETACH);
        run("losetup", &["-d", self.device.to_str().unwrap()]);
    }
}

fn attach(image: &Path, options: &[&str]) -> PathBuf {
    let mut arguments = vec!["--find", "--show", "--partscan"];
    arguments.extend(options);
    arguments.push(image.to_str().unwrap());
    let name = run("losetup", &arguments).expect("losetup finds a free loop device");
    PathBuf::from(name.trim())
}

/// A program's output, if it succeeded.
fn run(program: &str, arguments: &[&str]) -> Option<String> {
    let output = Command::new(program).args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Whether online resizing is permitted, which it is not in some containers.
fn can_resize_online() -> bool {
    let status = fs::read_to_string("/proc/self/status").unwrap();
    let capabilities = status.lines().find_map(|line| line.strip_prefix("CapEff:")).unwrap();
    u64::from_str_radix(capabilities.trim(), 16).unwrap() >> CAP_SYS_RESOURCE & 1 == 1
}

/// The expected note after a partition has grown.
fn expected_note(before: &str, mebibytes: u64) -> Option<String> {
    let grown = format!("grown to {mebibytes} MiB");
    let parts = [before, if can_resize_online() { &grown } else { "" }];
    let parts: Vec<&str> = parts.into_iter().filter(|part| !part.is_empty()).collect();
    Some(parts.join(", ")).filter(|note| !note.is_empty())
}

fn table(data_mebibytes: Option<u64>) -> [u8; 512] {
    let mut sector = [0; 512];
    let mut parts = vec![(0x0c, 4, 34), (0x0c, 38, 2), (0x0c, 40, 2)];
    parts.extend(data_mebibytes.map(|size| (0x83, DATA_AT, size)));
    for (index, (kind, start, size)) in parts.into_iter().enumerate() {
        let entry = &mut sector[446 + index * 16..][..16];
        entry[4] = kind;
        entry[8..12].copy_from_slice(&u32::try_from(start * 2048).unwrap().to_le_bytes());
        entry[12..].copy_from_slice(&u32::try_from(size * 2048).unwrap().to_le_bytes());
    }
    sector[510..].copy_from_slice(&[0x55, 0xaa]);
    sector
}

#[test]
fn a_new_card_is_formatted_grown_and_then_left_alone() {
    let mut card = Card::new(700, Some(64));
    let (is_temporary, output) = card.open();
    assert!(!is_temporary, "{:?}", output.problems);
    assert_eq!(output.note, expected_note("formatted", 658));
    assert_eq!(output.problems, Vec::<String>::new());
    assert!(card.mebibytes() > if can_resize_online() { 600 } else { 50 });
    assert!(card.paths.data_dir().is_dir());
    fs::write(card.paths.data_dir().join("kept"), "still here").unwrap();
    card.unmount();
    assert!(card.is_clean());

    card.replug(&[]);
    let (_, output) = card.open();
    assert_eq!((output.note, output.problems), (None, Vec::new()));
    assert_eq!(fs::read_to_string(card.paths.data_dir().join("kept")).unwrap(), "still here");
    card.unmount();
}

#[test]
fn a_card_that_was_copied_to_a_bigger_one_grows_and_keeps_its_files() {
    let mut card = Card::new(200, Some(64));
    card.open();
    fs::write(card.paths.data_dir().join("kept"), "still here").unwrap();
    card.unmount();
    let image = OpenOptions::new().write(true).open(card.root.path().join("card.img")).unwrap();
    image.set_len(3000 * MIB).unwrap();
    card.replug(&[]);
    let (_, output) = card.open();
    assert_eq!(output.note, expected_note("", 2958));
    assert_eq!(fs::read_to_string(card.paths.data_dir().join("kept")).unwrap(), "still here");
    card.unmount();
    assert!(card.is_clean());
}

#[test]
fn a_missing_partition_is_created() {
    let mut card = Card::new(200, None);
    let (is_temporary, output) = card.open();
    assert!(!is_temporary, "{:?}", output.problems);
    assert_eq!(output.note, expected_note("formatted", 158));
    card.unmount();
    card.replug(&[]);
    let (is_temporary, output) = card.open();
    assert_eq!((is_temporary, output.note), (false, None));
    card.unmount();
}

#[test]
fn a_lost_superblock_is_restored_from_its_backup() {
    let mut card = Card::new(400, Some(64));
    card.open();
    card.grow_offline();
    fs::write(card.paths.data_dir().join("kept"), "still here").unwrap();
    card.unmount();
    card.partition().write_all_at(&[0x5a; 4096], 0).unwrap();
    let (is_temporary, output) = card.open();
    assert!(!is_temporary, "{:?}", output.problems);
    assert_eq!(output.note.as_deref(), Some("repaired"));
    assert!(output.problems[0].contains("was repaired"), "{:?}", output.problems);
    assert_eq!(fs::read_to_string(card.paths.data_dir().join("kept")).unwrap(), "still here");
    card.unmount();
    assert!(card.is_clean());
}

#[test]
fn a_file_system_with_the_error_flag_is_repaired() {
    let card = Card::new(200, Some(64));
    card.open();
    fs::write(card.paths.data_dir().join("kept"), "still here").unwrap();
    card.unmount();
    let partition = card.disk().partition(4);
    run("debugfs", &["-w", "-R", "ssv state 2", partition.to_str().unwrap()]).unwrap();
    let (_, output) = card.open();
    assert_eq!(output.note.as_deref(), Some("repaired"));
    assert!(output.problems[0].contains("entries cleared: 0, files"), "{:?}", output.problems);
    assert_eq!(fs::read_to_string(card.paths.data_dir().join("kept")).unwrap(), "still here");
    card.unmount();
    let (_, output) = card.open();
    assert_eq!((output.note, output.problems), (None, Vec::new()));
    card.unmount();
}

/// This holds whether or not the kernel supports quotas.
#[test]
fn a_file_system_with_quotas_is_never_taken_for_a_damaged_one() {
    let card = Card::new(200, Some(64));
    card.open();
    fs::write(card.paths.data_dir().join("kept"), "still here").unwrap();
    card.unmount();
    let partition = card.disk().partition(4);
    run("tune2fs", &["-O", "project", "-Q", "prjquota", partition.to_str().unwrap()]).unwrap();
    let (is_temporary, output) = card.open();
    assert_eq!(output.problems.len(), if is_temporary { 2 } else { 0 });
    assert!(!is_temporary || output.problems[0].contains("quota_v2"), "{:?}", output.problems);
    card.unmount();
    let kept = run("debugfs", &["-R", "cat /bramble/kept", partition.to_str().unwrap()]);
    assert_eq!(kept.as_deref(), Some("still here"));
}

#[test]
fn a_full_partition_is_used() {
    let card = Card::new(132, Some(64));
    card.open();
    let mut filler = File::create(card.paths.data_dir().join("filler")).unwrap();
    while filler.write_all(&[1; 64 * 1024]).is_ok() {}
    drop(filler);
    card.unmount();
    let (is_temporary, output) = card.open();
    assert!(!is_temporary, "{:?}", output.problems);
    // The daemon reports the full disk, not the boot.
    assert_eq!(output.problems, Vec::<String>::new());
    card.unmount();
}

#[test]
fn a_write_protected_card_falls_back_to_tmpfs() {
    let mut card = Card::new(132, Some(64));
    card.replug(&["--read-only"]);
    let (is_temporary, output) = card.open();
    assert!(is_temporary);
    assert!(output.problems[0].contains("write-protected"), "{:?}", output.problems);
    fs::write(card.paths.data_dir().join("file"), "in memory").unwrap();
}

#[test]
fn a_foreign_partition_is_not_touched() {
    let card = Card::new(132, Some(64));
    card.write(&[0x07], 446 + 3 * 16 + 4);
    card.write(b"NTFS", DATA_AT * MIB + 3);
    let (is_temporary, output) = card.open();
    assert!(is_temporary);
    assert!(output.problems[0].contains("does not belong to Bramble"), "{:?}", output.problems);
    let mut bytes = [0; 4];
    File::open(&card.device).unwrap().read_exact_at(&mut bytes, DATA_AT * MIB + 3).unwrap();
    assert_eq!(&bytes, b"NTFS");
}
