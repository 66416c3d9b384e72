//! Completes a repair in which e2fsck has removed a damaged journal.

use std::{
    fs::{File, OpenOptions},
    io,
    os::unix::fs::FileExt,
    path::Path,
    process::{Command, Stdio},
};

use super::{
    descriptors::crc32c,
    read_superblock,
    superblock::{self, Superblock},
};

/// The offset of the compatible features in the superblock, and the feature `orphan_file`.
const COMPATIBLE_FEATURES: usize = 92;
const ORPHAN_FILE: u32 = 0x1000;
/// The offset of the orphan file's inode number.
const ORPHAN_INODE: usize = 0x280;
/// The offset of the superblock's checksum, which is ignored without the feature `metadata_csum`.
const CHECKSUM: usize = 1020;

/// What [`restore`] did.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Journal {
    Present,
    Recreated,
    Missing,
}

/// Adds a journal with these options of tune2fs, if the file system has none.
pub(super) fn restore(tuner: &Path, partition: &Path, options: &[&str]) -> Journal {
    let has_journal = || read_superblock(partition).is_some_and(|found| found.has_journal);
    if has_journal() {
        return Journal::Present;
    }
    // The superblock shows the result.
    let _ = Command::new(tuner).args(options).arg(partition).stdin(Stdio::null()).output();
    if has_journal() { Journal::Recreated } else { Journal::Missing }
}

/// Removes the superblock's reference to an orphan file that no longer exists.
///
/// e2fsck 1.47 frees that file together with the journal, but leaves its inode number. The kernel
/// gives the inode to the next new file, and refuses to open that file after the next mount.
pub(super) fn release_orphan_inode(partition: &Path) -> io::Result<()> {
    let device = File::open(partition)?;
    let mut bytes = [0; superblock::BYTES];
    device.read_exact_at(&mut bytes, superblock::OFFSET)?;
    let number = |offset: usize| u32::from_le_bytes([0, 1, 2, 3].map(|byte| bytes[offset + byte]));
    let is_stale = number(COMPATIBLE_FEATURES) & ORPHAN_FILE == 0 && number(ORPHAN_INODE) != 0;
    if !is_stale || Superblock::parse(&bytes).is_none() {
        return Ok(());
    }
    // Both fields are in one sector, so a power cut cannot separate them.
    bytes[ORPHAN_INODE..][..4].fill(0);
    let checksum = crc32c(!0, &bytes[..CHECKSUM]);
    bytes[CHECKSUM..].copy_from_slice(&checksum.to_le_bytes());
    let device = OpenOptions::new().write(true).open(partition)?;
    device.write_all_at(&bytes, superblock::OFFSET)?;
    device.sync_all()
}
