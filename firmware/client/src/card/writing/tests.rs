//! These tests use loop devices and need root.

use std::process::Command;

use super::*;
use crate::card::disk::Disks;

/// A loop device backed by a file.
struct LoopDevice {
    path: PathBuf,
    _file: tempfile::NamedTempFile,
}

impl LoopDevice {
    fn new(size: u64, options: &[&str]) -> Self {
        let file = tempfile::NamedTempFile::new().expect("create the file");
        file.as_file().set_len(size).expect("resize the file");
        let command = ["--find", "--show"].iter().chain(options);
        let path = run(Command::new("losetup").args(command).arg(file.path()));
        Self { path: path.trim().into(), _file: file }
    }
}

impl Drop for LoopDevice {
    fn drop(&mut self) {
        let _ = Command::new("losetup").arg("--detach").arg(&self.path).status();
    }
}

fn run(command: &mut Command) -> String {
    let output = command.output().expect("run the command");
    let errors = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(output.status.success(), "{command:?}: {errors}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// A file of `length` bytes that `flash` accepts as a disk image.
fn image(length: usize) -> tempfile::NamedTempFile {
    let mut bytes: Vec<u8> = (0..=250).cycle().take(length).collect();
    bytes[440..512].fill(0);
    bytes[450] = 0x0c;
    bytes[454..462].copy_from_slice(&[8, 0, 0, 0, 8, 0, 0, 0]);
    bytes[510..512].copy_from_slice(&[0x55, 0xaa]);
    let file = tempfile::NamedTempFile::new().expect("create the file");
    std::fs::write(file.path(), bytes).expect("write the file");
    file
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs root")]
fn an_image_is_written_and_read_back() {
    let disk = LoopDevice::new(40 << 20, &[]);
    let image = image((33 << 20) + 512);
    let info =
        Disks::scan().and_then(|disks| disks.writable(&disk.path)).expect("the disk is writable");
    assert_eq!(info.size, 40 << 20);
    let mut steps = Vec::new();
    let opened = Image::open(image.path()).expect("open the image");
    let written =
        write(opened, &disk.path, &info, |step| steps.push(step)).expect("write the file");
    assert_eq!(written, (33 << 20) + 512);
    assert_eq!(steps.last(), Some(&Step::ReadBack(written, written)));
    let actual = std::fs::read(&disk.path).expect("read the file");
    let expected = std::fs::read(image.path()).expect("read the file");
    assert!(actual[..expected.len()] == expected);
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs root")]
fn small_mounted_swap_and_read_only_disks_are_refused() {
    let small = LoopDevice::new(1 << 20, &[]);
    let image = image(2 << 20);
    let inspect = |path: &Path| Disks::scan().and_then(|disks| disks.writable(path));
    let info = inspect(&small.path).expect("the disk is writable");
    let opened = Image::open(image.path()).expect("open the image");
    let error = write(opened, &small.path, &info, |_| {}).expect_err("undersized disk");
    assert!(error.to_string().contains("too small"), "{error}");

    let protected = LoopDevice::new(4 << 20, &["--read-only"]);
    let error = inspect(&protected.path).expect_err("read-only disk").to_string();
    assert!(error.contains("write-protected"), "{error}");

    let mounted = LoopDevice::new(40 << 20, &[]);
    run(Command::new("mkfs.fat").args(["-F", "32"]).arg(&mounted.path));
    let directory = tempfile::tempdir().expect("create the directory");
    let info = inspect(&mounted.path).expect("the disk is writable");
    // Use ext4, because not every test host can mount FAT.
    run(Command::new("mkfs.ext4").arg("-q").arg("-F").arg(&mounted.path));
    run(Command::new("mount").arg(&mounted.path).arg(directory.path()));
    let refused = inspect(&mounted.path);
    let opened = Image::open(image.path()).expect("open the image");
    let raced = write(opened, &mounted.path, &info, |_| {});
    run(Command::new("umount").arg(directory.path()));
    let error = refused.expect_err("mounted disk").to_string();
    assert!(error.contains("is mounted at"), "{error}");
    assert!(matches!(raced, Err(WriteError::Open { .. })), "{raced:?}");
}
