//! A directory for files that are not complete yet.

use std::{
    ffi::OsString,
    fs::{self, File},
    io,
    path::{Path, PathBuf},
    time::Duration,
};

use bramble_images::Files;
use rustix::fs::{Mode, XattrFlags, fgetxattr, fsetxattr, mkdirat};

use super::root::EntryRef;
use crate::{
    deletion::{Reason, delete},
    tree::{self, path_of},
};

/// The name of the staged file or directory.
pub(super) const ITEM: &str = "item";
const DEFAULT_ACL: &str = "system.posix_acl_default";
/// An unlocked directory of this age was left by a crash. A younger one may belong to another node
/// on the same share.
const ABANDONED_AFTER: Duration = Duration::from_secs(6 * 3_600);

/// Dropping it deletes its files.
#[derive(Debug)]
pub(super) struct Staging {
    pub(super) directory: File,
    parent: File,
    name: OsString,
}

impl Staging {
    /// Creates one from which files can be renamed to `destination`, preferably in the node's
    /// `volumes` directory: no container sees that, and the daemon cleans it at startup.
    pub(super) fn near(destination: &File, root: &File, volumes: &Path) -> io::Result<Self> {
        let (outside, desired) = (File::open(volumes).ok(), mount_of(destination)?);
        let mut candidates = outside.iter().chain([root]);
        let parent = candidates.find(|it| mount_of(it).is_ok_and(|mount| mount == desired));
        let staging =
            Self::create(parent.unwrap_or(destination)).or_else(|_| Self::create(destination))?;
        let mut acl = vec![0; 64 << 10];
        if let Ok(length) = fgetxattr(destination, DEFAULT_ACL, &mut acl[..]) {
            fsetxattr(&staging.directory, DEFAULT_ACL, &acl[..length], XattrFlags::empty())?;
        }
        Ok(staging)
    }

    pub(super) fn create(parent: &File) -> io::Result<Self> {
        // Backups, moves and checkpoints leave out this prefix.
        let prefix = format!("{}upload-", Files::CHECKPOINT_PREFIX);
        for entry in fs::read_dir(path_of(parent))?.flatten() {
            let name = entry.file_name();
            if name.as_encoded_bytes().starts_with(prefix.as_bytes())
                && is_abandoned(EntryRef(parent, &name))
            {
                remove(EntryRef(parent, &name));
            }
        }
        let random = getrandom::u64().map_err(|error| io::Error::other(error.to_string()))?;
        let name = OsString::from(format!("{prefix}{random:016x}"));
        mkdirat(parent, &name, Mode::RWXU)?;
        let directory = EntryRef(parent, &name).directory()?;
        // Some shares cannot lock directories.
        let _ = directory.try_lock();
        Ok(Self { directory, parent: parent.try_clone()?, name })
    }

    /// Whether files can be renamed from here to `other`.
    pub(super) fn reaches(&self, other: &Self) -> io::Result<bool> {
        Ok(mount_of(&self.directory)? == mount_of(&other.directory)?)
    }

    pub(super) fn item(&self) -> EntryRef<'_> {
        EntryRef(&self.directory, ITEM.as_ref())
    }

    /// A path that is valid in this process.
    pub(super) fn path(&self) -> PathBuf {
        path_of(&self.directory)
    }
}

impl Drop for Staging {
    fn drop(&mut self) {
        remove(EntryRef(&self.parent, &self.name));
    }
}

fn is_abandoned(entry: EntryRef<'_>) -> bool {
    entry.directory().is_ok_and(|directory| {
        let modified = directory.metadata().and_then(|status| status.modified());
        modified.is_ok_and(|at| at.elapsed().is_ok_and(|age| age > ABANDONED_AFTER))
            && !matches!(directory.try_lock(), Err(fs::TryLockError::WouldBlock))
    })
}

fn remove(entry: EntryRef<'_>) {
    if let Err(error) = delete(&entry.path(), Reason::Scratch) {
        tracing::warn!(%error, "failed to delete staged files");
    }
}

fn mount_of(file: &File) -> io::Result<[u64; 3]> {
    tree::mount_of(&path_of(file))
}
