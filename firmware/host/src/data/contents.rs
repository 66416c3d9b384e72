//! Distinguishes a blank partition from one that may hold data.

use std::{fs::File, io, os::unix::fs::FileExt, path::Path};

use super::{
    descriptors::GROUPS_WITH_COPIES,
    format::{chunk, unpack},
    superblock::{self, Superblock},
};
use crate::disk::{Extent, SECTOR};

const GROUP_BYTES: u64 = 128 << 20;
/// Signatures of LUKS, XFS, NTFS, exFAT, F2FS and Btrfs. Their tools leave old copies of an ext4
/// superblock in place, and a repair from such a copy would destroy them.
const OTHER_FORMATS: [(u64, &[u8]); 6] = [
    (0, b"LUKS"),
    (0, b"XFSB"),
    (3, b"NTFS"),
    (3, b"EXFAT"),
    (1024, &[0x10, 0x20, 0xf5, 0xf2]),
    (0x1_0040, b"_BHRfS_M"),
];

/// What a partition holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Contents {
    /// Nothing that formatting could lose.
    Blank,
    /// A file system, with its primary superblock unless only copies remain.
    Ext4(Option<Superblock>),
    /// Anything else.
    Unknown,
}

impl Contents {
    /// Examines an extent of a disk, which the partition table lists or not.
    pub(super) fn of(
        disk: &File,
        extent: Extent,
        template: &Path,
        is_listed: bool,
        keep_alive: &mut dyn FnMut(),
    ) -> io::Result<Self> {
        let start = extent.start * SECTOR;
        let read = |offset: u64| {
            let mut bytes = [0; superblock::BYTES];
            disk.read_exact_at(&mut bytes, start + offset).map(|()| bytes)
        };
        if let Some(primary) = Superblock::parse(&read(superblock::OFFSET)?) {
            let is_blank = !is_listed && is_unused(disk, start, template, keep_alive)?;
            return Ok(if is_blank { Self::Blank } else { Self::Ext4(Some(primary)) });
        }
        for (offset, signature) in OTHER_FORMATS {
            if read(offset)?.starts_with(signature) {
                return Ok(Self::Unknown);
            }
        }
        for offset in GROUPS_WITH_COPIES.map(|group| group * GROUP_BYTES) {
            let is_inside = offset + superblock::BYTES as u64 <= extent.length * SECTOR;
            if is_inside && Superblock::parse(&read(offset)?).is_some() {
                return Ok(Self::Ext4(None));
            }
        }
        Ok(if is_unused(disk, start, template, keep_alive)? { Self::Blank } else { Self::Unknown })
    }
}

/// Whether each sector that formatting writes is erased or already has the template's bytes, as
/// after an interrupted format. Erased flash reads as all zeros or all ones.
fn is_unused(
    disk: &File,
    mut offset: u64,
    template: &Path,
    keep_alive: &mut dyn FnMut(),
) -> io::Result<bool> {
    let mut template = unpack(template)?;
    loop {
        keep_alive();
        let expected = chunk(&mut template)?;
        if expected.is_empty() {
            return Ok(true);
        }
        let mut found = vec![0; expected.len()];
        disk.read_exact_at(&mut found, offset)?;
        let mut sectors = found.chunks(512).zip(expected.chunks(512));
        if !sectors.all(|(found, expected)| [expected, &[0; 512], &[0xff; 512]].contains(&found)) {
            return Ok(false);
        }
        offset += expected.len() as u64;
    }
}
