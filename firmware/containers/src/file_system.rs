//! Recognizes the file system on a block device.

use std::{
    fs::{self, File},
    ops::Range,
    os::unix::fs::{FileExt, FileTypeExt},
};

/// Where a file system keeps its signature, UUID and label. A UUID of fewer than 16 bytes is a
/// little-endian serial number.
struct Format {
    kind: &'static str,
    signature: (u64, &'static [u8]),
    uuid: Range<u64>,
    label: Range<u64>,
}

const fn format(
    kind: &'static str,
    signature: (u64, &'static [u8]),
    uuid: Range<u64>,
    label: Range<u64>,
) -> Format {
    Format { kind, signature, uuid, label }
}

const FORMATS: [Format; 8] = [
    format("ext4", (1080, &[0x53, 0xef]), 1128..1144, 1144..1160),
    format("xfs", (0, b"XFSB"), 32..48, 108..120),
    format("btrfs", (0x1_0040, b"_BHRfS_M"), 0x1_0020..0x1_0030, 0x1_012b..0x1_016b),
    format("f2fs", (1024, &[0x10, 0x20, 0xf5, 0xf2]), 1132..1148, 0..0),
    format("ntfs", (3, b"NTFS"), 72..80, 0..0),
    format("exfat", (3, b"EXFAT"), 100..104, 0..0),
    format("vfat", (82, b"FAT32"), 67..71, 71..82),
    format("vfat", (54, b"FAT1"), 39..43, 43..54),
];

/// A file system on a block device.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FileSystem {
    /// The type. ext2 and ext3 count as `ext4`, whose driver mounts them.
    pub kind: &'static str,
    /// The UUID, in lower-case hexadecimal digits.
    pub uuid: String,
    /// The label, if the superblock has one.
    pub label: String,
}

impl FileSystem {
    /// `None` unless `device` is a block device with a known file system. Blocks.
    pub fn on(device: &str) -> Option<Self> {
        if !device.starts_with("/dev/") || !fs::metadata(device).ok()?.file_type().is_block_device()
        {
            return None;
        }
        let file = File::open(device).ok()?;
        let read = |range: Range<u64>| {
            let mut bytes = vec![0; range.clone().count()];
            file.read_exact_at(&mut bytes, range.start).ok().map(|()| bytes)
        };
        let found = FORMATS.into_iter().find(|Format { signature: (offset, bytes), .. }| {
            read(*offset..offset + bytes.len() as u64).as_deref() == Some(bytes)
        })?;
        let (mut uuid, label) = (read(found.uuid)?, read(found.label)?);
        if uuid.len() < 16 {
            uuid.reverse();
        }
        let number = uuid.iter().fold(0, |number: u128, byte| number << 8 | u128::from(*byte));
        let label = String::from_utf8_lossy(&label);
        Some(Self {
            kind: found.kind,
            uuid: format!("{number:0digits$x}", digits = 2 * uuid.len()),
            label: label.split(char::is_control).next().unwrap_or_default().trim().to_owned(),
        })
    }
}
