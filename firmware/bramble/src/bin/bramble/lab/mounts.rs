//! What a board sees of this machine's files: all of them, but for a few that are its own.

use std::{fs, path::Path};

use anyhow::{Context, Result};
use nix::mount::{MsFlags, mount};

use super::resolvers;

const NOTHING: Option<&str> = None;

/// What this process mounts from now on, nobody else sees. It must have a mount namespace already.
pub(super) fn part() -> Result<()> {
    let private = MsFlags::MS_REC | MsFlags::MS_PRIVATE;
    mount(NOTHING, "/", NOTHING, private, NOTHING)
        .context("cannot isolate the node's mounts from the host")
}

/// A `/proc` of the board's own processes.
pub(super) fn mount_proc() -> Result<()> {
    let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
    mount(Some("proc"), "/proc", Some("proc"), flags, NOTHING).context("cannot mount /proc")
}

/// A folder in memory, wherever the lab is: containers' logs and secrets must not get to a disk.
pub(super) fn mount_memory(folder: &Path) -> Result<()> {
    fs::create_dir_all(folder).with_context(|| format!("cannot create {}", folder.display()))?;
    let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV;
    mount(Some("tmpfs"), folder, Some("tmpfs"), flags, Some("mode=0700"))
        .with_context(|| format!("cannot mount {}", folder.display()))
}

/// An `/etc/resolv.conf` that is of use on a board; it is kept in the board's folder.
pub(super) fn mount_resolvers(folder: &Path) -> Result<()> {
    // A machine without the file has no resolver either.
    if !Path::new(resolvers::RESOLV_CONF).exists() {
        return Ok(());
    }
    let path = folder.join("resolv.conf");
    fs::write(&path, resolvers::for_boards().unwrap_or_default())
        .with_context(|| format!("cannot write {}", path.display()))?;
    mount(Some(&path), resolvers::RESOLV_CONF, NOTHING, MsFlags::MS_BIND, NOTHING)
        .with_context(|| format!("cannot mount {}", path.display()))
}
