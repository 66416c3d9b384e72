//! Resolves and reads paths in a volume that containers may be changing.

use std::{
    ffi::{OsStr, OsString},
    fs::{self, File, Metadata},
    io::{self, Read},
    os::unix::{ffi::OsStrExt, fs::MetadataExt},
    path::{Path, PathBuf},
};

use bramble_api_types::files::{EDIT_BYTES, FileEntry, FileKind, FilePage, PageRequest};
use bramble_durable::if_exists;
use bramble_images::{
    digest_of,
    directory::{open_directory, open_in},
};
use rustix::fs::{FileType, Mode, OFlags, ResolveFlags, openat};

use super::{
    error::{FileError, NOT_A_FILE, Result},
    page::{Pager, kind_of, time_of},
    path::{VolumePath, check_unreserved, is_reserved, text_of},
};
use crate::tree::path_of;

/// A device and an inode.
pub(super) type Identity = (u64, u64);

/// A volume's top directory.
#[derive(Debug)]
pub(super) struct Root {
    pub(super) directory: File,
    /// For the bind mount of one file: the only name in `directory` that belongs to the volume.
    pub(super) only: Option<OsString>,
}

/// A name in an open directory, which need not exist. No method follows a symbolic link.
#[derive(Debug, Clone, Copy)]
pub(super) struct EntryRef<'a>(pub(super) &'a File, pub(super) &'a OsStr);

impl Root {
    pub(super) fn open(path: &Path) -> Result<Self> {
        let path = path.canonicalize()?;
        Ok(match path.parent().zip(path.file_name()).filter(|_| !path.is_dir()) {
            Some((parent, name)) => {
                Self { directory: File::open(parent)?, only: Some(name.into()) }
            }
            None => Self { directory: File::open(path.join("."))?, only: None },
        })
    }

    /// Replaces the symbolic links in a path, whose last components need not exist.
    pub(super) fn resolve(&self, path: &VolumePath) -> Result<VolumePath> {
        if let Some(only) = &self.only {
            return match path.is_root() || path.0 == *only {
                true => Ok(VolumePath(only.into())),
                false => Err(FileError::Invalid("the volume is a single file with another name")),
            };
        }
        let Some(parent) = path.parent() else { return Ok(path.clone()) };
        if let Some(found) = if_exists(self.open_at(path, OFlags::PATH, ResolveFlags::empty()))? {
            let top = fs::read_link(path_of(&self.directory))?;
            let real = fs::read_link(path_of(&found))?;
            // The name of a file that was replaced meanwhile has a suffix.
            if found.metadata()?.nlink() == 0
                && real.as_os_str().as_bytes().ends_with(b" (deleted)")
            {
                return Ok(VolumePath(self.resolve(&parent)?.0.join(path.name())));
            }
            let real = real.strip_prefix(top).map_err(|_| FileError::Missing)?;
            return check_unreserved(real).map(|()| VolumePath(real.to_owned()));
        }
        let link = self.open_at(path, OFlags::PATH | OFlags::NOFOLLOW, ResolveFlags::empty());
        if link.and_then(|link| link.metadata()).is_ok_and(|link| link.is_symlink()) {
            return Err(FileError::Invalid("the target of a symbolic link is not in this volume"));
        }
        Ok(VolumePath(self.resolve(&parent)?.0.join(path.name())))
    }

    /// [`Self::resolve`], except for the last component.
    pub(super) fn resolve_parent(&self, path: &VolumePath) -> Result<VolumePath> {
        match path.parent().filter(|_| self.only.is_none()) {
            Some(parent) => Ok(VolumePath(self.resolve(&parent)?.0.join(path.name()))),
            None => self.resolve(path),
        }
    }

    /// Opens a resolved directory.
    pub(super) fn directory(&self, path: &VolumePath) -> io::Result<File> {
        self.open_at(path, OFlags::DIRECTORY, ResolveFlags::NO_SYMLINKS)
    }

    /// Opens the directory in which a resolved path has its [`VolumePath::name`].
    pub(super) fn parent(&self, path: &VolumePath) -> io::Result<File> {
        self.directory(&path.parent().unwrap_or_default())
    }

    /// Opens the deepest existing directory on a resolved path.
    pub(super) fn nearest(&self, path: &VolumePath) -> Result<File> {
        let mut ancestors = path.0.ancestors().map(|it| VolumePath(it.to_owned()));
        ancestors.find_map(|it| self.directory(&it).ok()).ok_or(FileError::Missing)
    }

    pub(super) fn list(&self, path: &VolumePath, request: &PageRequest) -> Result<FilePage> {
        let real = self.resolve(path)?;
        let (parent, mut pager) = (self.parent(&real)?, Pager::new(request));
        let entry = EntryRef(&parent, real.name()).describe()?;
        if self.only.is_some() && path.is_root() {
            pager.offer(real.name(), false, OsString::new);
            let top = FileEntry { kind: FileKind::Directory, ..entry.clone() };
            return pager.finish(top, |_| Ok(Some(entry.clone())));
        } else if entry.kind != FileKind::Directory || self.only.is_some() {
            return Ok(FilePage { entry, ..FilePage::default() });
        }
        let directory = self.directory(&real)?;
        for child in fs::read_dir(path_of(&directory))? {
            let child = child?;
            let name = child.file_name();
            pager.offer(&name, child.file_type().is_ok_and(|it| it.is_dir()), || name.clone());
        }
        pager.finish(entry, |name| Ok(if_exists(EntryRef(&directory, &name).describe())?))
    }

    fn open_at(&self, path: &VolumePath, flags: OFlags, how: ResolveFlags) -> io::Result<File> {
        let path = Path::new(".").join(&path.0);
        Ok(open_in(&self.directory, path.as_os_str().as_bytes(), flags, how)?.into())
    }
}

impl EntryRef<'_> {
    pub(super) fn path(self) -> PathBuf {
        path_of(self.0).join(self.1)
    }

    pub(super) fn status(self) -> io::Result<Option<Metadata>> {
        if_exists(self.path().symlink_metadata())
    }

    /// Refers to an entry of any type without opening it.
    pub(super) fn handle(self) -> io::Result<File> {
        let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        Ok(openat(self.0, self.1, flags, Mode::empty())?.into())
    }

    pub(super) fn directory(self) -> io::Result<File> {
        Ok(open_directory(self.0, self.1.as_bytes())?.into())
    }

    /// Opens a regular file. The type is checked first, because opening a device has effects.
    pub(super) fn file(self) -> Result<File> {
        let handle = self.handle()?;
        if handle.metadata()?.is_file() {
            Ok(File::open(path_of(&handle))?)
        } else {
            Err(NOT_A_FILE)
        }
    }

    /// A small file's contents and version. A hash detects changes that times and sizes miss.
    pub(super) fn read(self) -> Result<(Vec<u8>, String)> {
        let mut bytes = Vec::new();
        if self.file()?.take(EDIT_BYTES + 1).read_to_end(&mut bytes)? as u64 > EDIT_BYTES {
            return Err(FileError::TooLarge);
        }
        let version = digest_of(&bytes).to_string();
        Ok((bytes, version))
    }

    /// Visits this entry and all below it, each directory first.
    pub(super) fn walk(
        self,
        levels: usize,
        visit: &mut dyn FnMut(EntryRef<'_>, &Metadata) -> Result<()>,
    ) -> Result<()> {
        let Some(status) = self.status()?.filter(|_| !is_reserved(self.1)) else { return Ok(()) };
        visit(self, &status)?;
        if status.is_dir()
            && let Some(directory) = if_exists(self.directory())?
        {
            for child in fs::read_dir(path_of(&directory))? {
                let levels =
                    levels.checked_sub(1).ok_or(FileError::Invalid("it is nested too deeply"))?;
                EntryRef(&directory, &child?.file_name()).walk(levels, visit)?;
            }
        }
        Ok(())
    }

    fn describe(self) -> io::Result<FileEntry> {
        let status = self.path().symlink_metadata()?;
        let target = status.is_symlink().then(|| fs::read_link(self.path())).transpose()?;
        Ok(FileEntry {
            name: text_of(self.1),
            kind: kind_of(FileType::from_raw_mode(status.mode())),
            size: status.len(),
            mode: status.mode() & 0o7777,
            uid: status.uid().into(),
            gid: status.gid().into(),
            modified_at: time_of(status.mtime()),
            target: text_of(target.unwrap_or_default().as_os_str()),
        })
    }
}

pub(super) fn identity(status: &Metadata) -> Identity {
    (status.dev(), status.ino())
}
