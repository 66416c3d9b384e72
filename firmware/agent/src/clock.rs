//! The node clock, which is monotonic across daemon restarts.

use std::{
    fs, io,
    path::{Path, PathBuf},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use bramble_cluster::Timestamp;
use nix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};

/// The file in the run directory that stores the boot time.
const FILE: &str = "board-clock";

/// Milliseconds since the Unix epoch. The system clock is sampled once per boot; after that, time
/// advances with `CLOCK_BOOTTIME`, which cannot be set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct NodeClock {
    booted_at: Timestamp,
}

/// The format of the clock file.
#[derive(Debug, Serialize, Deserialize)]
enum ClockFile {
    V1 { boot_id: String, booted_at: Timestamp },
}

/// The clock could not be set up.
#[derive(Debug, thiserror::Error)]
pub enum LoadClockError {
    /// The boot ID could not be read.
    #[error("failed to read the boot ID")]
    BootId(#[source] bramble_host::ReadHostError),
    /// The file could not be written.
    #[error("failed to write {}", path.display())]
    Write {
        /// The file's path.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
}

impl NodeClock {
    /// Loads the clock that an earlier daemon of this boot saved in `run_dir`, or creates one.
    pub(crate) fn load(run_dir: &Path) -> Result<Self, LoadClockError> {
        let boot_id = bramble_host::boot_id(&bramble_host::Sources::default())
            .map_err(LoadClockError::BootId)?;
        let path = run_dir.join(FILE);
        let stored = fs::read(&path).ok().and_then(|bytes| postcard::from_bytes(&bytes).ok());
        if let Some(ClockFile::V1 { boot_id: stored, booted_at }) = stored
            && stored == boot_id
        {
            return Ok(Self { booted_at });
        }
        let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let booted_at = Timestamp::default() + since_epoch.saturating_sub(since_boot());
        let write = |source| LoadClockError::Write { path: path.clone(), source };
        let bytes = postcard::to_vec(&ClockFile::V1 { boot_id, booted_at })
            .map_err(|error| write(io::Error::other(error)))?;
        fs::write(&path, bytes).map_err(write)?;
        Ok(Self { booted_at })
    }

    pub(crate) fn now(&self) -> Timestamp {
        self.booted_at + since_boot()
    }

    /// Samples the system clock together with this clock.
    pub(crate) fn system_clock(&self) -> SystemClock {
        SystemClock { system: bramble_containers::now(), node_time: self.now() }
    }
}

/// Simultaneous readings of the system clock and the node clock.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SystemClock {
    system: Timestamp,
    node_time: Timestamp,
}

impl SystemClock {
    /// Converts system time to node time. Assumes that the system clock was not set since `at`.
    pub(crate) fn node_time(self, at: Timestamp) -> Timestamp {
        if at > self.system {
            self.node_time + at.since(self.system)
        } else {
            self.node_time - self.system.since(at)
        }
    }
}

/// The time since boot, including suspend. Every Linux kernel supports this clock.
fn since_boot() -> Duration {
    clock_gettime(ClockId::CLOCK_BOOTTIME).map(Duration::from).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restarted_daemon_reads_the_same_clock() {
        let run_dir = tempfile::tempdir().expect("create the directory");
        let first = NodeClock::load(run_dir.path()).expect("load the clock");
        let second = NodeClock::load(run_dir.path()).expect("load the clock");
        assert_eq!(first, second);
        assert!(second.now() >= first.now());
        let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let difference = (Timestamp::default() + since_epoch).since(first.now());
        assert!(difference < Duration::from_secs(5), "{difference:?}");
    }

    #[test]
    fn system_time_converts_to_node_time() {
        let at = Timestamp::from_millis;
        let clock = SystemClock { system: at(10_000), node_time: at(4_000) };
        assert_eq!(clock.node_time(at(9_500)), at(3_500));
        assert_eq!(clock.node_time(at(10_500)), at(4_500));
    }

    #[test]
    fn a_clock_from_another_boot_is_ignored() {
        let run_dir = tempfile::tempdir().expect("create the directory");
        let stored = ClockFile::V1 { boot_id: "other".to_owned(), booted_at: Timestamp::default() };
        let bytes = postcard::to_vec(&stored).expect("encode the record");
        fs::write(run_dir.path().join(FILE), bytes).expect("write the file");
        let clock = NodeClock::load(run_dir.path()).expect("load the clock");
        assert_ne!(clock.booted_at, Timestamp::default());
    }
}
