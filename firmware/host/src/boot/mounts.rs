//! Mounts the virtual file systems, before any disk is accessed.

use std::{fs, path::Path};

use nix::{
    errno::Errno,
    mount::{MsFlags, mount},
    sys::{
        stat::{Mode, umask},
        statfs::{self, statfs},
    },
    unistd::{chdir, chroot},
};

use crate::phase_output::PhaseOutput;

/// Type, mount point, flags and options.
type Mount = (&'static str, &'static str, MsFlags, &'static str);

const NO_EXEC: MsFlags = MsFlags::MS_NOSUID.union(MsFlags::MS_NODEV).union(MsFlags::MS_NOEXEC);
const ALLOW_EXEC: MsFlags = MsFlags::MS_NOSUID.union(MsFlags::MS_NODEV);

/// Parents come before the mounts below them.
const MOUNTS: &[Mount] = &[
    ("proc", "/proc", NO_EXEC, ""),
    ("sysfs", "/sys", NO_EXEC, ""),
    // Debian's kernel is built without DEVTMPFS_MOUNT.
    ("devtmpfs", "/dev", MsFlags::MS_NOSUID, "mode=0755"),
    ("devpts", "/dev/pts", MsFlags::MS_NOSUID.union(MsFlags::MS_NOEXEC), "mode=0620,ptmxmode=0666"),
    ("tmpfs", "/dev/shm", ALLOW_EXEC, "mode=1777"),
    ("tmpfs", "/run", ALLOW_EXEC, "mode=0755"),
    ("tmpfs", "/tmp", ALLOW_EXEC, "mode=1777"),
    ("cgroup2", "/sys/fs/cgroup", NO_EXEC, "nsdelegate"),
];

/// The temporary mount point for the bind mount of the root.
const NEW_ROOT: &str = "/mnt";

/// Mounts the virtual file systems, keeping existing mounts.
pub(super) fn mount_all(output: &mut PhaseOutput) {
    umask(Mode::S_IWGRP | Mode::S_IWOTH);
    if let Err(error) = leave_initial_rootfs() {
        output.warn(format!(
            "containers may fail to start: cannot switch from the initial root file system: \
             {error}"
        ));
    }
    for (kind, directory, flags, options) in MOUNTS {
        if let Err(error) = mount_one(kind, Path::new(directory), *flags, options) {
            output.warn(format!("failed to mount {directory}: {error}"));
        }
    }
}

/// Mounts a virtual file system, creating the mount point. An existing mount is not an error.
pub(crate) fn mount_one(
    kind: &str,
    directory: &Path,
    flags: MsFlags,
    options: &str,
) -> Result<(), Errno> {
    // If this fails, the mount reports a more useful error.
    let _ = fs::create_dir_all(directory);
    match mount(Some(kind), directory, Some(kind), flags, Some(options)) {
        Ok(()) | Err(Errno::EBUSY) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Bind-mounts the initramfs over itself, without copying.
///
/// Containers need `pivot_root`, which fails on the initial rootfs because it has no parent mount.
fn leave_initial_rootfs() -> Result<(), Errno> {
    let kind = statfs("/")?.filesystem_type();
    // Any other file system is already mounted over the initial rootfs.
    if kind != statfs::TMPFS_MAGIC && kind != RAMFS_MAGIC {
        return Ok(());
    }
    let _ = fs::create_dir_all(NEW_ROOT);
    mount(Some("/"), NEW_ROOT, None::<&str>, MsFlags::MS_BIND, None::<&str>)?;
    chdir(NEW_ROOT)?;
    mount(Some("."), "/", None::<&str>, MsFlags::MS_MOVE, None::<&str>)?;
    chroot(".")?;
    chdir("/")
}

/// `RAMFS_MAGIC` of linux/magic.h, which libc has no name for.
const RAMFS_MAGIC: statfs::FsType = statfs::FsType(0x8584_58f6);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parent_mounts_come_first() {
        for (index, (_, directory, _, _)) in MOUNTS.iter().enumerate() {
            let inside = MOUNTS[..index].iter().any(|(_, earlier, _, _)| {
                Path::new(earlier).starts_with(directory) && earlier != directory
            });
            assert!(!inside, "{directory} would hide what was mounted before");
        }
    }
}
