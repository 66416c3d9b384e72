//! `lost+found`, where a repair puts the files and directories that have lost their names.
//!
//! The repair's own record goes there too. It is all moved to the trash before the daemon starts.

use std::{
    collections::BTreeSet,
    fs, io,
    path::{Path, PathBuf},
};

use bramble_durable::if_exists;

use super::transcript::Transcript;
use crate::SystemPaths;

const REPORT: &str = "e2fsck-report.txt";
const DAMAGED_INODES: &str = "damaged-inodes.txt";

/// The directory on the data partition.
pub fn directory(paths: &SystemPaths) -> PathBuf {
    paths.data.join("lost+found")
}

/// The inodes that have lost content in the repairs whose record is in `directory`.
///
/// # Errors
/// If the record is unreadable.
pub fn damaged_inodes(directory: &Path) -> io::Result<BTreeSet<u64>> {
    let text = if_exists(fs::read_to_string(directory.join(DAMAGED_INODES)))?;
    Ok(text.unwrap_or_default().lines().filter_map(|line| line.parse().ok()).collect())
}

/// Stores the record of a repair, in addition to that of an earlier one.
pub(super) fn record(directory: &Path, transcript: &Transcript) -> io::Result<()> {
    fs::create_dir_all(directory)?;
    let mut inodes = damaged_inodes(directory)?;
    inodes.extend(&transcript.damaged_inodes);
    let lines: String = inodes.iter().map(|inode| format!("{inode}\n")).collect();
    bramble_durable::write(&directory.join(DAMAGED_INODES), lines.as_bytes())?;
    let mut report = if_exists(fs::read(directory.join(REPORT)))?.unwrap_or_default();
    report.extend(transcript.text.bytes());
    bramble_durable::write(&directory.join(REPORT), &report)
}

/// Moves Bramble's data directory back if only its name was lost. Returns whether it did.
pub(super) fn reattach_data_dir(paths: &SystemPaths) -> io::Result<bool> {
    if paths.data_dir().try_exists()? {
        return Ok(false);
    }
    let entries = if_exists(fs::read_dir(directory(paths)))?.into_iter().flatten().flatten();
    let is_data_dir = |path: &PathBuf| {
        !path.is_symlink() && ["peering", "images"].iter().all(|name| path.join(name).is_dir())
    };
    match Vec::from_iter(entries.map(|entry| entry.path()).filter(is_data_dir)).as_slice() {
        [only] => bramble_durable::rename(only, &paths.data_dir()).map(|()| true),
        _ => Ok(false),
    }
}
