//! Finds the disk or share behind a directory or volume, without mounting it or contacting a server.

use std::{
    collections::BTreeSet,
    fs,
    os::unix::fs::{FileTypeExt, MetadataExt},
    path::Path,
};

use bramble_cluster::{Labels, Medium, is_network_file_system};
use rustix::fs::{major, minor};

use crate::{
    DiskPath, Layout,
    host_paths::host_path,
    mount_table::MountTable,
    volumes::disk::{self, Location},
};

const MEMORY_FILE_SYSTEMS: [&str; 4] = ["tmpfs", "ramfs", "rootfs", "devtmpfs"];

/// The medium of a volume with these driver options. Blocks.
pub fn medium_of_volume(layout: &Layout, name: &str, options: &Labels) -> Medium {
    let option = |name: &str| options.get(name).map_or("", String::as_str);
    let (kind, device, mut flags) = (option("type"), option("device"), option("o").split(','));
    if options.is_empty() {
        let volumes = layout.volumes();
        medium_of_path(layout, if volumes.exists() { &volumes } else { layout.data_dir() })
    } else if is_network_file_system(kind) {
        // NFS has two spellings: `HOST:/PATH`, and `:/PATH` with `addr=HOST`.
        let host = flags.find_map(|flag| flag.strip_prefix("addr="));
        Medium::Share(format!("{}{device}", host.filter(|_| device.starts_with(':')).unwrap_or("")))
    } else if flags.any(|flag| matches!(flag, "bind" | "rbind")) {
        let path = Path::new(device);
        match medium_of_path(layout, path) {
            Medium::Unknown => host_path(layout, path)
                .map(|kept| medium_of_path(layout, &kept))
                .unwrap_or_default(),
            medium => medium,
        }
    } else if MEMORY_FILE_SYSTEMS.contains(&kind) {
        Medium::Memory
    } else if let Ok(Location::Device(device)) = disk::resolve(&layout.volumes().join(name), device)
    {
        block_device(&device).map(disks_of).unwrap_or_default()
    } else {
        Medium::Unknown
    }
}

/// The medium of a path; unknown if the path is missing. Blocks.
pub fn medium_of_path(layout: &Layout, path: &Path) -> Medium {
    let mounts = MountTable::read().unwrap_or_default();
    let path = match DiskPath::of(layout, path) {
        None => mounts.resolve(path),
        Some(DiskPath { outage: Some(_), .. }) => return Medium::Unknown,
        // A directory that does not exist yet will be created on the disk.
        Some(DiskPath { path, .. }) => {
            mounts.bound_with(&path).first().map_or(&*path, |it| *it).into()
        }
    };
    let (kind, source) = mounts.innermost(&path).unwrap_or_default();
    if is_network_file_system(kind) {
        return Medium::Share(source.to_owned());
    }
    let device_of = |path: &Path| fs::metadata(path).ok().map(|found| found.dev());
    let Some(device) = device_of(&path) else { return Medium::Unknown };
    // A lab keeps the disks of its nodes in memory.
    if MEMORY_FILE_SYSTEMS.contains(&kind) && Some(device) != device_of(layout.data_dir()) {
        return Medium::Memory;
    }
    if kind == "zfs" {
        return Medium::Disks(source.split('/').take(1).map(str::to_owned).collect());
    }
    // Each Btrfs subvolume has a device number of its own.
    disks_of(block_device(source).unwrap_or(device))
}

fn block_device(path: &str) -> Option<u64> {
    let found = fs::metadata(path).ok()?;
    found.file_type().is_block_device().then(|| found.rdev())
}

fn disks_of(device: u64) -> Medium {
    let entry = format!("/sys/dev/block/{}:{}", major(device), minor(device));
    Medium::Disks(whole_disks(Path::new(&entry)))
}

/// The disks below a device in sysfs, through partitions, LVM, encryption and RAID.
fn whole_disks(entry: &Path) -> BTreeSet<String> {
    let mut entry = entry.canonicalize().unwrap_or_else(|_| entry.to_owned());
    if entry.join("partition").exists() {
        entry.pop();
    }
    let lower = fs::read_dir(entry.join("slaves")).into_iter().flatten().flatten();
    let mut disks: BTreeSet<_> = lower.flat_map(|device| whole_disks(&device.path())).collect();
    if disks.is_empty() {
        disks.extend(entry.file_name().map(|name| name.to_string_lossy().into_owned()));
    }
    disks
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_and_mapped_devices_belong_to_their_disk() {
        let sysfs = tempfile::tempdir().unwrap();
        let path = |name: &str| sysfs.path().join(name);
        for directory in ["sda/sda1/partition", "sda/sda2/partition", "dm-0/slaves"] {
            fs::create_dir_all(path(directory)).unwrap();
        }
        std::os::unix::fs::symlink(path("sda/sda2"), path("dm-0/slaves/sda2")).unwrap();
        for device in ["sda", "sda/sda1", "dm-0"] {
            assert_eq!(whole_disks(&path(device)), ["sda".to_owned()].into(), "{device}");
        }
    }
}
