//! Keeps the containers from taking the node's last memory, which the daemon and the network need.
//!
//! A fixed limit cannot do that. The compressed swap is not charged to any cgroup, and holds as much
//! memory as it receives if the data does not compress. So the limit follows what is available.

use std::{
    fs::{self, File},
    io::{self, Write},
    os::unix::fs::{FileExt, OpenOptionsExt},
    path::Path,
    thread,
    time::Duration,
};

use rustix::event::{PollFd, PollFlags, Timespec, poll};

use crate::{SystemPaths, board::kibibytes};

const HEADROOM_MAX: u64 = 128 << 20;
/// The least time between two adjustments. The swap cannot take the whole headroom in it.
const PAUSE: Duration = Duration::from_millis(50);
/// The time after which the limit is adjusted although no container has reached it.
const REFRESH: Timespec = Timespec { tv_sec: 10, tv_nsec: 0 };

/// The node's memory and the containers' share of it, in bytes.
#[derive(Debug, Clone, Copy)]
struct Usage {
    total: u64,
    available: u64,
    containers: u64,
    /// The containers' caches, which count both as theirs and as available.
    cached: u64,
}

impl Usage {
    fn read(paths: &SystemPaths, cgroup: &Path) -> io::Result<Self> {
        let invalid = || io::Error::from(io::ErrorKind::InvalidData);
        let meminfo = fs::read_to_string(paths.sources.proc.join("meminfo"))?;
        let current = fs::read_to_string(cgroup.join("memory.current"))?;
        let statistics = fs::read_to_string(cgroup.join("memory.stat"))?;
        let fields = statistics.lines().filter_map(|line| line.split_once(' '));
        let caches = fields.filter(|(name, _)| {
            ["active_file", "inactive_file", "slab_reclaimable"].contains(name)
        });
        Ok(Self {
            total: kibibytes(&meminfo, "MemTotal:").ok_or_else(invalid)?,
            available: kibibytes(&meminfo, "MemAvailable:").ok_or_else(invalid)?,
            containers: current.trim().parse().map_err(|_| invalid())?,
            cached: caches.filter_map(|(_, bytes)| bytes.parse::<u64>().ok()).sum(),
        })
    }

    /// The limit that leaves a sixteenth of the memory. The containers always get an eighth.
    fn limit(self) -> u64 {
        let headroom = (self.total / 16).min(HEADROOM_MAX);
        let reachable = (self.containers + self.available).saturating_sub(self.cached);
        reachable.saturating_sub(headroom).max(self.total / 8)
    }
}

/// Keeps the memory limit of the containers' parent cgroup current. Blocks, and wakes up often only
/// while a container is at a limit.
///
/// # Errors
/// If the cgroup has no memory controller.
pub fn keep_headroom(paths: &SystemPaths, cgroup: &str) -> io::Result<!> {
    let cgroup = paths.sources.sys.join("fs/cgroup").join(cgroup.trim_start_matches('/'));
    let events = File::open(cgroup.join("memory.events"))?;
    // With this flag, the containers reclaim their excess themselves.
    let mut options = File::options();
    options.write(true).custom_flags(nix::libc::O_NONBLOCK);
    let mut limit = options.open(cgroup.join("memory.max"))?;
    loop {
        // Reading the file arms its notification again.
        events.read_at(&mut [0; 256], 0)?;
        limit.write_all(Usage::read(paths, &cgroup)?.limit().to_string().as_bytes())?;
        thread::sleep(PAUSE);
        // An interrupted wait only adjusts the limit early.
        let _ = poll(&mut [PollFd::new(&events, PollFlags::PRI)], Some(&REFRESH));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit(available: u64, containers: u64, cached: u64) -> u64 {
        let [available, containers, cached] =
            [available, containers, cached].map(|size| size << 20);
        Usage { total: 1024 << 20, available, containers, cached }.limit() >> 20
    }

    #[test]
    fn the_limit_falls_with_what_the_swap_takes_and_not_with_what_containers_use() {
        assert_eq!(limit(900, 0, 0), 836);
        assert_eq!(limit(300, 600, 0), 836);
        assert_eq!(limit(900, 800, 800), 836);
        assert_eq!(limit(64, 536, 0), 536);
        assert_eq!(limit(10, 50, 0), 128);
    }
}
