//! Room that the log keeps for itself: a file of a segment's size, allocated and not written. When
//! the disk takes no more it becomes the next segment, so that a board with a full disk still
//! votes, follows, and agrees to what frees room.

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

/// Whether there is a reserve of so many bytes; it is made anew as soon as there is room for it.
pub(super) fn keep(folder: &Path, bytes: u64) -> bool {
    let path = folder.join(NAME);
    if fs::metadata(&path).is_ok_and(|reserve| reserve.len() == bytes) {
        return true;
    }
    if space::free(folder) < bytes {
        return false;
    }
    let allocate = |mut file: File| match fallocate(&file, FallocateFlags::empty(), 0, bytes) {
        // Not every file system can.
        Err(Errno::OPNOTSUPP) => io::copy(&mut io::repeat(0).take(bytes), &mut file).map(|_| ()),
        allocated => Ok(allocated?),
    };
    let made = File::create(&path).and_then(allocate);
    if let Err(error) = &made {
        tracing::debug!(%error, "failed to reserve disk space for the Raft log");
        // Without its whole size it is none, and is made anew.
        let _ = fs::remove_file(&path);
    }
    made.is_ok()
}

/// Makes the reserve the file at `path`, if there is one.
pub(super) fn take(folder: &Path, path: &Path) -> bool {
    fs::rename(folder.join(NAME), path).is_ok()
}

/// Gives the reserve up.
pub(super) fn remove(folder: &Path) -> Result<(), LogError> {
    let path = folder.join(NAME);
    match fs::remove_file(&path) {
        Err(source) if source.kind() != io::ErrorKind::NotFound => {
            Err(LogError::File { action: "remove", path, source })
        }
        _ => Ok(()),
    }
}
