//! Reserved space for a full data partition.
//!
//! Containers can fill the partition, and a node without free space could not even start to allow a
//! cleanup. A placeholder file is therefore allocated while space is plentiful, and deleted when it
//! runs out.

use std::{
    fs::{self, File},
    path::Path,
};

use rustix::fs::{FallocateFlags, fallocate, statvfs};

/// The placeholder file in the data directory.
const FILE: &str = "reserve";
/// Enough for startup and for weeks of Raft log entries.
const BYTES: u64 = 32 << 20;
/// The reserve is released below this much free space.
const RELEASE_BELOW: u64 = 8 << 20;
/// The reserve is created above this much free space.
const CREATE_ABOVE: u64 = 256 << 20;

/// The next action on the reserve.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    Nothing,
    Create,
    Release,
}

/// Creates or releases the reserve according to the free space. Failures are not fatal.
pub(super) fn reconcile(directory: &Path) {
    let path = directory.join(FILE);
    let Ok(space) = statvfs(directory) else { return };
    let free = space.f_bavail.saturating_mul(space.f_frsize);
    match next_step(free, path.exists()) {
        Step::Nothing => {}
        Step::Create => {
            let is_created = File::create(&path)
                .is_ok_and(|file| fallocate(&file, FallocateFlags::empty(), 0, BYTES).is_ok());
            if !is_created {
                let _ = fs::remove_file(path);
            }
        }
        Step::Release => {
            let _ = fs::remove_file(path);
        }
    }
}

fn next_step(free: u64, exists: bool) -> Step {
    match exists {
        true if free < RELEASE_BELOW => Step::Release,
        false if free > CREATE_ABOVE => Step::Create,
        _ => Step::Nothing,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reserve_follows_the_free_space() {
        assert_eq!(next_step(1 << 30, false), Step::Create);
        assert_eq!(next_step(1 << 30, true), Step::Nothing);
        assert_eq!(next_step(0, true), Step::Release);
        assert_eq!(next_step(0, false), Step::Nothing);
        // Hysteresis: released space is not immediately reserved again.
        assert_eq!(next_step(BYTES, false), Step::Nothing);
    }

    #[test]
    fn the_reserve_is_a_file_of_its_size() {
        let directory = tempfile::tempdir().unwrap();
        reconcile(directory.path());
        let free = statvfs(directory.path()).map(|space| space.f_bavail * space.f_frsize).unwrap();
        let size = fs::metadata(directory.path().join(FILE)).map(|it| it.len()).ok();
        assert_eq!(size, (free > CREATE_ABOVE).then_some(BYTES));
    }
}
