//! Access to a container's root directory from the host.

use std::{
    fs, io,
    os::fd::{AsRawFd, OwnedFd},
    path::{Path, PathBuf},
    thread,
};

use bramble_cluster::ContainerId;
use nix::{
    mount::{MsFlags, mount},
    sched::{CloneFlags, unshare},
};
use rustix::fs::{Mode, OFlags};

use crate::{
    Layout,
    in_root::{create_directories, open_at},
    runtime_spec::{Bind, RuntimeSpec},
};

/// A container's root directory, including its mounts.
#[derive(Debug)]
pub struct ContainerRoot {
    /// The directory against which paths are resolved.
    pub directory: OwnedFd,
    /// Keeps the mount namespace for a stopped container alive.
    _mounts: Option<OwnedFd>,
}

impl From<OwnedFd> for ContainerRoot {
    fn from(directory: OwnedFd) -> Self {
        Self { directory, _mounts: None }
    }
}

/// The root of a running container whose PID 1 is `pid`.
pub(crate) fn of_running(pid: u32) -> io::Result<ContainerRoot> {
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let directory = rustix::fs::open(format!("/proc/{pid}/root"), flags, Mode::empty())?;
    Ok(directory.into())
}

/// The root of an exited container, reconstructed from its specification.
pub(crate) fn of_exited(layout: &Layout, id: ContainerId) -> io::Result<ContainerRoot> {
    let spec = RuntimeSpec::load(layout, id)?;
    ContainerRoot::of_stopped(spec.rootfs(), spec.binds().collect())
}

impl ContainerRoot {
    /// Opens a path with `O_PATH`. Symbolic links cannot escape the container.
    pub fn resolve(&self, path: &Path) -> io::Result<OwnedFd> {
        open_at(
            format!("/proc/self/fd/{}/.", self.directory.as_raw_fd()).as_ref(),
            path,
            OFlags::PATH,
        )
    }

    /// The root of a stopped container, with `binds` mounted in a private mount namespace. Blocks.
    pub fn of_stopped(rootfs: impl Into<PathBuf>, mut binds: Vec<Bind>) -> io::Result<Self> {
        // Parents go first, as in a running container.
        binds.sort_by_key(|bind| Path::new(&bind.target).components().count());
        let rootfs = rootfs.into();
        // A dedicated thread unshares the namespace, so the other threads do not see the mounts.
        let thread = thread::Builder::new().name("mounts".to_owned());
        let handle = thread.spawn(move || mount_binds(&rootfs, &binds))?;
        handle.join().unwrap_or_else(|_| Err(io::Error::other("the volumes were not mounted")))
    }
}

fn mount_binds(root: &Path, binds: &[Bind]) -> io::Result<ContainerRoot> {
    unshare(CloneFlags::CLONE_NEWNS)?;
    let none = None::<&str>;
    mount(none, "/", none, MsFlags::MS_REC | MsFlags::MS_PRIVATE, none)?;
    let directory = crate::in_root::directory(root)?;
    for Bind { source, target, is_read_only } in binds {
        if source.is_dir() {
            create_directories(root, Path::new(target))?;
        }
        let mount_point = match open_at(root, Path::new(target), OFlags::PATH) {
            // The mount point for a file does not exist until the container starts.
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            result => result?,
        };
        let mount_point = format!("/proc/self/fd/{}", mount_point.as_raw_fd());
        let flags = MsFlags::MS_BIND | MsFlags::MS_REC;
        mount(Some(source), mount_point.as_str(), none, flags, none)?;
        if *is_read_only {
            // The earlier descriptor refers to the covered directory, so open the path again.
            let top = open_at(root, Path::new(target), OFlags::PATH)?;
            let top = format!("/proc/self/fd/{}", top.as_raw_fd());
            let flags = MsFlags::MS_BIND | MsFlags::MS_REMOUNT | MsFlags::MS_RDONLY;
            mount(none, top.as_str(), none, flags, none)?;
        }
    }
    let mounts = fs::File::open("/proc/thread-self/ns/mnt")?;
    Ok(ContainerRoot { directory, _mounts: Some(mounts.into()) })
}
