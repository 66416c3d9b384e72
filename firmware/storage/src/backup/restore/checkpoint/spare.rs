//! A *spare* is a former checkpoint that the next one refreshes. Everything here blocks.
//!
//! - A spare is a staging directory under a name that no job of its operation finds.
//! - Its files are taken or deleted only under its lock, and after its record was deleted. A
//!   directory without a record is a leftover.
//! - Any state of its files is a valid start for a pass, so losing them costs only time.

use std::{
    fs::{self, File},
    io,
    os::unix::fs::{MetadataExt, symlink},
    path::{Path, PathBuf},
};

use bramble_cluster::VolumeId;
use bramble_durable::{if_exists, sync_directory};
use bramble_images::Files;
use bramble_planner::operation::update::spare::headroom;
use rustix::fs::statvfs;
use serde::{Deserialize, Serialize};

use crate::{
    deletion::{Reason, delete, delete_file},
    free_space::lacks_inodes,
};

/// Begins the name of a spare, or of a link to one that is beside a host path.
const PREFIX: &str = "+spare-";
const RECORD: &str = "spare.json";

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct SpareRecord {
    /// The volume's name, or the path of a bind mount.
    pub(super) name: String,
    pub(super) volume: VolumeId,
    pub(super) stack: String,
    pub(super) bytes: u64,
    pub(super) inodes: u64,
}

#[derive(Debug)]
pub(super) struct Spare {
    pub(super) directory: PathBuf,
    /// `None` for a leftover.
    pub(super) record: Option<SpareRecord>,
    /// Identifies its file system.
    pub(super) disk: u64,
    /// The directory, or the link to it.
    entry: PathBuf,
}

impl Spare {
    /// The reachable spares of `home`: the node's volume directory or a replicated volume's image.
    pub(super) fn list(home: &Path) -> Vec<Self> {
        let entries = fs::read_dir(home).into_iter().flatten().flatten();
        entries
            .filter(|entry| entry.file_name().as_encoded_bytes().starts_with(PREFIX.as_bytes()))
            .filter_map(|entry| Self::open(entry.path()))
            .collect()
    }

    /// Turns a staging directory, whose lock the caller holds, into a spare of `home`.
    pub(super) fn create(
        home: &Path,
        staging: &Path,
        key: &str,
        record: &SpareRecord,
    ) -> io::Result<()> {
        bramble_durable::write(&staging.join(RECORD), &serde_json::to_vec(record)?)?;
        let entry = home.join(format!("{PREFIX}{key}"));
        if staging.parent() == Some(home) {
            return bramble_durable::rename(staging, &entry);
        }
        // Backups, moves and checkpoints leave out this prefix.
        let hidden = staging.with_file_name(format!("{}spare-{key}", Files::CHECKPOINT_PREFIX));
        bramble_durable::create_dir_all(home)?;
        if !entry.is_symlink() {
            symlink(&hidden, &entry)?;
        }
        sync_directory(home)?;
        bramble_durable::rename(staging, &hidden)
    }

    pub(super) fn is_of(&self, name: &str) -> bool {
        self.record.as_ref().is_some_and(|record| record.name == name)
    }

    /// Deletes the spare. Unless another thread was first, `take` can move files out before that.
    pub(super) fn consume(&self, take: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        let Some(lock) = if_exists(File::open(&self.directory))? else { return Ok(()) };
        lock.lock()?;
        let record = self.directory.join(RECORD);
        if record.try_exists()? {
            delete_file(&record, Reason::Scratch)?;
            take()?;
        }
        delete(&self.directory, Reason::Scratch)?;
        // The link may be on another disk, and must outlast the files in a power cut.
        self.directory.parent().map_or(Ok(()), sync_directory)?;
        delete(&self.entry, Reason::Scratch).map(drop)
    }

    pub(super) fn delete(&self) -> io::Result<()> {
        self.consume(|| Ok(()))
    }

    /// A link that leads nowhere is left alone, because its disk may return.
    fn open(entry: PathBuf) -> Option<Self> {
        let directory = fs::read_link(&entry).unwrap_or_else(|_| entry.clone());
        let disk = directory.symlink_metadata().ok().filter(fs::Metadata::is_dir)?.dev();
        let bytes = fs::read(directory.join(RECORD)).unwrap_or_default();
        Some(Self { directory, record: serde_json::from_slice(&bytes).ok(), disk, entry })
    }
}

/// Whether the file system of `path` can afford its spares.
pub(super) fn has_headroom(path: &Path, is_replicated: bool) -> io::Result<bool> {
    let space = statvfs(path)?;
    let free = space.f_bavail.saturating_mul(space.f_frsize);
    let total = space.f_blocks.saturating_mul(space.f_frsize);
    Ok(free >= headroom(total, is_replicated) && !lacks_inodes(&space, space.f_files / 4))
}
