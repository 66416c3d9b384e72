//! Taking a copy out of the kernel, from any state.

use std::{
    fs,
    path::Path,
    thread,
    time::{Duration, Instant},
};

use bramble_durable::if_exists;

use super::{POLL_INTERVAL, Replica, active, watch};
use crate::{
    error::{Context, DriverError, Result},
    file_system,
    guard::Guard,
    image::{self, DATA, History},
    kernel, processes,
    program::DRBDSETUP,
    status::{Connection, Disk, PROC_DRBD},
};

/// How long killed processes and kernel threads get to release a device.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(3);
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(30);

/// Takes every copy down before the system stops: `sync` would wait forever for a frozen one.
pub fn shut_down() -> Result {
    let mut outcome = Ok(());
    for replica in active()? {
        let started = Instant::now();
        let check = || match started.elapsed() < SHUTDOWN_TIMEOUT {
            true => Ok(()),
            false => Err(DriverError::State("did not stop in time")),
        };
        let stop =
            move || replica.down().or_else(|_| replica.abort().and_then(|()| replica.down()));
        outcome = watch(stop, check).and(outcome);
    }
    outcome
}

impl Replica {
    /// Unmounts the copy and removes its devices. Fails while a container has it mounted.
    ///
    /// If the copy is frozen or its disk has failed, this kills the processes that have files open
    /// on it and discards pending writes. The caller's own pending writes have an unknown outcome.
    pub fn down(&self) -> Result {
        if self.is_minor_taken()? {
            return Ok(());
        }
        if self.drbd_status()?.is_some() {
            match self.stop() {
                Err(DriverError::Frozen | DriverError::DiskFailed) => self.abort()?,
                result => result?,
            }
        }
        self.guards().iter().try_for_each(Guard::release)?;
        if Path::new(PROC_DRBD).exists() && Guard::new(self.minor, DATA).image()?.is_some() {
            retry(|| match processes::is_fencing()? {
                true => Err(DriverError::State("is still handling a lost peer")),
                false => DRBDSETUP.run(&format!("down {}", self.resource())),
            })?;
        }
        self.guards().iter().try_for_each(|guard| retry(|| guard.remove()))
    }

    /// Takes a stale copy down and erases its history, so that any primary can resync it. Until that
    /// resync begins, a complete copy can still be promoted with loss.
    pub fn reset(&self) -> Result {
        let is_complete = self
            .status()?
            .is_some_and(|status| !status.has_disk_failed && status.disk != Disk::Inconsistent);
        self.down()?;
        kernel::prepare()?;
        let history = if is_complete { History::Erased } else { History::None };
        image::create_metadata(&self.directory, self.minor, history)
    }

    /// Takes the copy down and deletes its directory.
    pub fn remove(&self) -> Result {
        self.down()?;
        let data = self.directory.join(DATA);
        if_exists(bramble_durable::remove_file(&data)).context("remove", &data)?;
        if_exists(fs::remove_dir_all(&self.directory)).context("remove", &self.directory).map(drop)
    }

    /// Writes everything to both copies, then disconnects.
    fn stop(&self) -> Result {
        let minor = self.minor;
        if self.working_status()?.is_primary {
            self.on_volume(move || file_system::unmount(minor))?;
            self.on_volume(move || DRBDSETUP.run(&format!("secondary {minor}")))?;
        }
        self.disconnect()?;
        // The peer may have been lost just before the demotion.
        if self.working_status()?.is_frozen { Err(DriverError::Frozen) } else { Ok(()) }
    }

    /// Ends a stall without acknowledging any write. The order matters.
    fn abort(&self) -> Result {
        let minor = self.minor;
        // With a failed disk, the link closes at once but the command waits for the queued I/O.
        match self.disconnect() {
            Err(DriverError::DiskFailed) => {}
            result => result?,
        }
        // A peer that saw the disk error would continue alone.
        retry(|| {
            if self.is_link_closed()? {
                Ok(())
            } else {
                Err(DriverError::State("is still connected"))
            }
        })?;
        // DRBD reports a frozen write as successful if either disk has it, even after a detach.
        if self.drbd_status()?.is_some_and(|status| status.is_primary) {
            processes::kill_users(minor)?;
        }
        self.guards().iter().try_for_each(Guard::release)?;
        // With the disk attached, later writes would succeed too.
        retry(|| match self.drbd_status()? {
            Some(status) if status.connection != Connection::StandAlone => {
                Err(DriverError::State("is still connected"))
            }
            Some(status) if status.disk != Disk::Diskless => {
                DRBDSETUP.run(&format!("detach {minor} --force"))
            }
            _ => Ok(()),
        })?;
        if self.drbd_status()?.is_some_and(|status| status.is_frozen) {
            DRBDSETUP.run(&format!("resume-io {minor}"))?;
        }
        retry(|| file_system::unmount(minor))
    }

    /// Whether the link is down and cannot reconnect by itself.
    fn is_link_closed(&self) -> Result<bool> {
        let text = fs::read_to_string(PROC_DRBD).context("read", PROC_DRBD)?;
        let closing = format!("{}: cs:Disconnecting ", self.minor);
        Ok(text.lines().any(|line| line.trim_start().starts_with(&closing))
            || self.drbd_status()?.is_none_or(|status| status.connection == Connection::StandAlone))
    }
}

/// Repeats a step that fails until the kernel has finished an earlier one.
pub(super) fn retry(step: impl Fn() -> Result) -> Result {
    let started = Instant::now();
    loop {
        match step() {
            Err(DriverError::DiskFailed) => return Err(DriverError::DiskFailed),
            Err(_) if started.elapsed() < RELEASE_TIMEOUT => thread::sleep(POLL_INTERVAL),
            result => return result,
        }
    }
}
