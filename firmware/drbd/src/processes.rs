//! The processes that a teardown must consider.

use std::{
    fs, io,
    os::unix::process::parent_id,
    path::{Path, PathBuf},
    process,
    sync::mpsc,
    thread,
    time::Duration,
};

use rustix::{
    fs::{AtFlags, CWD, StatxFlags, statx},
    io::Errno,
    process::{Pid, Signal, kill_process},
};

use crate::{
    error::{Context, Result},
    file_system::DRBD_MAJOR,
};

const MAPS_TIMEOUT: Duration = Duration::from_secs(10);

/// Kills every process with an open or mapped file on the volume, except the caller and its
/// supervisor. A process that is waiting for I/O then exits without seeing the result.
pub(crate) fn kill_users(minor: u32) -> Result {
    let exempt = [1, process::id(), parent_id()].map(u32::cast_signed);
    for (pid, path) in all()? {
        if exempt.contains(&pid.as_raw_pid()) {
            continue;
        }
        let is_user = match uses(&path, minor) {
            // It has exited, or a security module protects it.
            Err(error)
                if matches!(
                    Errno::from_io_error(&error),
                    Some(Errno::NOENT | Errno::SRCH | Errno::ACCESS | Errno::PERM)
                ) =>
            {
                false
            }
            result => result.context("inspect", &path)?,
        };
        if is_user {
            match kill_process(pid, Signal::KILL) {
                Err(Errno::SRCH) => {}
                result => result.context("kill", &path)?,
            }
        }
    }
    Ok(())
}

/// Whether a kernel thread is handling a lost peer. Its resource must outlive it.
pub(crate) fn is_fencing() -> Result<bool> {
    let is_handler = |stat: String| {
        // The state is followed by the parent, which is 2 for kernel threads.
        stat.split_once(" (drbd_async_h) ").is_some_and(|(_, it)| it.split(' ').nth(1) == Some("2"))
    };
    Ok(all()?.any(|(_, path)| fs::read_to_string(path.join("stat")).is_ok_and(is_handler)))
}

fn all() -> Result<impl Iterator<Item = (Pid, PathBuf)>> {
    Ok(fs::read_dir("/proc").context("read", "/proc")?.flatten().filter_map(|entry| {
        Some((Pid::from_raw(entry.file_name().to_str()?.parse().ok()?)?, entry.path()))
    }))
}

fn uses(process: &Path, minor: u32) -> io::Result<bool> {
    for entry in fs::read_dir(process.join("fd"))? {
        // Cached attributes suffice, and an unreachable file server must not block the teardown.
        let file = statx(CWD, entry?.path(), AtFlags::STATX_DONT_SYNC, StatxFlags::empty());
        if file.is_ok_and(|file| (file.stx_dev_major, file.stx_dev_minor) == (DRBD_MAJOR, minor)) {
            return Ok(true);
        }
    }
    let device = format!("{DRBD_MAJOR:02x}:{minor:02x}");
    let (path, (sender, receiver)) = (process.join("maps"), mpsc::sync_channel(1));
    thread::Builder::new().spawn(move || drop(sender.send(fs::read(path))))?;
    // A page fault on the frozen volume can hold the lock that this read needs.
    let Ok(maps) = receiver.recv_timeout(MAPS_TIMEOUT) else { return Ok(true) };
    Ok(String::from_utf8_lossy(&maps?).lines().any(|line| line.split(' ').nth(3) == Some(&device)))
}
