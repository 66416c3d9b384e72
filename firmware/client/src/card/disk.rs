//! Local disks and the safety checks before writing to one.

use std::{
    collections::BTreeSet,
    fs, io,
    os::unix::fs::{FileTypeExt, MetadataExt},
    path::{Path, PathBuf},
};

/// Maximum depth of stacked devices, such as LVM on LUKS on RAID.
const LAYERS_MAX: usize = 8;
/// The sector size in sysfs, regardless of the physical one.
const SECTOR: u64 = 512;

/// The local disks as reported by the kernel.
#[derive(Debug)]
pub(crate) struct Disks {
    /// `/sys`
    sys: PathBuf,
    /// Each mount's device number (`8:1`), source and mount point.
    mounts: Vec<Mount>,
    /// The devices with swap in use.
    swaps: Vec<PathBuf>,
}

#[derive(Debug)]
struct Mount {
    device: String,
    source: PathBuf,
    mount_point: String,
}

/// A disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Disk {
    /// The kernel name, such as `sda` or `mmcblk0`.
    pub(crate) name: String,
    /// The vendor's model name.
    pub(crate) model: String,
    /// The size in bytes.
    pub(crate) size: u64,
    /// Whether the disk is removable, such as an SD card or any USB disk.
    pub(crate) is_removable: bool,
    /// Whether it is write-protected.
    pub(crate) is_read_only: bool,
    /// Descriptions of its current uses.
    pub(crate) uses: BTreeSet<String>,
}

/// A device must not be written to.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RefusedError {
    /// The device cannot be inspected.
    #[error("cannot access {path}")]
    Inspect {
        /// The device.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The path is not a block device.
    #[error(
        "{path} is not a block device: specify a disk such as /dev/sdX; `bramble flash` lists them"
    )]
    NoDevice {
        /// The path.
        path: PathBuf,
    },
    /// The device is a partition.
    #[error("{path} is a partition: specify the whole disk, /dev/{disk}")]
    Partition {
        /// The partition.
        path: PathBuf,
        /// The disk it is on.
        disk: String,
    },
    /// The device is in use.
    #[error("{path} is in use and was not modified: {uses}")]
    InUse {
        /// The device.
        path: PathBuf,
        /// Its current uses.
        uses: String,
    },
    /// The device is write-protected.
    #[error("{path} is write-protected: check the lock switch on the SD card or its adapter")]
    ReadOnly {
        /// The device.
        path: PathBuf,
    },
}

impl Disks {
    /// Reads the mount and swap tables.
    pub(crate) fn scan() -> Result<Self, RefusedError> {
        let read = |path: &str| {
            let to_error = |source| RefusedError::Inspect { path: path.into(), source };
            fs::read_to_string(path).map_err(to_error)
        };
        // A kernel without swap has no such file.
        let swaps = fs::read_to_string("/proc/swaps").unwrap_or_default();
        Ok(Self {
            sys: "/sys".into(),
            mounts: mounts(&read("/proc/self/mountinfo")?),
            swaps: swaps
                .lines()
                .skip(1)
                .filter_map(|line| line.split_whitespace().next())
                .map(PathBuf::from)
                .collect(),
        })
    }

    /// The disks that could be the SD card: those that are removable and have a medium.
    pub(crate) fn candidates(&self) -> Vec<Disk> {
        let mut names: Vec<String> = entries(&self.sys.join("block"));
        names.sort();
        let disks = names.iter().map(|name| self.disk(name));
        disks.filter(|disk| disk.is_removable && disk.size > 0).collect()
    }

    /// The disk behind a device, if it may be written to.
    pub(crate) fn writable(&self, path: &Path) -> Result<Disk, RefusedError> {
        let inspect_error = |source| RefusedError::Inspect { path: path.to_owned(), source };
        let metadata = path.metadata().map_err(inspect_error)?;
        if !metadata.file_type().is_block_device() {
            return Err(RefusedError::NoDevice { path: path.to_owned() });
        }
        let number = device_number(metadata.rdev());
        let sysfs_path =
            self.sys.join("dev/block").join(&number).canonicalize().map_err(inspect_error)?;
        let name = file_name(&sysfs_path);
        if sysfs_path.join("partition").exists() {
            let disk = sysfs_path.parent().map(file_name).unwrap_or_default();
            return Err(RefusedError::Partition { path: path.to_owned(), disk });
        }
        let disk = self.disk(&name);
        if !disk.uses.is_empty() {
            let uses: Vec<_> = disk.uses.into_iter().collect();
            return Err(RefusedError::InUse { path: path.to_owned(), uses: uses.join("; ") });
        }
        if disk.is_read_only {
            return Err(RefusedError::ReadOnly { path: path.to_owned() });
        }
        Ok(disk)
    }

    fn disk(&self, name: &str) -> Disk {
        let sysfs_path = self.sys.join("block").join(name);
        let text = |file: &str| {
            let text = fs::read_to_string(sysfs_path.join(file)).unwrap_or_default();
            text.trim().to_owned()
        };
        let attributes = ["device/vendor", "device/model", "device/name"].map(text);
        let model = attributes
            .iter()
            .filter(|attribute| !attribute.is_empty())
            .cloned()
            .collect::<Vec<_>>();
        let bus = sysfs_path.canonicalize().unwrap_or_default();
        let is_usb =
            bus.components().any(|part| part.as_os_str().to_string_lossy().starts_with("usb"));
        let is_card = text("device/type") == "SD";
        Disk {
            name: name.to_owned(),
            model: model.join(" "),
            size: text("size").parse::<u64>().unwrap_or(0).saturating_mul(SECTOR),
            is_removable: text("removable") == "1" || is_usb || is_card,
            is_read_only: text("ro") == "1",
            uses: self.uses(&sysfs_path, LAYERS_MAX),
        }
    }

    /// Lists the uses of a disk or partition, including those of devices stacked on it.
    fn uses(&self, sysfs_path: &Path, layers: usize) -> BTreeSet<String> {
        let name = file_name(sysfs_path);
        let device = fs::read_to_string(sysfs_path.join("dev")).unwrap_or_default();
        let path = Path::new("/dev").join(&name);
        let is_same = |other: &Path| {
            let rdev = other.metadata().ok().filter(|other| other.file_type().is_block_device());
            other == path || rdev.is_some_and(|other| device_number(other.rdev()) == device.trim())
        };
        let mut uses = BTreeSet::new();
        for mount in &self.mounts {
            if mount.device == device.trim() || is_same(&mount.source) {
                uses.insert(match mount.mount_point.as_str() {
                    "/" => format!("{name} contains this machine's operating system"),
                    mount_point => format!("{name} is mounted at {mount_point}"),
                });
            }
        }
        if self.swaps.iter().any(|swap| is_same(swap)) {
            uses.insert(format!("{name} is swap space"));
        }
        if layers == 0 {
            return uses;
        }
        for holder in entries(&sysfs_path.join("holders")) {
            uses.insert(format!("{name} is part of {holder}"));
            uses.extend(self.uses(&self.sys.join("block").join(holder), layers - 1));
        }
        for part in entries(sysfs_path) {
            if sysfs_path.join(&part).join("partition").exists() {
                uses.extend(self.uses(&sysfs_path.join(part), layers - 1));
            }
        }
        uses
    }
}

/// Parses `/proc/self/mountinfo`.
fn mounts(text: &str) -> Vec<Mount> {
    let mount = |line: &str| {
        let (before, after) = line.split_once(" - ")?;
        let mut before = before.split(' ').skip(2);
        let (device, mount_point) = (before.next()?, before.nth(1)?);
        let source = after.split(' ').nth(1)?;
        Some(Mount {
            device: device.to_owned(),
            source: unescaped(source).into(),
            mount_point: unescaped(mount_point),
        })
    };
    text.lines().filter_map(mount).collect()
}

/// Decodes the kernel's escapes in a field, such as `\040` for a space.
fn unescaped(field: &str) -> String {
    [("\\040", " "), ("\\011", "\t"), ("\\012", "\n"), ("\\134", "\\")]
        .into_iter()
        .fold(field.to_owned(), |field, (code, character)| field.replace(code, character))
}

fn device_number(rdev: u64) -> String {
    format!("{}:{}", nix::sys::stat::major(rdev), nix::sys::stat::minor(rdev))
}

fn entries(directory: &Path) -> Vec<String> {
    let Ok(entries) = fs::read_dir(directory) else { return Vec::new() };
    entries
        .filter_map(Result::ok)
        .map(|entry| entry.file_name().to_string_lossy().into_owned())
        .collect()
}

fn file_name(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

#[cfg(test)]
mod tests;
