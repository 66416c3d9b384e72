//! The block devices that an administrator can adopt or erase.

mod erase;
mod gpt;

use std::{
    fs::{self, File, OpenOptions},
    io,
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
};

use nix::libc;

pub use self::erase::{EraseError, erase};
pub use crate::data::check::{CheckError, Repair, check};
use crate::{
    SystemPaths,
    data::read_superblock,
    disk::{SECTOR, number},
    ioctl,
};

/// Name prefixes of devices that hold no user data or are managed elsewhere.
const HIDDEN: [&str; 7] = ["ram", "zram", "dm-", "drbd", "sr", "fd", "nbd"];

/// A whole disk or a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BlockDevice {
    /// The kernel's name.
    pub name: String,
    /// Its device file.
    pub path: PathBuf,
    /// The name of its whole disk, which may be its own.
    pub disk: String,
    /// `MAJOR:MINOR`.
    pub number: String,
    /// Its size.
    pub bytes: u64,
    /// Changes whenever a disk is plugged in, or its medium is replaced.
    pub sequence: u64,
    /// The vendor and model of its disk.
    pub model: String,
}

impl BlockDevice {
    /// Whether it is a whole disk.
    pub fn is_whole(&self) -> bool {
        self.name == self.disk
    }

    /// Whether it or one of its partitions is mounted in any namespace, claimed, or inaccessible.
    pub fn is_busy(&self) -> bool {
        self.claim(false).is_err()
    }

    /// Whether it has an ext4 file system with project quotas.
    pub fn has_quotas(&self) -> bool {
        read_superblock(&self.path).is_some_and(|superblock| superblock.has_quotas)
    }

    fn claim(&self, is_writable: bool) -> io::Result<File> {
        OpenOptions::new().read(true).write(is_writable).custom_flags(libc::O_EXCL).open(&self.path)
    }
}

/// All disks by name, each followed by its partitions. Reads only sysfs, and so wakes no disk.
pub fn list(paths: &SystemPaths) -> Vec<BlockDevice> {
    let mut all = Vec::new();
    for (disk, directory) in entries(&paths.sources.sys.join("block")) {
        let is_hidden =
            HIDDEN.iter().any(|prefix| disk.starts_with(prefix)) || disk.contains("boot");
        // Replicated volumes and a host's packages use loop devices.
        let backing = text(&directory.join("loop/backing_file"));
        let is_internal = backing.contains("/replicas/")
            || (!backing.is_empty() && number(&directory.join("ro")) == Some(1));
        if is_hidden || is_internal || number(&directory.join("size")).unwrap_or(0) == 0 {
            continue;
        }
        let words = ["vendor", "model", "name"].map(|it| text(&directory.join("device").join(it)));
        let words = words.iter().flat_map(|it| it.split_whitespace());
        // A virtio disk has a number for its vendor.
        let model = Vec::from_iter(words.filter(|word| !word.starts_with("0x"))).join(" ");
        let sequence = number(&directory.join("diskseq")).unwrap_or_default();
        let mut parts = entries(&directory);
        parts.retain(|(_, path)| path.join("partition").exists());
        for (name, directory) in [(disk.clone(), directory)].into_iter().chain(parts) {
            all.push(BlockDevice {
                path: paths.dev.join(&name),
                name,
                disk: disk.clone(),
                number: text(&directory.join("dev")),
                bytes: number(&directory.join("size")).unwrap_or(0).saturating_mul(SECTOR),
                sequence,
                model: model.clone(),
            });
        }
    }
    all
}

/// Discards the free blocks of a mounted file system, if its disk supports that.
///
/// # Errors
/// If the disk reports one.
pub fn trim(mount_point: &Path) -> io::Result<()> {
    match ioctl::trim(File::open(mount_point)?) {
        Err(error) if error.raw_os_error() == Some(libc::EOPNOTSUPP) => Ok(()),
        result => result,
    }
}

fn entries(directory: &Path) -> Vec<(String, PathBuf)> {
    let all = fs::read_dir(directory).into_iter().flatten().flatten();
    let mut all =
        Vec::from_iter(all.filter_map(|it| Some((it.file_name().into_string().ok()?, it.path()))));
    all.sort();
    all
}

fn text(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_default().trim().to_owned()
}
