//! Completes a repair in which e2fsck has removed a damaged journal.

use std::{
    fs::{File, OpenOptions},
    io,
    os::unix::fs::FileExt,
    path::Path,
    process::{Command, Stdio},
};

use super::{
    read_superblock,
    superblock::{self, Superblock},
};

/// What [`restore`] did.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Journal {
    Present,
    Recreated,
}

/// The file system has no journal, and tune2fs did not add one.
#[derive(Debug, thiserror::Error)]
#[error("its journal could not be recreated, so a power cut can damage it")]
pub struct NoJournal;

/// Adds a journal with these options of tune2fs, if the file system has none.
pub(super) fn restore(
    tuner: &Path,
    partition: &Path,
    options: &[&str],
) -> Result<Journal, NoJournal> {
    let has_journal = || read_superblock(partition).is_some_and(|found| found.has_journal);
    if has_journal() {
        return Ok(Journal::Present);
    }
    // The superblock shows the result.
    let _ = Command::new(tuner).args(options).arg(partition).stdin(Stdio::null()).output();
    if has_journal() { Ok(Journal::Recreated) } else { Err(NoJournal) }
}

/// Removes the superblock's reference to an orphan file that no longer exists.
///
/// e2fsck 1.47 frees that file together with the journal, but leaves its inode number. The kernel
/// gives the inode to the next new file, and refuses to open that file after the next mount.
pub(super) fn release_orphan_inode(partition: &Path) -> io::Result<()> {
    let device = File::open(partition)?;
    let mut bytes = [0; superblock::BYTES];
    device.read_exact_at(&mut bytes, superblock::OFFSET)?;
    if !Superblock::parse(&bytes).is_some_and(|found| found.has_stale_orphan_inode) {
        return Ok(());
    }
    // The number and the checksum are in one sector, so a power cut cannot separate them.
    superblock::clear_orphan_inode(&mut bytes);
    let device = OpenOptions::new().write(true).open(partition)?;
    device.write_all_at(&bytes, superblock::OFFSET)?;
    device.sync_all()
}
