//! Limits the size of a container's writable layer with a file system project quota.

use std::{
    fs::File,
    io,
    os::{fd::AsRawFd, unix::fs::MetadataExt},
    path::PathBuf,
};

use nix::{errno::Errno, libc};
use rustix::fs::fstatvfs;

/// Set in our project IDs to avoid the administrator's, which usually count from 1.
const PROJECT_ID_FLAG: u32 = 1 << 30;
/// `FS_XFLAG_PROJINHERIT`: new files inherit the directory's project.
const INHERITED: u32 = 0x200;
/// `QCMD(Q_SETQUOTA, PRJQUOTA)`.
const SET_PROJECT_QUOTA: u32 = 0x80_0008 << 8 | 2;
/// The minimum limit. The kernel does not report one that is smaller than a block.
const MIN_BYTES: u64 = 64 << 10;

/// `struct fsxattr`.
#[derive(Debug, Default)]
#[repr(C)]
struct Attributes {
    flags: u32,
    extents: [u32; 2],
    project: u32,
    rest: [u32; 3],
}

/// The file system cannot enforce a size limit.
#[derive(Debug, thiserror::Error)]
#[error(
    "this node cannot limit a container's size: remove the storage option `size`, or put \
     Bramble's data directory on ext4 or XFS mounted with `prjquota` (the default on a newly \
     flashed SD card)"
)]
pub struct QuotaError(#[from] io::Error);

/// Limits the total size of everything created in these directories from now on. 0 is unlimited.
///
/// # Errors
/// If their file system has no project quotas, or does not enforce them.
pub async fn limit_size(directories: Vec<PathBuf>, bytes: u64) -> Result<(), QuotaError> {
    if bytes > 0 {
        bramble_threads::blocking(move || limit(&directories, bytes.max(MIN_BYTES))).await?;
    }
    Ok(())
}

fn limit(directories: &[PathBuf], bytes: u64) -> io::Result<()> {
    let directories = directories.iter().map(File::open).collect::<io::Result<Vec<_>>>()?;
    let Some(first) = directories.first() else { return Ok(()) };
    // The inode number is unique while the directory exists, so no allocation state is needed.
    let project = PROJECT_ID_FLAG
        | u32::try_from(first.metadata()?.ino() % u64::from(PROJECT_ID_FLAG)).unwrap_or_default();
    // `struct if_dqblk`: the hard limit in KiB is first, and the mask of valid fields is last.
    let quota = [bytes / 1_024, 0, 0, 0, 0, 0, 0, 0, libc::QIF_BLIMITS.into()];
    // SAFETY: the kernel reads as many bytes as `quota` has.
    Errno::result(unsafe {
        libc::syscall(
            libc::SYS_quotactl_fd,
            first.as_raw_fd(),
            SET_PROJECT_QUOTA,
            project,
            quota.as_ptr(),
        )
    })?;
    directories.iter().try_for_each(|directory| assign_project(directory, project))?;
    let stats = fstatvfs(first)?;
    match stats.f_blocks.saturating_mul(stats.f_frsize) <= bytes {
        true => Ok(()),
        false => Err(io::Error::other("the file system does not enforce project quotas")),
    }
}

fn assign_project(directory: &File, project: u32) -> io::Result<()> {
    let ioctl = |request, attributes: &mut Attributes| {
        // SAFETY: both requests take one `struct fsxattr`.
        Errno::result(unsafe { libc::ioctl(directory.as_raw_fd(), request, &raw mut *attributes) })
    };
    let mut attributes = Attributes::default();
    ioctl(nix::request_code_read!(b'X', 31, size_of::<Attributes>()), &mut attributes)?;
    (attributes.flags, attributes.project) = (attributes.flags | INHERITED, project);
    ioctl(nix::request_code_write!(b'X', 32, size_of::<Attributes>()), &mut attributes)?;
    Ok(())
}
