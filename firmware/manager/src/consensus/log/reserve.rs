//! The log's reserve: a preallocated file of one segment's size. On a full disk it becomes the next
//! segment, so that the node can still vote, replicate and commit changes that free space.

use std::{
    fs::{self, File},
    io::{self, Read as _},
    path::Path,
};

use rustix::{
    fs::{FallocateFlags, fallocate},
    io::Errno,
};

use crate::consensus::{log::LogError, space};

const NAME: &str = "reserve";

/// Creates the reserve if it is missing and space allows. Returns whether it exists.
pub(super) fn ensure_exists(directory: &Path, bytes: u64) -> bool {
    let path = directory.join(NAME);
    if fs::metadata(&path).is_ok_and(|reserve| reserve.len() == bytes) {
        return true;
    }
    if space::free(directory) < bytes {
        return false;
    }
    let allocate = |mut file: File| match fallocate(&file, FallocateFlags::empty(), 0, bytes) {
        // Not every file system supports fallocate.
        Err(Errno::OPNOTSUPP) => io::copy(&mut io::repeat(0).take(bytes), &mut file).map(|_| ()),
        allocated => Ok(allocated?),
    };
    let created = File::create(&path).and_then(allocate);
    if let Err(error) = &created {
        tracing::debug!(%error, "failed to reserve disk space for the Raft log");
        // A partial reserve is useless. A later call retries.
        let _ = fs::remove_file(&path);
    }
    created.is_ok()
}

/// Renames the reserve to `path`. Returns whether that succeeded.
pub(super) fn take(directory: &Path, path: &Path) -> bool {
    fs::rename(directory.join(NAME), path).is_ok()
}

pub(super) fn remove(directory: &Path) -> Result<(), LogError> {
    let path = directory.join(NAME);
    match fs::remove_file(&path) {
        Err(source) if source.kind() != io::ErrorKind::NotFound => {
            Err(LogError::File { action: "remove", path, source })
        }
        _ => Ok(()),
    }
}
