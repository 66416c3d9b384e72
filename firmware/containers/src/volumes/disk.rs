//! Finds a volume's disk by its file system's UUID, because device names change between boots.
//!
//! A volume learns the UUID when it is first mounted. A backup target may have several, for disks
//! that are rotated.

use std::{fs, io, path::Path};

use bramble_durable::if_exists;

use super::VolumeMetadata;
use crate::{FileSystem, Layout};

/// The accepted UUIDs, one on each line, in the volume's directory.
const UUIDS: &str = "disk-uuids";

/// The result of a search for a volume's disk.
pub(crate) enum Location {
    /// The source to mount.
    Device(String),
    /// No device has one of these UUIDs.
    Missing(String),
    /// Each of these devices has an accepted UUID.
    Several(String),
}

/// Resolves the `device` option of the volume in `volume_dir`. Sources other than disks are returned
/// unchanged.
pub(crate) fn resolve(volume_dir: &Path, device: &str) -> io::Result<Location> {
    let expected = match device.strip_prefix("UUID=") {
        Some(uuid) => uuid.replace(['-', '"'], "").to_lowercase(),
        None => match accepted(volume_dir)? {
            Some(uuids) => uuids,
            None => return Ok(Location::Device(device.to_owned())),
        },
    };
    let is_wanted =
        |path: &str| uuid(path).is_some_and(|found| expected.lines().any(|uuid| uuid == found));
    if is_wanted(device) {
        return Ok(Location::Device(device.to_owned()));
    }
    let mut found = Vec::from_iter(devices().filter(|path| is_wanted(path)));
    Ok(match found.len() {
        0 => Location::Missing(expected.trim().replace('\n', " or ")),
        1 => Location::Device(found.remove(0)),
        _ => Location::Several(found.join(", ")),
    })
}

/// Adds the disk that currently has this device name to a volume's accepted disks.
pub(crate) fn accept(volume_dir: &Path, device: &str) -> io::Result<()> {
    let known = accepted(volume_dir)?.unwrap_or_default();
    match uuid(device).filter(|found| known.lines().all(|uuid| uuid != found)) {
        Some(new) => {
            bramble_durable::write(&volume_dir.join(UUIDS), format!("{known}{new}\n").as_bytes())
        }
        None => Ok(()),
    }
}

fn accepted(volume_dir: &Path) -> io::Result<Option<String>> {
    if_exists(fs::read_to_string(volume_dir.join(UUIDS)))
}

fn uuid(device: &str) -> Option<String> {
    FileSystem::on(device).map(|found| found.uuid)
}

/// The UUIDs of the disks that a volume accepts.
pub fn accepted_uuids(layout: &Layout, name: &str) -> Vec<String> {
    let uuids = accepted(&layout.volumes().join(name)).ok().flatten().unwrap_or_default();
    uuids.lines().map(str::to_owned).collect()
}

/// Whether a volume is on a disk that is not connected. Blocks.
pub fn is_disk_missing(layout: &Layout, name: &str) -> bool {
    let volume_dir = layout.volumes().join(name);
    let device = VolumeMetadata::read(&volume_dir).options.remove("device");
    device.is_some_and(|device| matches!(resolve(&volume_dir, &device), Ok(Location::Missing(_))))
}

/// Leaves out the members of RAID and mapped devices, and DRBD, whose reads can block.
fn devices() -> impl Iterator<Item = String> {
    let entries = fs::read_dir("/sys/class/block").into_iter().flatten().flatten();
    let free = entries.filter(|entry| {
        fs::read_dir(entry.path().join("holders")).is_ok_and(|mut all| all.next().is_none())
    });
    free.map(|entry| format!("/dev/{}", entry.file_name().display()))
        .filter(|path| !path.starts_with("/dev/drbd"))
}
