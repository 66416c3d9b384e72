//! Checks free disk space before it runs out.

use std::{
    io,
    os::fd::{AsFd, BorrowedFd},
    path::{Path, PathBuf},
};

use rustix::fs::fstatvfs;

/// Maximum bytes written between checks.
const CHECK_INTERVAL_BYTES: u64 = 8 << 20;
/// The estimated disk usage of blobs and unpacked layers, relative to the blobs.
const EXPANSION: u64 = 4;

/// There is not enough disk space for images.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the disk is full: {}", self.describe())]
pub struct DiskFull {
    /// The path being written.
    pub path: PathBuf,
    /// The free space, if the check failed before the write itself did.
    pub free_bytes: Option<u64>,
    /// The space that images must leave free.
    pub reserve_bytes: u64,
}

impl DiskFull {
    fn describe(&self) -> String {
        let Self { path, free_bytes, reserve_bytes } = self;
        let path = path.display();
        match free_bytes {
            Some(free) => {
                format!("{path} has {free} bytes free, of which {reserve_bytes} are reserved")
            }
            None => format!("not enough space for {path}"),
        }
    }
}

/// Monitors free space during a write.
#[derive(Debug)]
pub(super) struct SpaceMonitor {
    path: PathBuf,
    reserve_bytes: u64,
    bytes_until_check: u64,
}

impl SpaceMonitor {
    /// Monitors writes under `path`. The first write triggers a check.
    pub(super) fn new(path: &Path, reserve_bytes: u64) -> Self {
        Self { path: path.to_owned(), reserve_bytes, bytes_until_check: 0 }
    }

    /// Checks free space before `count` bytes are written to the disk of `fd`.
    pub(super) fn before_write(&mut self, fd: impl AsFd, count: usize) -> io::Result<()> {
        let count = count as u64;
        if self.bytes_until_check >= count {
            self.bytes_until_check -= count;
            return Ok(());
        }
        let free_bytes = free_bytes(fd.as_fd())?;
        if free_bytes < self.reserve_bytes.saturating_add(count) {
            return Err(io::Error::new(io::ErrorKind::StorageFull, self.full(free_bytes)));
        }
        // Check more often as space runs out.
        let spare = (free_bytes - self.reserve_bytes - count) / 2;
        self.bytes_until_check = spare.min(CHECK_INTERVAL_BYTES);
        Ok(())
    }

    fn full(&self, free_bytes: u64) -> DiskFull {
        let (path, reserve_bytes) = (self.path.clone(), self.reserve_bytes);
        DiskFull { path, free_bytes: Some(free_bytes), reserve_bytes }
    }
}

/// The estimated disk usage of an image.
pub(super) const fn disk_usage(blob_bytes: u64, stays_packed: bool) -> u64 {
    blob_bytes.saturating_mul(if stays_packed { 1 } else { EXPANSION })
}

fn free_bytes(fd: BorrowedFd<'_>) -> io::Result<u64> {
    let stat = fstatvfs(fd)?;
    Ok(stat.f_bavail.saturating_mul(stat.f_frsize))
}

/// Converts `error` if it means that the disk is full.
pub(super) fn disk_full(error: &io::Error, path: &Path) -> Option<DiskFull> {
    if let Some(full) = error.get_ref().and_then(|inner| inner.downcast_ref::<DiskFull>()) {
        return Some(full.clone());
    }
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
        .then(|| DiskFull { path: path.to_owned(), free_bytes: None, reserve_bytes: 0 })
}
