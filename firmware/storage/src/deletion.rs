//! The only place in this crate that deletes files and trees, which `clippy.toml` enforces.
//!
//! That nobody seems to need the data is not among the reasons: such data goes to the trash.

use std::{fs, io, path::Path};

use bramble_durable::if_exists;

/// Why files may be deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reason {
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
}

/// Deletes a file or a tree, and returns whether it existed. Blocks.
#[expect(clippy::disallowed_methods, reason = "this is the one place")]
pub(crate) fn delete(path: &Path, reason: Reason) -> io::Result<bool> {
    let Some(found) = if_exists(path.symlink_metadata())? else { return Ok(false) };
    if reason != Reason::Scratch {
        tracing::debug!(?path, ?reason, "deleting data");
    }
    let removed = if found.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
    Ok(if_exists(removed)?.is_some())
}

/// Deletes a file if it exists, and flushes its directory. Never deletes a tree. Blocks.
#[expect(clippy::disallowed_methods, reason = "this is the one place")]
pub(crate) fn delete_file(path: &Path, reason: Reason) -> io::Result<()> {
    if reason != Reason::Scratch {
        tracing::debug!(?path, ?reason, "deleting a file");
    }
    bramble_durable::remove_file(path)
}
