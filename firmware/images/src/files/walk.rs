//! A depth-first walk that never follows symlinks and tolerates concurrent changes.

use std::{
    cell::Cell,
    os::fd::{AsFd, BorrowedFd},
};

use rustix::{
    fs::{AtFlags, Dir, DirEntry, FileType, Stat, fstatfs, statat},
    io::Errno,
};

use super::{Files, FilesError, ResolvedPath, failed};
use crate::{Limits, directory::open_directory, unpack::readable};

/// File systems that store nothing: proc, sysfs, cgroups, debugging.
const VIRTUAL_FILE_SYSTEMS: [u64; 9] = [
    0x9fa0,
    0x6265_6572,
    0x0027_e0eb,
    0x6367_7270,
    0x6462_6720,
    0x7472_6163,
    0x7363_6673,
    0x1cd1,
    0x1980_0202,
];

/// An open directory on the current path.
pub(super) struct Level {
    pub(super) entries: Dir,
    pub(super) stat: Stat,
    /// The length of its name in the archive.
    pub(super) name_bytes: usize,
    /// Whether the archive has its entry.
    pub(super) is_written: Cell<bool>,
    /// In a sorted walk, the entries that are still to come, in reverse order.
    pending: Option<Vec<DirEntry>>,
}

/// One entry of the tree.
pub(super) struct Visit<'a> {
    pub(super) ancestors: &'a [Level],
    /// The entry itself, if it is a directory.
    pub(super) directory: Option<&'a Level>,
    pub(super) parent: BorrowedFd<'a>,
    pub(super) file_name: &'a [u8],
    /// Its name in the archive.
    pub(super) name: &'a [u8],
    pub(super) stat: &'a Stat,
}

type Visitor<'a> = dyn FnMut(&Visit<'_>) -> Result<(), FilesError> + 'a;

/// Visits `found` and everything in it but sockets, each directory before its entries.
pub(super) fn walk(
    found: &ResolvedPath,
    files: &Files,
    visitor: &mut Visitor<'_>,
) -> Result<(), FilesError> {
    let ResolvedPath { directory, file_name, name, stat } = found;
    let (parent, limits) = (directory.as_fd(), &files.limits);
    let root = Visit { ancestors: &[], directory: None, parent, file_name, name, stat };
    let (mut levels, mut name) = (Vec::from_iter(root.enter(limits, visitor)?), name.clone());
    while let Some(level) = levels.last_mut() {
        name.truncate(level.name_bytes);
        let entry =
            if files.is_sorted { level.next_by_name().transpose() } else { level.entries.read() };
        let Some(entry) = entry else {
            levels.pop();
            continue;
        };
        let entry = entry.map_err(|errno| failed(&readable(&name), errno.into()))?;
        let file_name = entry.file_name().to_bytes();
        if matches!(file_name, b"." | b"..")
            || (files.hides_checkpoints
                && file_name.starts_with(Files::CHECKPOINT_PREFIX.as_bytes()))
        {
            continue;
        }
        if !name.is_empty() && !name.ends_with(b"/") {
            name.push(b'/');
        }
        name.extend_from_slice(file_name);
        let fail = |errno: Errno| failed(&readable(&name), errno.into());
        let level = &levels[levels.len() - 1];
        let parent = level.entries.fd().map_err(fail)?;
        let stat = &match statat(parent, entry.file_name(), AtFlags::SYMLINK_NOFOLLOW) {
            Err(Errno::NOENT) => {
                if entry.file_type().is_dir() {
                    files.missed.get_or_init(|| readable(&name));
                }
                continue;
            }
            result => result.map_err(fail)?,
        };
        let visit =
            Visit { ancestors: &levels, directory: None, parent, file_name, name: &name, stat };
        let below = visit.enter(limits, visitor)?;
        if below.is_none() && entry.file_type().is_dir() {
            files.missed.get_or_init(|| readable(&name));
        }
        let below = below.filter(|_| !files.emptied.contains(&name));
        let below = below.filter(|below| stat.st_dev == level.stat.st_dev || below.stores_files());
        if below.is_some() && levels.len() >= limits.depth {
            let reason = format!("is deeper than {} directories", limits.depth);
            return Err(FilesError::Entry { path: readable(&name), reason });
        }
        levels.extend(below);
    }
    Ok(())
}

impl Level {
    fn next_by_name(&mut self) -> Result<Option<DirEntry>, Errno> {
        if self.pending.is_none() {
            let mut all = self.entries.by_ref().collect::<Result<Vec<_>, _>>()?;
            all.sort_unstable_by(|one, other| other.file_name().cmp(one.file_name()));
            // A directory that is being changed can list a name twice.
            all.dedup_by(|one, other| one.file_name() == other.file_name());
            self.pending = Some(all);
        }
        Ok(self.pending.as_mut().and_then(Vec::pop))
    }

    fn stores_files(&self) -> bool {
        let found = self.entries.fd().and_then(fstatfs);
        found.is_ok_and(|found| {
            !VIRTUAL_FILE_SYSTEMS.contains(&u64::try_from(found.f_type).unwrap_or(0))
        })
    }
}

impl Visit<'_> {
    pub(super) fn kind(&self) -> FileType {
        FileType::from_raw_mode(self.stat.st_mode)
    }

    pub(super) fn failed(&self, errno: Errno) -> FilesError {
        failed(&readable(self.name), errno.into())
    }

    /// Calls the visitor, and returns the entry if it is a directory.
    fn enter(
        self,
        limits: &Limits,
        visitor: &mut Visitor<'_>,
    ) -> Result<Option<Level>, FilesError> {
        // A directory's name gets a final slash.
        if self.name.len() + usize::from(self.kind().is_dir()) > limits.path_bytes {
            let reason = format!("has a path of more than {} bytes", limits.path_bytes);
            return Err(FilesError::Entry { path: readable(self.name), reason });
        }
        match self.kind() {
            FileType::Directory => {}
            FileType::Socket | FileType::Unknown => return Ok(None),
            _ => return visitor(&self).map(|()| None),
        }
        let entries = match open_directory(self.parent, self.file_name).and_then(Dir::new) {
            Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => return Ok(None),
            result => result.map_err(|errno| self.failed(errno))?,
        };
        let (stat, name_bytes) = (*self.stat, self.name.len());
        let level =
            Level { entries, stat, name_bytes, is_written: Cell::new(false), pending: None };
        visitor(&Visit { directory: Some(&level), ..self })?;
        Ok(Some(level))
    }
}
