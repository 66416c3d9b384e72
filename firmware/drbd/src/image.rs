//! A copy's two files: the data, which is a plain ext4 image, and DRBD's metadata.
//!
//! The metadata is separate so that it does not move when the volume grows.

use std::{
    fs::{self, File},
    io,
    os::unix::fs::{MetadataExt, OpenOptionsExt},
    path::Path,
};

use bramble_durable::if_exists;
use rustix::fs::{
    Advice, FallocateFlags, IFlags, fadvise, fallocate, ioctl_getflags, ioctl_setflags,
};

use crate::{
    error::{Context, DriverError, Result},
    file_system,
    program::DRBDMETA,
};

/// The smallest volume.
pub const MIN_BYTES: u64 = 32 << 20;
/// The largest volume.
pub const MAX_BYTES: u64 = 1 << 40;

/// A new or larger image leaves a twentieth of the disk free, within these bounds, for Raft's log
/// and for starting containers.
const HEADROOM_BYTES: (u64, u64) = (64 << 20, 512 << 20);

/// The copy exists once this file does.
pub(crate) const DATA: &str = "data";
pub(crate) const METADATA: &str = "metadata";
const NEW_DATA: &str = "data.new";
const NEW_METADATA: &str = "metadata.new";

/// The initial content of a new copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Content {
    /// An empty file system, for a volume's first copy.
    FileSystem,
    /// Nothing until it is resynced.
    Blank,
}

/// What new metadata says about a copy's data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum History {
    /// It is the first generation of a volume.
    First,
    /// It is complete, but yields to any other copy.
    Erased,
    /// It is incomplete.
    None,
}

/// Validates a size and rounds it up to whole blocks.
pub(crate) fn aligned(bytes: u64) -> Result<u64> {
    if !(MIN_BYTES..=MAX_BYTES).contains(&bytes) {
        return Err(DriverError::Size(bytes));
    }
    Ok(bytes.next_multiple_of(file_system::BLOCK_BYTES))
}

pub(crate) fn create(directory: &Path, minor: u32, bytes: u64, content: Content) -> Result {
    bramble_durable::create_dir_all(directory).context("create", directory)?;
    let path = directory.join(NEW_DATA);
    let file = create_sparse(&path, bytes)?;
    let fill = || {
        reserve_file(&path, bytes)?;
        if content == Content::FileSystem {
            file_system::format(directory, NEW_DATA, bytes)?;
        }
        file.sync_all().context("write", &path)?;
        let history = match content {
            Content::FileSystem => History::First,
            Content::Blank => History::None,
        };
        create_metadata(directory, minor, history)?;
        bramble_durable::rename(&path, &directory.join(DATA)).context("rename", &path)
    };
    fill().inspect_err(|_| drop(fs::remove_file(&path)))
}

/// Replaces the metadata. The copy must be down.
pub(crate) fn create_metadata(directory: &Path, minor: u32, history: History) -> Result {
    let path = directory.join(NEW_METADATA);
    let file = create_sparse(&path, metadata_bytes(MAX_BYTES))?;
    let target = format!("--force {minor} v08 ./{NEW_METADATA} flex-external");
    DRBDMETA.run_in(directory, &format!("{target} create-md"))?;
    match history {
        History::First => {
            let random = getrandom::u64().map_err(|error| io::Error::other(error.to_string()));
            // Small identifiers and the lowest bit have special meanings.
            let generation = (random.context("initialize", &path)? | 1 << 62) & !1;
            // No history; consistent and up to date.
            DRBDMETA.run_in(directory, &format!("{target} set-gi {generation:016X}:0:0:0:1:1"))?;
        }
        // The identifier of new metadata; consistent, but outdated.
        History::Erased => DRBDMETA.run_in(directory, &format!("{target} set-gi 4:0:0:0:1:0"))?,
        History::None => {}
    }
    file.sync_all().context("write", &path)?;
    bramble_durable::rename(&path, &directory.join(METADATA)).context("rename", &path)
}

/// Allocates space for a volume of at least `bytes` without writing it.
pub(crate) fn reserve(directory: &Path, bytes: u64) -> Result {
    let data = directory.join(DATA);
    let bytes = bytes.max(fs::metadata(&data).context("read", &data)?.len());
    reserve_file(&directory.join(METADATA), metadata_bytes(bytes))?;
    reserve_file(&data, bytes)
}

/// Opens an image so that each write is durable when it completes. DRBD does not wait for the
/// peer's flush. `O_DSYNC` would not do, because the loop driver ignores it.
pub(crate) fn open_synchronous(path: &Path) -> Result<File> {
    let file = File::options().read(true).write(true).open(path).context("open", path)?;
    ioctl_getflags(&file)
        .and_then(|flags| ioctl_setflags(&file, flags | IFlags::SYNC))
        .context("enable synchronous writes for", path)?;
    // After a failed write, the cache holds data that the disk lacks and a resync would skip.
    drop_cache(&file, path)?;
    Ok(file)
}

pub(crate) fn drop_cache(file: &File, path: &Path) -> Result {
    fadvise(file, 0, None, Advice::DontNeed).context("drop the cache of", path)
}

/// The superblock, the activity log and one bit per block.
fn metadata_bytes(bytes: u64) -> u64 {
    (128 << 10) + bytes / file_system::BLOCK_BYTES / 8
}

fn create_sparse(path: &Path, bytes: u64) -> Result<File> {
    // A program that a crashed daemon started may still be writing to the old file.
    if_exists(fs::remove_file(path)).context("remove", path)?;
    let file = File::options().write(true).create_new(true).mode(0o600).open(path);
    file.and_then(|file| file.set_len(bytes).map(|()| file)).context("create", path)
}

fn reserve_file(path: &Path, bytes: u64) -> Result {
    let reserve = || -> io::Result<()> {
        let file = File::options().write(true).open(path)?;
        let (before, space) = (file.metadata()?, rustix::fs::fstatvfs(&file)?);
        // A failing allocation would fill the disk first.
        let missing = bytes.saturating_sub(before.blocks() * 512);
        let headroom = if before.blocks() == 0 || bytes > before.len() {
            (space.f_blocks.saturating_mul(space.f_frsize) / 20)
                .clamp(HEADROOM_BYTES.0, HEADROOM_BYTES.1)
        } else {
            0
        };
        if missing + headroom > space.f_bavail.saturating_mul(space.f_frsize) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let allocated = fallocate(&file, FallocateFlags::KEEP_SIZE, 0, bytes);
        file.set_len(if allocated.is_ok() { bytes.max(before.len()) } else { before.len() })?;
        allocated?;
        file.sync_all()
    };
    reserve().context("reserve space for", path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_bounded_and_rounded_up() {
        assert_eq!(aligned(MIN_BYTES + 1).unwrap(), MIN_BYTES + 4096);
        assert_eq!(aligned(MAX_BYTES).unwrap(), MAX_BYTES);
        for bytes in [0, MIN_BYTES - 1, MAX_BYTES + 1, u64::MAX] {
            assert!(matches!(aligned(bytes), Err(DriverError::Size(_))), "{bytes}");
        }
    }
}
