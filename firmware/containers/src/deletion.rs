//! The only place that deletes the files and trees of volumes, for this crate and for `storage`.
//! The `clippy.toml` of each enforces that.
//!
//! That nobody seems to need the data is not among the reasons: such data goes to the trash.

#![expect(clippy::disallowed_methods, reason = "this is the one place")]

use std::{
    ffi::OsStr,
    fs::{self, File},
    io,
    path::Path,
};

use bramble_durable::if_exists;
use rustix::fs::{AtFlags, unlinkat};

/// Why files may be deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reason {
    /// Bramble has made them for its own work, and no application has used them.
    Scratch,
    /// A complete copy has taken their place.
    Moved,
    /// The cluster has recorded that this copy of a replicated volume is removed.
    Retired,
    /// The owner has asked for exactly that.
    Requested,
    /// They have left the trash.
    Emptied,
    /// They are backups that their retention rule no longer keeps.
    Expired,
    /// A container wrote them, and an entry of its service has the same files.
    Repeated,
    /// Their volume is removed: by request, with its container, or because of a move.
    Removed,
    /// They remain in a staging directory after its operation has taken out what must be kept.
    Staged,
    /// They are unmodified files of a stack revision that has been rolled back.
    Withdrawn,
}

/// Deletes a file or a tree, and returns whether it existed. Blocks.
pub fn delete(path: &Path, reason: Reason) -> io::Result<bool> {
    let Some(found) = if_exists(path.symlink_metadata())? else { return Ok(false) };
    log(path, reason);
    let removed = if found.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
    Ok(if_exists(removed)?.is_some())
}

/// Deletes a file if it exists, and flushes its directory. Never deletes a tree. Blocks.
pub fn delete_file(path: &Path, reason: Reason) -> io::Result<()> {
    log(path, reason);
    bramble_durable::remove_file(path)
}

/// Deletes a directory tree, which must exist. Blocks.
pub(crate) fn delete_tree(path: &Path, reason: Reason) -> io::Result<()> {
    fs::remove_dir_all(path).inspect(|()| log(path, reason))
}

/// Deletes a file, which must exist, without a flush. Blocks.
pub(crate) fn unlink(path: &Path, reason: Reason) -> io::Result<()> {
    fs::remove_file(path).inspect(|()| log(path, reason))
}

/// Like [`unlink`], for a file in an open directory.
pub(crate) fn unlink_at(directory: &File, name: &OsStr, reason: Reason) -> io::Result<()> {
    log(Path::new(name), reason);
    Ok(unlinkat(directory, name, AtFlags::empty())?)
}

fn log(path: &Path, reason: Reason) {
    if reason != Reason::Scratch {
        tracing::debug!(?path, ?reason, "deleting data");
    }
}
