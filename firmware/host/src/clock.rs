//! The system clock on boards without a battery-backed RTC.
//!
//! The clock starts at 1970. Boot advances it to the *floor*, the latest time known to have passed:
//! the build time or the last saved time. [`step`] then applies corrections from peers and time
//! servers.

use std::{
    fs, io,
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use bramble_cluster::chain;
use nix::{
    sys::time::TimeSpec,
    time::{ClockId, clock_gettime, clock_settime},
};

use crate::{
    SystemPaths,
    phase_output::{PhaseOutput, print_console},
};

/// The file whose modification time is the time that was saved.
const FILE: &str = "clock";
/// The earliest possible build time: 21 November 2026.
const FIRST_BUILD: u64 = 1_795_219_200;
/// The latest plausible time: 1 January 2100.
const LATEST: u64 = 4_102_444_800;
/// Smaller clock differences are ignored.
const TOLERANCE: Duration = Duration::from_secs(1);

/// The clock could not be set or saved.
#[derive(Debug, thiserror::Error)]
pub enum ClockError {
    /// The kernel refused the time.
    #[error("cannot set the clock to {to} s")]
    Set {
        /// Seconds since 1970.
        to: u64,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The time is out of range.
    #[error("cannot set the clock to {to} s: out of range")]
    OutOfRange {
        /// Seconds since 1970.
        to: u64,
    },
    /// The file could not be written.
    #[error("cannot save the time in {}", path.display())]
    Save {
        /// The file's path.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
}

/// Steps the system clock, in either direction, to `to` since the Unix epoch.
pub fn step(to: Duration) -> Result<(), ClockError> {
    let seconds = to.as_secs();
    if seconds > LATEST {
        return Err(ClockError::OutOfRange { to: seconds });
    }
    clock_settime(ClockId::CLOCK_REALTIME, TimeSpec::from(to))
        .map_err(|source| ClockError::Set { to: seconds, source: source.into() })
}

/// A lower bound for the build time, since the Unix epoch. `timestamp` is in seconds.
pub fn built_at(timestamp: Option<&str>) -> Duration {
    let build = timestamp.and_then(|text| text.parse().ok()).unwrap_or(FIRST_BUILD);
    Duration::from_secs(build.clamp(FIRST_BUILD, LATEST))
}

/// The latest time known to have passed, since the Unix epoch. `image` is the OS image's metadata
/// directory, and `data` the data directory.
pub fn floor(built_at: Duration, image: &Path, data: &Path) -> Duration {
    let times = [image.join("version"), data.join(FILE)].map(|path| modified_at(&path));
    times.into_iter().flatten().fold(built_at, Duration::max)
}

/// Saves the time for the next boot. This writes to disk, so call it rarely: at a clean shutdown
/// and after a correction.
pub fn save(data: &Path) -> Result<(), ClockError> {
    let path = data.join(FILE);
    let saved = bramble_durable::PendingFile::create(&path).and_then(|pending| {
        pending.file().set_modified(SystemTime::now())?;
        pending.commit()
    });
    saved.map_err(|source| ClockError::Save { path, source })
}

/// The uptime, including the kernel's boot.
pub fn since_power_on() -> Duration {
    clock_gettime(ClockId::CLOCK_BOOTTIME).map(Duration::from).unwrap_or_default()
}

/// Sets the clock to the floor if it is behind it.
pub(crate) fn advance_to_floor(built_at: Duration, paths: &SystemPaths, output: &mut PhaseOutput) {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    let floor = floor(built_at, &paths.image, &paths.data_dir());
    if now + TOLERANCE >= floor {
        return;
    }
    let (now_seconds, floor_seconds) = (now.as_secs(), floor.as_secs());
    print_console(&format!(
        "the clock was behind at {now_seconds} s; advancing it to {floor_seconds} s"
    ));
    if let Err(error) = step(floor) {
        output.warn(chain(&error));
    }
}

/// A file's modification time, if it is plausible.
fn modified_at(path: &Path) -> Option<Duration> {
    let time = fs::metadata(path).ok()?.modified().ok()?;
    let time = time.duration_since(SystemTime::UNIX_EPOCH).ok()?;
    (time.as_secs() <= LATEST).then_some(time)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(path: &Path, seconds: u64) {
        let file = fs::File::create(path).unwrap();
        file.set_modified(SystemTime::UNIX_EPOCH + Duration::from_secs(seconds)).unwrap();
    }

    #[test]
    fn the_floor_is_the_latest_known_time() {
        let directory = tempfile::tempdir().unwrap();
        let (image, data) = (directory.path().join("image"), directory.path().join("data"));
        fs::create_dir_all(&image).unwrap();
        fs::create_dir_all(&data).unwrap();
        let initial = floor(built_at(None), &image, &data);
        assert!(initial.as_secs() >= FIRST_BUILD);
        write(&image.join("version"), initial.as_secs() + 100);
        assert_eq!(floor(built_at(None), &image, &data).as_secs(), initial.as_secs() + 100);
        write(&data.join(FILE), initial.as_secs() + 200);
        assert_eq!(floor(built_at(None), &image, &data).as_secs(), initial.as_secs() + 200);
        write(&data.join(FILE), LATEST + 1);
        assert_eq!(floor(built_at(None), &image, &data).as_secs(), initial.as_secs() + 100);
    }

    #[test]
    fn a_saved_time_is_the_next_floor() {
        let directory = tempfile::tempdir().unwrap();
        save(directory.path()).unwrap();
        let saved = modified_at(&directory.path().join(FILE)).unwrap();
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap();
        assert!(now - saved < Duration::from_secs(60));
        assert!(matches!(save(&directory.path().join("none")), Err(ClockError::Save { .. })));
    }

    #[test]
    fn an_absurd_time_is_not_set() {
        let to = LATEST + 1;
        let refused = step(Duration::from_secs(to));
        assert!(matches!(refused, Err(ClockError::OutOfRange { to: seconds }) if seconds == to));
    }
}
