//! Free disk space.
//!
//! openraft stops permanently on a storage error, so a full disk must be detected before a write
//! fails. [`full_disk`](super::full_disk) handles it.

use std::{
    path::{Path, PathBuf},
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

/// A leader with less than this counts its disk as full.
pub(crate) const LEADER_MIN_FREE_BYTES: u64 = 16 * 1024 * 1024;
/// A follower with less than this relies on its log's reserve.
pub(crate) const FOLLOWER_MIN_FREE_BYTES: u64 = 4 * 1024 * 1024;
/// How long a free space reading is cached.
const CACHE_TTL: Duration = Duration::from_secs(1);

/// The cached free space of a directory's file system.
#[derive(Debug)]
pub(crate) struct Space {
    directory: PathBuf,
    cached: Mutex<Option<(Instant, u64)>>,
}

impl Space {
    pub(crate) fn new(directory: PathBuf) -> Self {
        Self { directory, cached: Mutex::new(None) }
    }

    /// Whether at least `bytes` are free.
    pub(crate) fn has(&self, bytes: u64) -> bool {
        self.free() >= bytes
    }

    /// Invalidates the cache.
    pub(crate) fn invalidate(&self) {
        *self.cached.lock().unwrap_or_else(PoisonError::into_inner) = None;
    }

    /// The free space in bytes.
    pub(crate) fn free(&self) -> u64 {
        let mut cached = self.cached.lock().unwrap_or_else(PoisonError::into_inner);
        match *cached {
            Some((at, free)) if at.elapsed() < CACHE_TTL => free,
            _ => cached.insert((Instant::now(), free(&self.directory))).1,
        }
    }
}

/// Free bytes on the directory's file system. Assumed unlimited if the query fails.
pub(crate) fn free(directory: &Path) -> u64 {
    rustix::fs::statvfs(directory).map_or(u64::MAX, |it| it.f_bavail.saturating_mul(it.f_frsize))
}
