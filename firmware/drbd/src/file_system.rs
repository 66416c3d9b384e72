//! The ext4 file system on a DRBD minor.

use std::{
    fs::{self, File},
    io,
    os::unix::fs::{FileExt, OpenOptionsExt},
    path::{Path, PathBuf},
};

use rustix::{
    fs::{StatVfs, StatVfsMountFlags, statvfs},
    mount::{MountFlags, UnmountFlags},
};

use crate::{
    error::{Context, DriverError, Result},
    ioctl,
    program::{E2FSCK, MKE2FS},
};

pub(crate) const DRBD_MAJOR: u32 = 147;
pub(crate) const BLOCK_BYTES: u64 = 4096;
/// `meta_bg` allows any growth without reserved descriptor blocks.
const FEATURES: &str = "none,has_journal,ext_attr,dir_index,filetype,meta_bg,extent,64bit,flex_bg,\
    sparse_super,large_file,huge_file,dir_nlink,extra_isize,metadata_csum";
/// The position of `s_blocks_count_lo`, which covers every supported size.
const BLOCK_COUNT_OFFSET: u64 = 1028;
/// ext4 omits a last block group that is too small for its own tables.
const UNUSABLE_BYTES: u64 = 3 << 20;
const MOUNTINFO: &str = "/proc/self/mountinfo";

/// The state of a mounted file system.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Usage {
    /// The share of its blocks or inodes that is used, whichever is larger.
    pub percent: u8,
    /// Whether ext4 refuses writes after an error.
    pub is_read_only: bool,
}

/// [`Usage::percent`] for the file system that holds `path`.
pub fn used_percent(path: &Path) -> Result<u8> {
    Ok(percent_of(&statvfs(path).context("measure", path)?))
}

fn percent_of(space: &StatVfs) -> u8 {
    let used = |free: u64, all: u64| all.saturating_sub(free) * 100 / all.max(1);
    let percent = used(space.f_bavail, space.f_blocks).max(used(space.f_ffree, space.f_files));
    percent.try_into().unwrap_or(100)
}

pub(crate) fn usage(minor: u32) -> Result<Option<Usage>> {
    let Some(point) = mount_points(minor)?.into_iter().next() else { return Ok(None) };
    let space = statvfs(&point).context("measure", &point)?;
    // Since Linux 6.6, `errors=remount-ro` no longer sets the mount's flag.
    let errors = fs::read_to_string(format!("/sys/fs/ext4/drbd{minor}/errors_count"));
    Ok(Some(Usage {
        percent: percent_of(&space),
        is_read_only: space.f_flag.contains(StatVfsMountFlags::RDONLY)
            || errors.is_ok_and(|count| count.trim() != "0"),
    }))
}

/// Formats a file that reads as zeros, so neither the journal nor the inode tables are written.
pub(crate) fn format(directory: &Path, file: &str, bytes: u64) -> Result {
    let journal_mebibytes = (bytes >> 26).clamp(4, 32);
    // Growth keeps the number of inodes per group, so a small volume gets a whole group's.
    let inodes = bytes.div_ceil(128 << 20) * 8192;
    let arguments = format!(
        "-q -F -T default -b {BLOCK_BYTES} -I 256 -N {inodes} -m 0 -O {FEATURES} -J size={journal_mebibytes} \
         -E nodiscard,lazy_itable_init=1,lazy_journal_init=1,root_owner=0:0 {file}"
    );
    MKE2FS.run_in(directory, &arguments)
}

pub(crate) fn mount(minor: u32, target: &Path) -> Result {
    fs::create_dir_all(target).context("create", target)?;
    let target = fs::canonicalize(target).context("resolve", target)?;
    if mount_points(minor)?.contains(&target) {
        return Ok(());
    }
    let device = format!("/dev/drbd{minor}");
    check(&device)?;
    // Dirty pages of a frozen volume cannot be reclaimed, and the daemon needs memory to thaw it.
    // Not `strict_limit`: after a sync it allows no dirty page at all, so a write to a mapped file
    // faults again and again while its page is written out.
    tune(&format!("/sys/class/bdi/{DRBD_MAJOR}:{minor}/max_ratio"), "25")?;
    let options = c"noinit_itable,errors=remount-ro";
    rustix::mount::mount(&device, &target, "ext4", MountFlags::NOATIME, options)
        .context("mount", &target)?;
    // The loop driver implements zeroing by punching holes into the image.
    tune(&format!("/sys/fs/ext4/drbd{minor}/extent_max_zeroout_kb"), "0")
}

pub(crate) fn unmount(minor: u32) -> Result {
    // The list changes if an unmount propagates.
    while let Some(point) = mount_points(minor)?.pop() {
        rustix::mount::unmount(&point, UnmountFlags::empty()).context("unmount", &point)?;
        // This also detaches it from containers that mount a parent directory. If one keeps it,
        // the demotion fails.
        let _ = fs::remove_dir(&point);
    }
    Ok(())
}

/// Grows the file system, if it is mounted and smaller than `bytes`.
pub(crate) fn grow(minor: u32, bytes: u64) -> Result {
    let Some(point) = mount_points(minor)?.into_iter().next() else { return Ok(()) };
    let (device, mut count) = (format!("/dev/drbd{minor}"), [0; 4]);
    File::open(&device)
        .and_then(|file| file.read_exact_at(&mut count, BLOCK_COUNT_OFFSET))
        .context("read", &device)?;
    if u64::from(u32::from_le_bytes(count)) * BLOCK_BYTES + UNUSABLE_BYTES > bytes {
        return Ok(());
    }
    let root = File::open(&point).context("open", &point)?;
    ioctl::resize_ext4(&root, bytes / BLOCK_BYTES).context("grow", &point)
}

/// The minor's mount points, oldest first.
pub(crate) fn mount_points(minor: u32) -> Result<Vec<PathBuf>> {
    let table = fs::read(MOUNTINFO).context("read", MOUNTINFO)?;
    Ok(parse_mount_points(&String::from_utf8_lossy(&table), minor))
}

fn parse_mount_points(table: &str, minor: u32) -> Vec<PathBuf> {
    let device = format!("{DRBD_MAJOR}:{minor}");
    let own = table.lines().filter(|line| line.split(' ').nth(2) == Some(&device));
    own.filter_map(|line| line.split(' ').nth(4))
        .map(|point| point.replace("\\040", " ").replace("\\011", "\t").replace("\\012", "\n"))
        .map(|point| point.replace("\\134", "\\").into())
        .collect()
}

/// Replays the journal. Checks the whole file system only if ext4 has recorded an error.
fn check(device: &str) -> Result {
    let exclusive = File::options().read(true).custom_flags(nix::libc::O_EXCL).open(device);
    if exclusive.map(drop).is_err_and(|error| error.kind() == io::ErrorKind::ResourceBusy) {
        // A container still has it mounted.
        return Ok(());
    }
    let run = |options: &str| match E2FSCK.run(&format!("{options} {device}")) {
        // Errors were corrected.
        Err(DriverError::Program { code: Some(1..=3), .. }) => Ok(()),
        result => result,
    };
    match run("-p") {
        Err(DriverError::Program { code: Some(4..=7), .. }) => run("-f -y"),
        result => result,
    }
}

/// Writes a setting that older kernels may lack.
fn tune(path: &str, value: &str) -> Result {
    if Path::new(path).exists() { fs::write(path, value).context("write", path) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mount_points_are_found_by_device() {
        let table = "22 1 147:7 / /data/a\\040b rw - ext4 /dev/drbd7 rw\n\
                     23 1 147:77 / /data/c rw - ext4 /dev/drbd77 rw\n\
                     24 1 147:7 /data /srv rw - ext4 /dev/drbd7 rw\n";
        assert_eq!(parse_mount_points(table, 7), ["/data/a b", "/srv"].map(PathBuf::from));
    }
}
