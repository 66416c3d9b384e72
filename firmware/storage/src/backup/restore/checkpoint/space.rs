//! The disk space of a checkpoint.

use std::{
    collections::BTreeSet,
    fs, io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use bramble_cluster::MAX_REPLICATED_SIZE;
use rustix::fs::statvfs;
use serde::{Deserialize, Serialize};

use super::store::{BALLAST_BYTES, Store};
use crate::{
    free_space::{RESERVE_INODES, lacks_inodes, spare_bytes},
    tree::{self, MAX_DEPTH, sync::INODE_BYTES},
};

/// A request waits for the count. If it is too low, the pre-copy fails, also before anything stops.
const MEASURE_TIMEOUT: Duration = Duration::from_secs(10);
/// With less than this, or than a hundredth of a small disk, writes are about to fail.
const FULL_BYTES: u64 = 8 << 20;
const FULL_INODES: u64 = 8;
/// A replicated volume grows by half of its size, and at least by this.
const GROWTH_BYTES: u64 = 128 << 20;

/// Whether a checkpoint fits.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct CheckpointSpace {
    /// The bytes that it takes.
    pub needed: u64,
    /// The bytes that checkpoints may take on its file system.
    pub free: u64,
    /// Identifies that file system on its node.
    pub disk: u64,
    /// The excluded paths that do not exist.
    #[serde(default)]
    pub missing: Vec<PathBuf>,
}

impl Store {
    /// `image_size` is the size of a replicated volume.
    pub(super) fn measure(&self, image_size: Option<u64>) -> io::Result<CheckpointSpace> {
        self.require_suitable()?;
        let target = self.staging.target();
        let (mut space, disk) = (statvfs(target)?, fs::metadata(target)?.dev());
        // A checkpoint refreshes the spares on its disk, or deletes them if it needs their space.
        let spares = self.spares().into_iter().filter(|spare| spare.disk == disk);
        for record in spares.filter_map(|spare| spare.record) {
            space.f_bavail = space.f_bavail.saturating_add(record.bytes / space.f_frsize.max(1));
            space.f_ffree = space.f_ffree.saturating_add(record.inodes);
        }
        let mut free = spare_bytes(&space);
        if !self.is_copied() {
            return Ok(CheckpointSpace { needed: 0, free, disk, missing: Vec::new() });
        }
        let (mut needed, mut inodes, mut linked) = (2 * BALLAST_BYTES, 0, BTreeSet::new());
        let deadline = Instant::now() + MEASURE_TIMEOUT;
        tree::walk(target, Path::new(""), &mut |path, found| {
            let is_directory = tree::kind(found).is_dir();
            if self.skips(path) || Instant::now() > deadline {
                return Ok(false);
            } else if is_directory && path.iter().count() >= MAX_DEPTH {
                let top = path.iter().next().unwrap_or_default();
                return Err(refusal(&format!("{top:?} is more than {MAX_DEPTH} directories deep")));
            } else if is_directory || found.stx_nlink == 1 || linked.insert(found.stx_ino) {
                (needed, inodes) = (needed + found.stx_blocks * 512, inodes + 1);
            }
            Ok(true)
        })?;
        if let Some(size) = image_size {
            // A fifth of new space goes to metadata and the reserve.
            free += growth(size, spare_bytes(&statvfs(self.layout.volumes())?)) / 5 * 4;
            needed = needed.max(inodes * INODE_BYTES);
        } else if lacks_inodes(&space, inodes + RESERVE_INODES) {
            return Err(refusal(&format!("the disk has too few inodes for {inodes} more files")));
        }
        let mut missing = self.excluded.clone();
        missing.retain(|path| fs::symlink_metadata(target.join(path)).is_err());
        Ok(CheckpointSpace { needed, free, disk, missing })
    }

    pub(super) fn is_full(&self) -> io::Result<bool> {
        if !self.is_copied() {
            return Ok(false);
        }
        let space = statvfs(self.staging.target())?;
        let least = (FULL_BYTES / space.f_frsize.max(1)).min(space.f_blocks / 100);
        Ok(space.f_bavail < least || lacks_inodes(&space, FULL_INODES))
    }
}

/// How much an image can grow in whole steps.
fn growth(size: u64, spare: u64) -> u64 {
    let step = |size: &u64| {
        (*size < MAX_REPLICATED_SIZE)
            .then(|| MAX_REPLICATED_SIZE.min(size + GROWTH_BYTES.max(size / 2)))
    };
    let gains = std::iter::successors(Some(size), step).map(|larger| larger - size);
    gains.take_while(|gain| *gain <= spare).last().unwrap_or(0)
}

fn refusal(reason: &str) -> io::Error {
    let message = format!("{reason}: leave out a directory with --exclude");
    io::Error::new(io::ErrorKind::InvalidInput, message)
}
