//! One item's directory. Its lock orders the changes to the record and to the files.

use std::{
    fs::{self, DirBuilder, File},
    io,
    os::unix::fs::{DirBuilderExt, MetadataExt},
    path::{Path, PathBuf},
    time::Instant,
};

use bramble_containers::{VolumeStore, displacement_marker};
use bramble_durable::{if_exists, sync_directory};

use super::record::{Place, Record};
use crate::deletion::{Reason, delete};

const DATA: &str = "data";
const RECORD: &str = "item.json";
/// The record's name once a deletion has begun. A rename also works on a full disk.
const DELETED: &str = "deleted.json";
/// Begins the name of a marker for a restore that has failed.
const FENCE_PREFIX: &str = "ended-";

#[derive(Debug, Clone)]
pub(crate) struct Item {
    directory: PathBuf,
    pub(crate) record: Record,
}

impl Item {
    pub(super) fn create(directory: PathBuf, record: Record) -> io::Result<Self> {
        DirBuilder::new().recursive(true).mode(0o700).create(&directory)?;
        let item = Self { directory, record };
        item.save().inspect_err(|_| drop(fs::remove_dir(&item.directory)))?;
        item.directory.parent().map_or(Ok(()), sync_directory).map(|()| item)
    }

    pub(super) fn open(directory: &Path) -> io::Result<Option<Self>> {
        for path in [RECORD, DELETED].map(|name| directory.join(name)) {
            let Some(bytes) = if_exists(fs::read(&path))? else { continue };
            let record = serde_json::from_slice(&bytes).map_err(|_| {
                io::Error::other(format!("{} is corrupt, and its files are kept", path.display()))
            })?;
            return Ok(Some(Self { directory: directory.to_owned(), record }));
        }
        Ok(None)
    }

    /// The path of the files, which need not exist.
    pub(crate) fn data(&self) -> PathBuf {
        match &self.record.place {
            Place::Here => self.directory.join(DATA),
            Place::Hidden(holder) => holder.join(DATA),
            Place::Kept { path, .. } => path.clone(),
        }
    }

    /// [`Self::data`], if the files are there.
    pub(crate) fn files(&self) -> io::Result<PathBuf> {
        self.require_not_lent()?;
        let data = self.data();
        // A container may be able to put a link in the place of a directory on another disk.
        match if_exists(data.canonicalize())? {
            Some(real) if real == data || self.record.place == Place::Here => Ok(data),
            _ => Err(self.unreachable()),
        }
    }

    pub(crate) fn is_deleted(&self) -> bool {
        self.directory.join(DELETED).exists()
    }

    /// Whether it may have files. Another disk is not asked, because it may be absent or hung.
    pub(crate) fn is_listed(&self, needs_mount: bool) -> bool {
        let is_remote = needs_mount || matches!(self.record.place, Place::Hidden(_));
        !self.is_deleted()
            && !self.holds_staged_files()
            && (is_remote || !self.lacks_awaited_file())
            && (is_remote
                || self.record.lent_to.is_some()
                || !matches!(if_exists(self.data().symlink_metadata()), Ok(None)))
    }

    /// Whether its restore has not switched, so that the volume still has its own files.
    pub(crate) fn holds_staged_files(&self) -> bool {
        self.record.staged_inode.is_some_and(|inode| {
            self.data().symlink_metadata().is_ok_and(|found| found.ino() == inode)
        })
    }

    /// Whether a change to single files has not taken anything from the volume yet. Such an item may
    /// have a database without its journal, or the reverse.
    pub(crate) fn lacks_awaited_file(&self) -> bool {
        let Some(file) = &self.record.awaited_file else { return false };
        let data = self.data();
        data.exists() && matches!(if_exists(data.join(file).symlink_metadata()), Ok(None))
    }

    /// Forgets the staged inode after a switch, because a copy of the item could get that number.
    /// The caller holds the lock.
    pub(crate) fn confirm_switch(&mut self) -> io::Result<()> {
        let Some(inode) = self.record.staged_inode else { return Ok(()) };
        if !self.data().symlink_metadata().is_ok_and(|found| found.ino() != inode) {
            return Ok(());
        }
        self.record.staged_inode = None;
        self.save()
    }

    /// Records that the restore with this staging key has ended. It needs no free block.
    pub(crate) fn fence(&self, key: &str) -> io::Result<()> {
        File::create(self.directory.join(format!("{FENCE_PREFIX}{key}")))?;
        sync_directory(&self.directory)
    }

    /// Keeps containers from creating an empty volume in the place of one whose files are here.
    pub(super) fn mark_displaced(&self, volume: &str) -> io::Result<()> {
        File::create(self.directory.join(displacement_marker(volume)))?;
        sync_directory(&self.directory)
    }

    pub(crate) fn is_fenced(&self, key: &str) -> io::Result<bool> {
        self.directory.join(format!("{FENCE_PREFIX}{key}")).try_exists()
    }

    /// Makes a file or directory on the same mount the item's files.
    pub(crate) fn receive(&self, files: &Path) -> io::Result<()> {
        if if_exists(self.data().symlink_metadata())?.is_some() {
            return Err(io::Error::other("the trash already has an entry with this ID"));
        }
        bramble_durable::rename(files, &self.data())
    }

    /// Waits for the item's lock, and reads the record again.
    pub(crate) fn lock(&mut self) -> io::Result<File> {
        let lock = File::open(&self.directory)?;
        lock.lock()?;
        *self = Self::open(&self.directory)?.ok_or(io::ErrorKind::NotFound)?;
        Ok(lock)
    }

    /// The caller holds the lock.
    pub(crate) fn save(&self) -> io::Result<()> {
        if self.is_deleted() {
            return Err(io::Error::new(io::ErrorKind::NotFound, "the entry was deleted"));
        }
        bramble_durable::write(&self.directory.join(RECORD), &serde_json::to_vec(&self.record)?)
    }

    /// The size of the files, if they can all be counted in time.
    pub(crate) fn measure(&self, deadline: Instant) -> Option<u64> {
        let files = self.files().ok()?;
        let status = files.metadata().ok()?;
        if status.is_dir() { VolumeStore::measure(files, deadline) } else { Some(status.len()) }
    }

    /// Deletes the item. The caller holds the lock.
    pub(crate) fn delete(&self) -> io::Result<()> {
        self.require_not_lent()?;
        if_exists(bramble_durable::rename(
            &self.directory.join(RECORD),
            &self.directory.join(DELETED),
        ))?;
        match &self.record.place {
            Place::Here => drop(delete(&self.data(), Reason::Emptied)?),
            Place::Hidden(holder) => drop(delete(holder, Reason::Emptied)?),
            Place::Kept { .. } => {}
        }
        delete(&self.directory, Reason::Scratch).map(drop)
    }

    /// Whether the files are on a disk that is not there now.
    pub(crate) fn is_absent(&self) -> bool {
        matches!(&self.record.place, Place::Hidden(holder) if !holder.exists())
    }

    pub(crate) fn unreachable(&self) -> io::Error {
        let data = self.data();
        io::Error::other(format!("{} is missing: check that its disk is mounted", data.display()))
    }

    fn require_not_lent(&self) -> io::Result<()> {
        match self.record.lent_to.as_ref().filter(|staging| staging.exists()) {
            Some(staging) => Err(io::Error::other(format!(
                "a restore has moved its files to {}: see `bramble operation ls`",
                staging.display()
            ))),
            None => Ok(()),
        }
    }
}
