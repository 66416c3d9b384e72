//! Starts a virtual node: first its namespaces, then the daemon as its PID 1.
//!
//! Both steps run single-threaded and before any runtime, as new namespaces demand.

use std::{
    fs::{self, File},
    os::unix::process::CommandExt,
    process::{Command, Stdio},
};

use anyhow::{Context, Result};
use nix::{
    sched::{CloneFlags, unshare},
    unistd::{sethostname, setsid},
};

use crate::{directory::LabDirectory, mounts, node::Node};

/// The first step, already on the node's network: enters the node's other namespaces and starts
/// its PID 1. Writes that process's host PID to the node's directory.
pub(crate) fn power_on(directory: &LabDirectory, number: u8) -> Result<()> {
    let node = Node::new(directory.clone(), number);
    setsid().context("cannot detach from the terminal")?;
    let namespaces = CloneFlags::CLONE_NEWNS
        | CloneFlags::CLONE_NEWUTS
        | CloneFlags::CLONE_NEWIPC
        | CloneFlags::CLONE_NEWPID;
    unshare(namespaces).context("cannot create a node's namespaces")?;
    sethostname(node.hostname()).context("cannot set the node's hostname")?;
    let log = File::options().create(true).append(true).open(node.log())?;
    let child = Command::new(current_exe()?)
        .args(["lab", "boot", &number.to_string(), "--dir"])
        .arg(directory.path())
        .stdin(Stdio::null())
        .stdout(log.try_clone()?)
        .stderr(log)
        .spawn()
        .context("cannot start the node's PID 1")?;
    fs::write(node.pid_file(), child.id().to_string())?;
    Ok(())
}

/// The second step, as PID 1 of the node: mounts `/proc` and executes the daemon.
pub(crate) fn boot(directory: &LabDirectory, number: u8) -> Result<()> {
    let node = Node::new(directory.clone(), number);
    mounts::make_private()?;
    if directory.gateway()?.is_some() {
        mounts::mount_resolvers(&node.directory())?;
    }
    mounts::mount_proc()?;
    mounts::mount_tmpfs(&node.directory().join("containers"))?;
    Err(become_daemon(&node)?.into())
}

fn become_daemon(node: &Node) -> Result<std::io::Error> {
    Ok(Command::new(current_exe()?)
        .arg("daemon")
        .arg("--web-ports")
        .arg("--config")
        .arg(node.directory().join("bramble.toml"))
        .arg("--data-dir")
        .arg(node.directory().join("data"))
        .arg("--run-dir")
        .arg(node.directory())
        .arg("--cgroup")
        .arg(node.cgroup())
        .exec())
}

/// The path of this executable. `/proc/self/exe` is not usable until the node has mounted `/proc`.
fn current_exe() -> Result<std::path::PathBuf> {
    std::env::current_exe().context("cannot locate the current executable")
}
