//! DRBD's online verification, and the files in the blocks that it marks.

use std::{
    fs::{self, File},
    io::{self, BufReader, Read, Seek, SeekFrom},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use nix::libc::{O_NOFOLLOW, O_NONBLOCK};
use rustix::fs::{Advice, fadvise};

use super::{Replica, endpoints, teardown::retry};
use crate::{
    error::{Context, DriverError, Result},
    file_system::BLOCK_BYTES,
    image::{self, DATA, METADATA},
    ioctl,
    link::VERIFY_OPTION,
    program::DRBDSETUP,
};

/// The bitmap follows the superblock and the activity log, with one bit for each block.
const BITMAP_OFFSET: u64 = 36 << 10;
/// How many of the marked blocks are looked up.
const BLOCKS: usize = 1 << 16;
const SEARCH_TIMEOUT: Duration = Duration::from_secs(20);

impl Replica {
    /// Makes the next reads come from the disk, which is what a verification must check.
    pub fn drop_cache(&self) -> Result {
        let path = self.directory.join(DATA);
        image::drop_cache(&File::open(&path).context("open", &path)?, &path)
    }

    /// Starts to compare the connected copies, at the rate of a resync. Only a secondary may: on a
    /// primary, the command waits for pending writes and keeps a lost peer from being disconnected.
    pub fn verify(&self) -> Result {
        if self.working_status()?.is_primary {
            return Err(DriverError::State("is the primary"));
        }
        let (minor, resource) = (self.minor, self.resource());
        self.on_volume(move || {
            let endpoints = endpoints(&DRBDSETUP.output(&format!("show {resource}"))?);
            let endpoints = endpoints.ok_or(DriverError::State("is not connected"))?;
            // The link may have been configured without it. DRBD passes it on to the peer.
            DRBDSETUP.run(&format!("net-options {endpoints} {VERIFY_OPTION}"))?;
            DRBDSETUP.run(&format!("verify {minor} --start=0"))
        })
    }

    /// Up to `limit` paths below `root` that have a block which the verification has marked. It
    /// reads the volume, and so waits while that is frozen.
    pub fn differing_files(&self, root: &Path, limit: usize) -> Result<Vec<PathBuf>> {
        let (path, bytes) = (self.directory.join(METADATA), self.working_status()?.bytes);
        let read = || marked_offsets(&path, bytes).context("read", &path);
        // DRBD writes the bitmap just after the verification has ended.
        retry(|| read()?.first().map(drop).ok_or(DriverError::State("has no marked block")))?;
        Ok(find_files(root, &read()?, limit))
    }
}

/// The offsets of the marked blocks, in ascending order.
fn marked_offsets(metadata: &Path, volume_bytes: u64) -> io::Result<Vec<u64>> {
    let (mut file, mut offsets) = (File::open(metadata)?, Vec::new());
    file.seek(SeekFrom::Start(BITMAP_OFFSET))?;
    let bitmap = BufReader::new(file.take(volume_bytes.div_ceil(8 * BLOCK_BYTES)));
    for (index, byte) in (0_u64..).zip(bitmap.bytes()) {
        let byte = byte?;
        if byte != 0 && offsets.len() < BLOCKS {
            let bits = (0..8).filter(|bit| (byte >> bit) & 1 == 1);
            offsets.extend(bits.map(|bit: u64| (8 * index + bit) * BLOCK_BYTES));
        }
    }
    Ok(offsets)
}

/// Skips entries that cannot be read, because the volume is in use.
fn find_files(root: &Path, offsets: &[u64], limit: usize) -> Vec<PathBuf> {
    let (mut pending, mut found, started) = (vec![PathBuf::new()], Vec::new(), Instant::now());
    while let Some(directory) = pending.pop() {
        for entry in fs::read_dir(root.join(&directory)).into_iter().flatten().flatten() {
            if found.len() == limit || started.elapsed() > SEARCH_TIMEOUT {
                return found;
            }
            let (Ok(kind), path) = (entry.file_type(), directory.join(entry.file_name())) else {
                continue;
            };
            if (kind.is_file() || kind.is_dir()) && covers(&entry.path(), offsets).unwrap_or(false)
            {
                found.push(path.clone());
            }
            pending.extend(kind.is_dir().then_some(path));
        }
    }
    found
}

fn covers(path: &Path, offsets: &[u64]) -> io::Result<bool> {
    let file = File::options().read(true).custom_flags(O_NOFOLLOW | O_NONBLOCK).open(path)?;
    let mut position = 0;
    while let Some((extent, next)) = ioctl::next_extent(&file, position)? {
        let first = offsets.get(offsets.partition_point(|offset| *offset < extent.start));
        if first.is_some_and(|offset| extent.contains(offset)) {
            // The administrator checks this copy by reading the file, which must come from the
            // disk.
            fadvise(&file, 0, None, Advice::DontNeed)?;
            return Ok(true);
        }
        position = next;
    }
    Ok(false)
}
