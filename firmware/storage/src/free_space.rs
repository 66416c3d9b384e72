//! The space that copies leave free on a disk.

use std::{
    io,
    os::fd::AsFd,
    path::{Path, PathBuf},
};

use bramble_images::ImageStore;
use rustix::fs::{StatVfs, fstat, statvfs};
use tokio::runtime::Handle;

/// Backups leave this much free, or a tenth of a small disk, for applications and the Raft log.
const RESERVE_BYTES: u64 = 512 << 20;
/// The bytes written between two checks of the free space.
const CHECK_BYTES: u64 = 512 << 10;
pub(crate) const RESERVE_INODES: u64 = 128;

/// The older images of this node, which give way before a copy is refused. The default has none.
#[derive(Debug, Clone, Default)]
pub(crate) struct OlderImages(Option<(ImageStore, Handle)>);

impl OlderImages {
    /// Must be called in the runtime.
    pub(crate) fn of(images: &ImageStore) -> Self {
        Self(Some((images.clone(), Handle::current())))
    }

    /// Evicts them if they are on the disk of a file. Blocks.
    pub(crate) fn give_way(&self, file: impl AsFd) {
        if let Some((images, runtime)) = &self.0
            && fstat(file)
                .is_ok_and(|found| images.device().is_ok_and(|device| device == found.st_dev))
        {
            runtime.block_on(images.evict_unused(true));
        }
    }
}

/// The bytes to leave free on a disk.
pub(crate) fn reserve(disk: &StatVfs) -> u64 {
    RESERVE_BYTES.min(disk.f_blocks.saturating_mul(disk.f_frsize) / 10)
}

/// Whether a file system is down to its reserve.
pub(crate) fn is_short(path: &Path) -> io::Result<bool> {
    let space = statvfs(path)?;
    Ok(spare_bytes(&space) == 0 || lacks_inodes(&space, RESERVE_INODES))
}

/// Keeps a copy out of the reserve. Calls `grow` before each check, until it returns false.
pub(crate) fn pace(
    directory: PathBuf,
    images: OlderImages,
    mut grow: impl FnMut() -> bool,
) -> impl FnMut(u64) -> io::Result<()> {
    let (mut unchecked, mut may_grow) = (0, true);
    move |bytes| {
        unchecked += bytes;
        if unchecked >= CHECK_BYTES {
            (unchecked, may_grow) = (0, may_grow && grow());
            if !is_short(&directory)? {
                return Ok(());
            }
            images.give_way(std::fs::File::open(&directory)?);
            if is_short(&directory)? {
                return Err(io::Error::new(io::ErrorKind::StorageFull, "the disk is almost full"));
            }
        }
        Ok(())
    }
}

pub(crate) fn spare_bytes(space: &StatVfs) -> u64 {
    space.f_bavail.saturating_mul(space.f_frsize).saturating_sub(reserve(space))
}

/// Some file systems have no limit, and report zero.
pub(crate) const fn lacks_inodes(space: &StatVfs, desired: u64) -> bool {
    space.f_files > 0 && space.f_ffree < desired
}
