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
const FREE_LEAST: u64 = 8 << 20;
/// The reserve is created above this much free space.
const FREE_PLENTY: u64 = 256 << 20;

/// The next action on the reserve.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    Nothing,
    Make,
    GiveBack,
}

/// Creates or releases the reserve according to the free space. Failures are not fatal.
pub(super) fn keep(directory: &Path) {
    let path = directory.join(FILE);
    let Ok(space) = statvfs(directory) else { return };
    let free = space.f_bavail.saturating_mul(space.f_frsize);
    match next_step(free, path.exists()) {
        Step::Nothing => {}
        Step::Make => {
            let made = File::create(&path)
                .is_ok_and(|file| fallocate(&file, FallocateFlags::empty(), 0, BYTES).is_ok());
            if !made {
                let _ = fs::remove_file(path);
            }
        }
        Step::GiveBack => {
            let _ = fs::remove_file(path);
        }
    }
}

fn next_step(free: u64, is_there: bool) -> Step {
    match is_there {
        true if free < FREE_LEAST => Step::GiveBack,
        false if free > FREE_PLENTY => Step::Make,
        _ => Step::Nothing,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reserve_follows_the_free_space() {
        assert_eq!(next_step(1 << 30, false), Step::Make);
        assert_eq!(next_step(1 << 30, true), Step::Nothing);
        assert_eq!(next_step(0, true), Step::GiveBack);
        assert_eq!(next_step(0, false), Step::Nothing);
        // Hysteresis: released space is not immediately reserved again.
        assert_eq!(next_step(BYTES, false), Step::Nothing);
    }

    #[test]
    fn the_reserve_is_a_file_of_its_size() {
        let directory = tempfile::tempdir().unwrap();
        keep(directory.path());
        let free = statvfs(directory.path()).map(|space| space.f_bavail * space.f_frsize).unwrap();
        let made = fs::metadata(directory.path().join(FILE)).map(|it| it.len()).ok();
        assert_eq!(made, (free > FREE_PLENTY).then_some(BYTES));
    }
}
