//! Finds a volume's disk by its file system's UUID, because device names change between boots.
//!
//! A volume learns the UUID when it is first mounted. A backup target may have several, for disks
//! that are rotated.

use std::{
    fs::{self, File},
    io,
    os::unix::fs::{FileExt, FileTypeExt},
    path::Path,
};

use bramble_durable::if_exists;

/// The accepted UUIDs, one on each line, in the volume's directory.
const UUIDS: &str = "disk-uuids";
/// For ext2 to ext4, XFS, Btrfs, F2FS, NTFS, exFAT, FAT32 and FAT16: the offset and bytes of the
/// signature, then the offset and length of the UUID. Shorter ones are little-endian serial numbers.
const FORMATS: [(u64, &[u8], u64, usize); 8] = [
    (1080, &[0x53, 0xef], 1128, 16),
    (0, b"XFSB", 32, 16),
    (0x1_0040, b"_BHRfS_M", 0x1_0020, 16),
    (1024, &[0x10, 0x20, 0xf5, 0xf2], 1132, 16),
    (3, b"NTFS", 72, 8),
    (3, b"EXFAT", 100, 4),
    (82, b"FAT32", 67, 4),
    (54, b"FAT1", 39, 4),
];

/// The result of a search for a volume's disk.
pub(crate) enum Location {
    /// The source to mount.
    Device(String),
    /// No device has one of these UUIDs.
    Missing(String),
    /// Each of these devices has one.
    Several(String),
}

/// What the option `device` of the volume in `home` means now. Other sources than disks are
/// returned as they are.
pub(crate) fn resolve(home: &Path, device: &str) -> io::Result<Location> {
    let wanted = match device.strip_prefix("UUID=") {
        Some(uuid) => uuid.replace(['-', '"'], "").to_lowercase(),
        None => match accepted(home)? {
            Some(uuids) => uuids,
            None => return Ok(Location::Device(device.to_owned())),
        },
    };
    let is_wanted =
        |path: &str| uuid(path).is_some_and(|found| wanted.lines().any(|uuid| uuid == found));
    if is_wanted(device) {
        return Ok(Location::Device(device.to_owned()));
    }
    let mut found = Vec::from_iter(devices().filter(|path| is_wanted(path)));
    Ok(match found.len() {
        0 => Location::Missing(wanted.trim().replace('\n', " or ")),
        1 => Location::Device(found.remove(0)),
        _ => Location::Several(found.join(", ")),
    })
}

/// Adds the disk that has this device name now to those of a volume.
pub(crate) fn accept(home: &Path, device: &str) -> io::Result<()> {
    let known = accepted(home)?.unwrap_or_default();
    match uuid(device).filter(|found| known.lines().all(|uuid| uuid != found)) {
        Some(new) => {
            bramble_durable::write(&home.join(UUIDS), format!("{known}{new}\n").as_bytes())
        }
        None => Ok(()),
    }
}

fn accepted(home: &Path) -> io::Result<Option<String>> {
    if_exists(fs::read_to_string(home.join(UUIDS)))
}

/// In lower-case hexadecimal digits; `None` unless it is a block device with a known file system.
fn uuid(device: &str) -> Option<String> {
    if !device.starts_with("/dev/") || !fs::metadata(device).ok()?.file_type().is_block_device() {
        return None;
    }
    let file = File::open(device).ok()?;
    let read = |offset, length| {
        let mut bytes = vec![0; length];
        file.read_exact_at(&mut bytes, offset).ok().map(|()| bytes)
    };
    let (.., offset, length) = FORMATS.into_iter().find(|(offset, signature, ..)| {
        read(*offset, signature.len()).as_deref() == Some(signature)
    })?;
    let mut bytes = read(offset, length)?;
    if length < 16 {
        bytes.reverse();
    }
    let number = bytes.iter().fold(0, |number: u128, byte| number << 8 | u128::from(*byte));
    Some(format!("{number:0digits$x}", digits = 2 * length))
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
