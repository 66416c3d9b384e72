//! Measures the space that a repository has left.

use std::{fs, io};

use bramble_cluster::BackupName;
use bramble_planner::backup::{
    space::{TargetSpace, UNUSED_AFTER},
    upkeep::Room,
};

use super::Repository;
use crate::free_space::{reserve, spare_bytes};

impl Repository {
    /// A file system that reports no size is never short of space.
    pub(in crate::backup) fn room(&self) -> io::Result<Room> {
        let disk = rustix::fs::fstatvfs(&self.directory)?;
        Ok(Room {
            used: disk.f_blocks.saturating_sub(disk.f_bfree).saturating_mul(disk.f_frsize),
            free: disk.f_bavail.saturating_mul(disk.f_frsize),
            reserve: reserve(&disk),
        })
    }

    pub(in crate::backup) fn target_space(&self) -> io::Result<TargetSpace> {
        let disk = rustix::fs::fstatvfs(&self.directory)?;
        if disk.f_blocks == 0 {
            return Err(io::Error::other("the file system does not report its size"));
        }
        let recent = fs::read_dir(self.path(""))?.flatten().filter_map(|entry| {
            BackupName::parse(entry.file_name().to_str()?)?;
            let file = entry.metadata().ok()?;
            let age = file.modified().ok()?.elapsed().unwrap_or_default();
            (age < UNUSED_AFTER).then_some(file.len())
        });
        Ok(TargetSpace {
            used: disk.f_blocks.saturating_sub(disk.f_bfree).saturating_mul(disk.f_frsize),
            spare: spare_bytes(&disk),
            largest_archive: recent.max().unwrap_or(0),
        })
    }
}
