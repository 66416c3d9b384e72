//! The owners and modes of new files.

use std::{
    collections::BTreeSet,
    fs::{self, File, Permissions},
    io,
    os::unix::fs::{MetadataExt, PermissionsExt, lchown},
};

use super::{
    error::{FileError, Result},
    path::{VolumePath, is_reserved},
    root::{EntryRef, Root},
};
use crate::tree::path_of;

/// How many entries of a directory are examined for a common owner.
const SAMPLED_ENTRIES: usize = 64;

/// Where copied files get their owners.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Owners {
    /// A replaced file keeps its owner, mode and attributes. A new one has the source's.
    #[default]
    Keep,
    /// As `Keep`, but a new file belongs to its directory's user, unless that is root.
    Inherit,
    /// All files and directories get the source's.
    Archive,
}

/// A UID, and a GID unless the group stays.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Owner(pub(super) u32, Option<u32>);

impl Owner {
    /// Parses `UID` or `UID:GID`. Names differ between images, so only numbers are accepted.
    pub fn parse(text: &str) -> Result<Self> {
        let id = |text: &str| {
            let id = text.trim().parse().ok().filter(|id| *id != u32::MAX);
            id.ok_or(FileError::Invalid(
                "invalid owner: expected UID or UID:GID, such as 1000:1000",
            ))
        };
        match text.split_once(':') {
            Some((user, group)) => Ok(Self(id(user)?, Some(id(group)?))),
            None => Ok(Self(id(text)?, None)),
        }
    }

    /// The user of a directory: its owner or, if that is root, the owner of all its entries.
    pub(super) fn of(directory: &File) -> io::Result<Self> {
        let status = directory.metadata()?;
        let entries = fs::read_dir(path_of(directory))?.take(SAMPLED_ENTRIES).flatten();
        let entries =
            entries.filter(|it| !is_reserved(&it.file_name()) && it.file_name() != "lost+found");
        let owners: BTreeSet<_> =
            entries.flat_map(|it| it.metadata()).map(|it| (it.uid(), it.gid())).collect();
        Ok(match owners.first() {
            Some(&(user @ 1.., group)) if status.uid() == 0 && owners.len() == 1 => {
                Self(user, Some(group))
            }
            _ => Self(status.uid(), Some(status.gid())),
        })
    }

    pub(super) fn set(self, entry: EntryRef<'_>) -> io::Result<()> {
        lchown(entry.path(), Some(self.0), self.1)
    }
}

/// Gives a new file or directory the user of `directory`, and no more permissions than that has.
pub(super) fn inherit(entry: EntryRef<'_>, owner: Owner, directory: &File) -> Result<()> {
    let is_directory = entry.status()?.is_some_and(|it| it.is_dir());
    let (file, mask, least) = match is_directory {
        true => (entry.directory()?, 0o2777, 0o700),
        false => (entry.file()?, 0o666, 0o600),
    };
    if_supported(owner.set(entry))?;
    let mode = directory.metadata()?.mode() & mask | least;
    if_supported(file.set_permissions(Permissions::from_mode(mode)))?;
    Ok(file.sync_all()?)
}

/// Lets every user write to a new entry of a shared folder.
pub(super) fn share(entry: EntryRef<'_>, status: &fs::Metadata) -> Result<()> {
    if status.is_dir() {
        bramble_containers::open_to_all(&entry.directory()?);
    } else if status.is_file() {
        let mode = Permissions::from_mode(status.mode() & 0o111 | 0o666);
        if_supported(entry.file()?.set_permissions(mode))?;
    }
    Ok(())
}

/// Opens a resolved directory, and creates it and its parents if they are missing.
pub(super) fn create_directories(root: &Root, path: &VolumePath) -> Result<File> {
    let mut directory = root.directory.try_clone()?;
    for name in &path.0 {
        let entry = EntryRef(&directory, name);
        if entry.status()?.is_none() {
            let owner = Owner::of(&directory)?;
            fs::create_dir(entry.path())?;
            inherit(entry, owner, &directory)?;
            directory.sync_all()?;
        }
        directory = entry.directory()?;
    }
    Ok(directory)
}

/// FAT and some shares choose owners and modes themselves.
pub(super) fn if_supported(result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| match error.kind() {
        io::ErrorKind::PermissionDenied | io::ErrorKind::Unsupported => Ok(()),
        _ => Err(error),
    })
}
