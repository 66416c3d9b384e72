//! The hardware watchdog, which resets the board unless it is fed.
//!
//! Opening the device arms it. Feed a [`Watchdog`] only while the system makes progress, so that a
//! hang causes a reset.

use std::{
    fs::{File, OpenOptions},
    io::{self, Write},
    os::fd::AsFd,
    path::{Path, PathBuf},
    time::Duration,
};

use crate::ioctl;

/// The first watchdog of a machine.
const DEVICE: &str = "watchdog";
/// The magic close character (linux/Documentation/watchdog).
const MAGIC_CLOSE: &[u8] = b"V";

/// An armed watchdog.
///
/// Dropping it without [`Watchdog::disarm`] leaves it armed and unfed: the board resets.
#[derive(Debug)]
pub struct Watchdog {
    file: File,
    identity: String,
}

/// The watchdog is missing or in use.
#[derive(Debug, thiserror::Error)]
#[error("no watchdog at {}", path.display())]
pub struct OpenWatchdogError {
    path: PathBuf,
    #[source]
    source: io::Error,
}

impl Watchdog {
    /// Arms the watchdog in `dev`. If it does not support `timeout`, it keeps its current one.
    pub fn open(dev: &Path, timeout: Duration) -> Result<Self, OpenWatchdogError> {
        let path = dev.join(DEVICE);
        let file = OpenOptions::new()
            .write(true)
            .open(&path)
            .map_err(|source| OpenWatchdogError { path, source })?;
        let identity = ioctl::watchdog_identity(file.as_fd())
            .unwrap_or_else(|_| "unnamed watchdog".to_owned());
        let mut watchdog = Self { file, identity };
        watchdog.set_timeout(timeout);
        watchdog.feed();
        Ok(watchdog)
    }

    /// Duplicates the handle. Writing a byte to it feeds the watchdog.
    ///
    /// # Errors
    /// If the process is out of file descriptors.
    pub fn share(&self) -> io::Result<File> {
        self.file.try_clone()
    }

    /// The driver's identity string.
    pub fn identity(&self) -> &str {
        &self.identity
    }

    /// Changes the timeout.
    pub fn set_timeout(&mut self, timeout: Duration) {
        let seconds = u32::try_from(timeout.as_secs()).unwrap_or(u32::MAX);
        // A watchdog that rejects the request keeps its current timeout.
        let _ = ioctl::watchdog_timeout(self.file.as_fd(), seconds);
    }

    /// Restarts the timer. A failure is not reported, because the resulting reset is intended.
    pub fn feed(&mut self) {
        if ioctl::watchdog_feed(self.file.as_fd()).is_err() {
            // Some drivers support writes but not the ioctl.
            let _ = self.file.write_all(b"\0");
        }
    }

    /// Stops the watchdog, if its driver allows that.
    pub fn disarm(mut self) {
        let _ = self.file.write_all(MAGIC_CLOSE);
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_watchdog_without_ioctls_is_fed_by_writing() {
        let dev = tempfile::tempdir().unwrap();
        assert!(Watchdog::open(dev.path(), Duration::from_secs(15)).is_err());
        fs::write(dev.path().join(DEVICE), "").unwrap();
        let mut watchdog = Watchdog::open(dev.path(), Duration::from_secs(15)).unwrap();
        watchdog.feed();
        watchdog.disarm();
        assert_eq!(fs::read(dev.path().join(DEVICE)).unwrap(), b"\0\0V");
    }
}
