//! The mounts that distinguish a node's view of the file system from the host's.

use std::{fs, path::Path};

use anyhow::{Context, Result};
use nix::mount::{MsFlags, mount};

use crate::resolvers;

const NONE: Option<&str> = None;

/// Stops mount propagation. The process must already have its own mount namespace.
pub(super) fn make_private() -> Result<()> {
    let private = MsFlags::MS_REC | MsFlags::MS_PRIVATE;
    mount(NONE, "/", NONE, private, NONE).context("cannot isolate the node's mounts from the host")
}

/// Mounts `/proc` for the node's PID namespace.
pub(super) fn mount_proc() -> Result<()> {
    let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
    mount(Some("proc"), "/proc", Some("proc"), flags, NONE).context("cannot mount /proc")
}

/// Keeps container logs and secrets off the disk, wherever the lab's directory is.
pub(super) fn mount_tmpfs(directory: &Path) -> Result<()> {
    fs::create_dir_all(directory)
        .with_context(|| format!("cannot create {}", directory.display()))?;
    let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV;
    mount(Some("tmpfs"), directory, Some("tmpfs"), flags, Some("mode=0700"))
        .with_context(|| format!("cannot mount {}", directory.display()))
}

/// Mounts an `/etc/resolv.conf` with the resolvers that a node can reach.
pub(super) fn mount_resolvers(directory: &Path) -> Result<()> {
    // A host without the file has no resolver either.
    if !Path::new(resolvers::RESOLV_CONF).exists() {
        return Ok(());
    }
    let path = directory.join("resolv.conf");
    fs::write(&path, resolvers::for_nodes().unwrap_or_default())
        .with_context(|| format!("cannot write {}", path.display()))?;
    mount(Some(&path), resolvers::RESOLV_CONF, NONE, MsFlags::MS_BIND, NONE)
        .with_context(|| format!("cannot mount {}", path.display()))
}
