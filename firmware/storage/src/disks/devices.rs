//! The administrator's operations on this node's disks: list, test, erase and check.

use std::{fs, path::Path, time::Duration};

use bramble_api_types::disk::{Device, MountState, NodeDisks};
use bramble_cluster::DiskSpec;
use bramble_containers::{FileSystem, accepted_uuids};
use bramble_host::{
    SystemPaths,
    block::{self, BlockDevice, EraseError, Repair},
};
use rustix::mount::{UnmountFlags, unmount};
use tokio::time::timeout;

use super::{
    DiskError, Disks, Work, data, failed,
    mounts::{self, Mounts},
    on_thread,
};

/// The [`Device::usage`] of an appliance's boot disk and its partitions.
pub const BOOT_DISK: &str = "boot disk";
/// Shorter than a client's timeout for the leader's response.
const TEST_TIMEOUT: Duration = Duration::from_secs(12);

impl Disks {
    /// The node's devices and mounts. It reads every disk's superblock.
    pub async fn list(&self) -> Result<NodeDisks, DiskError> {
        let disks = self.clone();
        on_thread(move || {
            let (own, mut mounts) = (disks.own(), disks.statuses(&Mounts::of("self")));
            for status in mounts.iter_mut().filter(|status| status.state == MountState::Mounted) {
                let disk = own.get(&status.name).filter(|disk| !disk.is_share());
                let point = disk.map(|disk| disks.layout().disk_mount(&status.name, disk));
                if let Some(space) = point.and_then(|point| rustix::fs::statvfs(point).ok()) {
                    status.size = space.f_blocks.saturating_mul(space.f_frsize);
                    status.free = space.f_bavail.saturating_mul(space.f_frsize);
                }
            }
            let devices = disks.devices().into_iter().map(|(_, device)| device).collect();
            let data = disks.boot_disk.as_ref().and_then(|_| data::location(disks.layout()));
            Ok(NodeDisks { node: disks.hostname(), devices, mounts, data })
        })
        .await
    }

    /// Mounts a new disk or share on trial, if it belongs on this node. Unless `force` is set, fails
    /// if it would hide files of this node.
    pub async fn test(&self, name: String, disk: DiskSpec, force: bool) -> Result<(), DiskError> {
        let (disks, source) = (self.clone(), disk.source.clone());
        let test = on_thread(move || {
            let layout = disks.layout();
            let is_new = layout.known_disks().values().all(|known| known.path != disk.path);
            let created = layout.paths().join(disk.path.trim_start_matches('/'));
            let paths = [Path::new(&disk.path), &created];
            if is_new && !force && paths.iter().any(|path| path.exists() && has_files(path)) {
                return Err(DiskError::Refused(format!(
                    "{} has files, which would be hidden: copy them first, and use --force",
                    disk.path
                )));
            }
            if !disk.is_share() {
                return Ok(());
            }
            let draw = getrandom::u64().map_err(|error| DiskError::Failed(error.to_string()))?;
            let point = layout.run_dir().join("share-tests").join(format!("{draw:x}"));
            mounts::mount(&name, &disk, &point, &mut || {})?;
            let listed = fs::read_dir(&point).and_then(|mut all| all.next().transpose().map(drop));
            mounts::detach(&point);
            listed.map_err(|error| DiskError::Failed(format!("cannot list its files: {error}")))
        });
        let silent = || DiskError::Failed(format!("the server of {source} does not respond"));
        timeout(TEST_TIMEOUT, test).await.map_err(|_| silent())?
    }

    /// Erases a whole disk that is still as it was listed, and returns its new partition.
    pub async fn erase(&self, name: String, identity: String) -> Result<Device, DiskError> {
        let disks = self.clone();
        on_thread(move || {
            let refuse =
                |why: String| Err(DiskError::Refused(format!("{why}; nothing was erased")));
            let found = disks.devices().into_iter().find(|(device, _)| device.name == name);
            let Some((device, listed)) = found else {
                return refuse(format!("disk {name} not found"));
            };
            if !device.is_whole() {
                return refuse(format!(
                    "{name} is a partition: name the whole disk, {}",
                    device.disk
                ));
            }
            if !listed.usage.is_empty() {
                return refuse(format!("{name} cannot be erased: {}", listed.usage));
            }
            if listed.identity != identity {
                return refuse(format!("{name} has changed since it was listed"));
            }
            tracing::warn!(disk = name, model = device.model, "erasing a disk on request");
            match block::erase(&SystemPaths::default(), &device, disks.boot_disk.is_some()) {
                Ok(()) => {}
                Err(error @ EraseError::Refused(_)) => {
                    return Err(DiskError::Refused(error.to_string()));
                }
                Err(error) => return Err(failed(&error)),
            }
            let mut all = disks.devices().into_iter().map(|(_, device)| device);
            let created = all.find(|device| device.parent == name && device.file_system == "ext4");
            created
                .ok_or_else(|| DiskError::Failed(format!("{name} did not keep what was written")))
        })
        .await
    }

    /// Unmounts an adopted ext4 disk and checks all of it. The loop then mounts it again.
    pub async fn check(&self, name: String, may_lose_files: bool) -> Result<(), DiskError> {
        let (disks, disk) = (self.clone(), self.ext4(&name)?);
        let check = self.start(disk.mount_name(&name), Work::Check, move || {
            let (device, layout) = (mounts::find(&disk.source)?, disks.layout());
            let refuse = |why: &str| Err(DiskError::Refused(format!("{name} {why}")));
            if data::location(layout).is_some_and(|it| it.uuid == disk.source && !it.is_missing) {
                return refuse("holds the node's data, and is checked when the node boots");
            }
            if !disks.users_of(|number| number == device.number).is_empty() {
                return refuse("is in use: stop what `bramble disk ls` lists for it");
            }
            // It may not be mounted. If it stays mounted, the next check fails.
            let _ = unmount(layout.disk_mount(&name, &disk), UnmountFlags::empty());
            if device.is_busy() {
                return refuse("is in use by a backup or by the host");
            }
            let method = if may_lose_files { Repair::Full } else { Repair::Preen };
            let checked = block::check(&SystemPaths::default(), &device.path, method, &mut || {});
            checked.map_err(|error| mounts::unrepaired(&name, &error))
        });
        check.await
    }

    fn devices(&self) -> Vec<(BlockDevice, Device)> {
        let describe = |device: BlockDevice| {
            let found = FileSystem::on(&device.path.to_string_lossy()).unwrap_or_default();
            let described = Device {
                name: device.name.clone(),
                parent: if device.is_whole() { String::new() } else { device.disk.clone() },
                size: device.bytes,
                model: device.model.clone(),
                file_system: found.kind.to_owned(),
                usage: self.usage(&device, &found.uuid).unwrap_or_default(),
                identity: format!("{}-{}-{}", device.sequence, device.bytes, found.uuid),
                uuid: found.uuid,
                label: found.label,
            };
            (device, described)
        };
        let mut all =
            Vec::from_iter(block::list(&SystemPaths::default()).into_iter().map(describe));
        // A disk is followed by its partitions, whose use and contents are its own too.
        for group in all.chunk_by_mut(|(one, _), (other, _)| one.disk == other.disk) {
            let Some(((_, whole), parts)) = group.split_first_mut() else { continue };
            for (_, part) in parts.iter().rev() {
                whole.identity.push_str(&part.uuid);
                if !part.usage.is_empty() {
                    whole.usage.clone_from(&part.usage);
                }
            }
        }
        all
    }

    fn usage(&self, device: &BlockDevice, uuid: &str) -> Option<String> {
        if self.boot_disk.as_ref() == Some(&device.disk) {
            return Some(BOOT_DISK.to_owned());
        }
        let (layout, disks) = (self.layout(), self.wanted.borrow().disks.clone());
        let volumes = fs::read_dir(layout.volumes()).into_iter().flatten().flatten();
        let mut volumes = volumes.filter_map(|entry| entry.file_name().into_string().ok());
        if !uuid.is_empty() && data::location(layout).is_some_and(|data| data.uuid == uuid) {
            Some("holds the node's data".to_owned())
        } else if let Some((name, _)) = disks.iter().find(|(_, disk)| disk.source == uuid) {
            Some(format!("adopted as {name}"))
        } else if let Some(name) =
            volumes.find(|it| accepted_uuids(layout, it).contains(&uuid.to_owned()))
        {
            Some(format!("used by volume {name}"))
        } else {
            device.is_busy().then(|| "in use or inaccessible".to_owned())
        }
    }
}

/// Whether a tree has anything but directories. One that cannot be read may have.
fn has_files(path: &Path) -> bool {
    let Ok(mut entries) = fs::read_dir(path) else { return true };
    entries.any(|entry| {
        entry.ok().is_none_or(|it| {
            !it.file_type().is_ok_and(|kind| kind.is_dir()) || has_files(&it.path())
        })
    })
}
