//! Mount propagation between a container and its node.
//!
//! libcontainer makes every bind a slave. It is never told `rprivate`, because a private copy of a
//! disk's mount would keep the disk busy after the node has unmounted it.
//!
//! libcontainer's `rshared` shares a bind only within the container. Its `rootfsPropagation: shared`
//! would share all binds, and leak the container's nested mounts to the node. Instead, `rshared`
//! binds join their source's peer group before the container starts.

use std::{
    fs::File,
    io,
    os::fd::OwnedFd,
    path::{Path, PathBuf},
    thread,
};

use nix::sched::{CloneFlags, setns, unshare};
use rustix::{
    fs::{AtFlags, CWD, Mode, OFlags, StatxFlags, open, statx},
    mount::{MountPropagationFlags, MoveMountFlags, mount_change, move_mount},
};

use crate::{mount_table::MountTable, runtime_spec::RuntimeSpec};

/// A mount of the node, and its copy in the container.
pub(super) struct SharedMount {
    /// The mount point on the node.
    point: PathBuf,
    /// The bound path, at or below `point`.
    source: PathBuf,
    /// The path in the container.
    target: PathBuf,
}

/// Makes the sources of `rshared` and `rslave` binds shared on the node, as they already are under
/// systemd. Returns the mounts for [`join`].
pub(super) fn prepare(spec: &RuntimeSpec) -> Vec<SharedMount> {
    let mut shared = Vec::new();
    for mount in spec.0.mounts().iter().flatten() {
        let has = |option: &str| mount.options().iter().flatten().any(|it| it == option);
        let Some(source) = mount.source().as_ref().filter(|_| has("rshared") || has("rslave"))
        else {
            continue;
        };
        let table = MountTable::read().unwrap_or_default();
        let root = table.resolve(source);
        for point in table.bound_with(&root) {
            // This fails for a mount that is covered by another, or was just removed.
            if mount_change(point, MountPropagationFlags::SHARED).is_ok() && has("rshared") {
                let (mut source, mut target) = (root.clone(), mount.destination().clone());
                if let Ok(below) = point.strip_prefix(&root) {
                    source.extend(below);
                    target.extend(below);
                }
                shared.push(SharedMount { point: point.to_owned(), source, target });
            }
        }
    }
    shared
}

/// Makes the mounts of a created container peers of the node's. Requires Linux 5.15.
pub(super) fn join(pid: i32, mounts: &[SharedMount]) -> io::Result<()> {
    if mounts.is_empty() {
        return Ok(());
    }
    // The helper itself must stay in the node's mount namespace.
    thread::scope(|scope| {
        let thread = thread::Builder::new().spawn_scoped(scope, || join_inside(pid, mounts))?;
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

fn join_inside(pid: i32, mounts: &[SharedMount]) -> io::Result<()> {
    let opened = mounts.iter().filter_map(|mount| {
        let peer = open(&mount.point, OFlags::PATH | OFlags::CLOEXEC, Mode::empty()).ok()?;
        Some((peer, identity(&mount.source)?, mount.target.as_path()))
    });
    let opened: Vec<(OwnedFd, _, &Path)> = opened.collect();
    unshare(CloneFlags::CLONE_FS)?;
    setns(File::open(format!("/proc/{pid}/ns/mnt"))?, CloneFlags::CLONE_NEWNS)?;
    let flags = MoveMountFlags::MOVE_MOUNT_SET_GROUP
        | MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH
        | MoveMountFlags::MOVE_MOUNT_T_SYMLINKS;
    for (peer, source, target) in opened {
        // Another mount of the container can cover the target.
        if identity(target) == Some(source) {
            mount_change(target, MountPropagationFlags::PRIVATE)?;
            move_mount(&peer, "", CWD, target, flags)?;
        }
    }
    Ok(())
}

/// The device and inode of a path, without a request to a file server.
fn identity(path: &Path) -> Option<(u32, u32, u64)> {
    let flags = AtFlags::STATX_DONT_SYNC | AtFlags::NO_AUTOMOUNT;
    let status = statx(CWD, path, flags, StatxFlags::INO).ok()?;
    Some((status.stx_dev_major, status.stx_dev_minor, status.stx_ino))
}
