//! Copies files into a root file system, by the rules of `COPY` and `ADD`.

use std::{
    collections::BTreeMap,
    fs::File,
    io,
    os::fd::{AsFd, OwnedFd},
    path::{Path, PathBuf},
};

use bramble_images::directory::open_directory;
use rustix::{
    fs::{
        AtFlags, FileType, Gid, Mode, OFlags, Stat, Timespec, Timestamps, Uid, XattrFlags, chownat,
        fchmod, fchown, fgetxattr, flistxattr, fsetxattr, fstat, futimens, linkat, mkdirat,
        mknodat, openat, readlinkat, statat, symlinkat, unlinkat, utimensat,
    },
    io::Errno,
};

use crate::{
    chmod,
    selection::{Selection, SourceRoot, kept_parents, kind, names, open_in, path_in, too_deep},
};

/// The maximum directory depth.
const MAX_DEPTH: usize = 256;
/// The mode of implicitly created directories.
const DIRECTORY_MODE: Mode = Mode::from_raw_mode(0o755);
/// The kernel's size limit for an xattr list and for one value.
const ATTRIBUTE_BYTES: usize = 64 << 10;

/// Copies files into one root file system.
pub(crate) struct Copier<'a> {
    /// Where the root file system is mounted.
    rootfs: &'a Path,
    root: OwnedFd,
    /// The UID and GID of the copies; `None` preserves ownership.
    pub(crate) owner: Option<(u32, u32)>,
    /// A valid `--chmod` value; empty keeps each file's mode.
    pub(crate) mode: &'a str,
    /// Maps the device and inode of a hard-linked file to the directory and name of its first copy.
    links: BTreeMap<(u64, u64), (PathBuf, Vec<u8>)>,
}

impl<'a> Copier<'a> {
    pub(crate) fn open(rootfs: &'a Path) -> io::Result<Self> {
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let root = rustix::fs::open(rootfs, flags, Mode::empty())?;
        Ok(Self { rootfs, root, owner: None, mode: "", links: BTreeMap::new() })
    }

    /// Copies a selection. A directory's content goes into the destination. So does a file if the
    /// destination is a directory or ends with a slash; otherwise it is the file's new path.
    /// Blocks.
    pub(crate) fn copy(
        &mut self,
        origin: &SourceRoot,
        selected: &Selection,
        destination: &str,
    ) -> io::Result<()> {
        let mut destination = normalize_destination(destination);
        let source = fstat(origin.file(&selected.path, OFlags::PATH)?)?;
        if !selected.kept_path.is_empty() {
            let mut parents = kept_parents(&selected.path, &selected.kept_path);
            if kind(&source) == FileType::Directory {
                parents.push((selected.path.as_str(), selected.kept_path.as_str()));
            }
            destination = self.copy_parents(origin, &parents, &destination)?;
        }
        let destination = destination.as_str();
        if kind(&source) == FileType::Directory {
            let is_new = !self.is_directory(destination);
            let to = self.directory(destination, None)?;
            if let (true, Some((user, group))) = (is_new, self.owner) {
                fchown(&to, Some(Uid::from_raw(user)), Some(Gid::from_raw(group)))?;
            }
            let from = origin.file(&selected.path, OFlags::RDONLY | OFlags::DIRECTORY)?;
            return self.copy_all(origin, &selected.kept_path, &from, &to, MAX_DEPTH);
        }
        let content = origin.file(&selected.path, OFlags::RDONLY | OFlags::NONBLOCK)?;
        let (directory, name) = self.resolve_destination(destination, &selected.name)?;
        self.remove(&directory, name.as_bytes(), MAX_DEPTH)?;
        self.write(File::from(content), &source, &directory, name.as_bytes())
    }

    /// Recreates directories below `destination`, without their content. Returns the innermost.
    fn copy_parents(
        &self,
        origin: &SourceRoot,
        parents: &[(&str, &str)],
        destination: &str,
    ) -> io::Result<String> {
        let mut innermost = format!("{destination}/");
        for (source, kept) in parents {
            innermost = format!("{destination}/{kept}/");
            if !self.is_directory(&innermost) {
                let from = origin.file(source, OFlags::RDONLY | OFlags::DIRECTORY)?;
                self.copy_metadata(&from, self.directory(&innermost, self.owner)?, &fstat(&from)?)?;
            }
        }
        Ok(innermost)
    }

    /// The destination directory and name of a file.
    fn resolve_destination(&self, destination: &str, name: &str) -> io::Result<(OwnedFd, String)> {
        if destination.ends_with('/') || self.is_directory(destination) {
            return Ok((self.directory(destination, self.owner)?, name.to_owned()));
        }
        // Follow a symbolic link to an existing file.
        let existing = open_in(&self.root, destination, OFlags::PATH);
        let target = existing.ok().map(|file| path_in(self.rootfs, &file)).transpose()?;
        let target = target.and_then(|path| path.into_os_string().into_string().ok());
        let path = target.as_deref().unwrap_or(destination);
        let (directory, name) = path.rsplit_once('/').unwrap_or(("", path));
        Ok((self.directory(directory, self.owner)?, name.to_owned()))
    }

    fn is_directory(&self, path: &str) -> bool {
        open_in(&self.root, path, OFlags::PATH | OFlags::DIRECTORY).is_ok()
    }

    /// Opens a directory, creating missing components with `owner`.
    pub(crate) fn directory(&self, path: &str, owner: Option<(u32, u32)>) -> io::Result<OwnedFd> {
        let flags = OFlags::RDONLY | OFlags::DIRECTORY;
        let mut directory = open_in(&self.root, "", flags)?;
        let mut prefix = String::new();
        for name in path.split('/').filter(|name| !matches!(*name, "" | ".")) {
            prefix = format!("{prefix}/{name}");
            directory = match open_in(&self.root, &prefix, flags) {
                Err(Errno::NOENT) => {
                    mkdirat(&directory, name, DIRECTORY_MODE)?;
                    let new = open_directory(&directory, name.as_bytes())?;
                    let (user, group) = owner.unwrap_or_default();
                    fchown(&new, Some(Uid::from_raw(user)), Some(Gid::from_raw(group)))?;
                    fchmod(&new, DIRECTORY_MODE)?;
                    new
                }
                result => result?,
            };
        }
        Ok(directory)
    }

    /// Copies a directory's content. `path` is the directory as `--exclude` patterns see it.
    fn copy_all(
        &mut self,
        origin: &SourceRoot,
        path: &str,
        from: &OwnedFd,
        to: &OwnedFd,
        depth: usize,
    ) -> io::Result<()> {
        let depth = depth.checked_sub(1).ok_or_else(|| too_deep(MAX_DEPTH))?;
        for (name, path) in origin.entries(from, path, depth)? {
            self.copy_entry(origin, &path, from, to, &name, depth)?;
        }
        Ok(())
    }

    fn copy_entry(
        &mut self,
        origin: &SourceRoot,
        path: &str,
        from: &OwnedFd,
        to: &OwnedFd,
        name: &[u8],
        depth: usize,
    ) -> io::Result<()> {
        let stat = statat(from, name, AtFlags::SYMLINK_NOFOLLOW)?;
        let file_type = kind(&stat);
        if file_type == FileType::Directory {
            let source = open_directory(from, name)?;
            let copy = match open_directory(to, name) {
                // Directories are merged; any other file type is replaced.
                Ok(copy) => copy,
                Err(_) => {
                    self.remove(to, name, depth)?;
                    mkdirat(to, name, DIRECTORY_MODE)?;
                    open_directory(to, name)?
                }
            };
            self.copy_all(origin, path, &source, &copy, depth)?;
            return self.copy_metadata(&source, &copy, &stat);
        }
        self.remove(to, name, depth)?;
        let identity = (stat.st_dev, stat.st_ino);
        if stat.st_nlink > 1 {
            if let Some((directory, first)) = self.links.get(&identity) {
                let directory = open_in(&self.root, &directory.to_string_lossy(), OFlags::PATH)?;
                return Ok(linkat(&directory, first.as_slice(), to, name, AtFlags::empty())?);
            }
            self.links.insert(identity, (path_in(self.rootfs, to)?, name.to_vec()));
        }
        match file_type {
            FileType::RegularFile => {
                let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
                let content = File::from(openat(from, name, flags, Mode::empty())?);
                return self.write(content, &stat, to, name);
            }
            FileType::Symlink => symlinkat(readlinkat(from, name, Vec::new())?, to, name)?,
            // A socket is useless without its listener.
            FileType::Socket | FileType::Unknown => return Ok(()),
            kind => {
                mknodat(to, name, kind, Mode::from_raw_mode(stat.st_mode & 0o7777), stat.st_rdev)?
            }
        }
        let (user, group) = self.owner.unwrap_or((stat.st_uid, stat.st_gid));
        let (user, group) = (Some(Uid::from_raw(user)), Some(Gid::from_raw(group)));
        chownat(to, name, user, group, AtFlags::SYMLINK_NOFOLLOW)?;
        Ok(utimensat(to, name, &times(&stat), AtFlags::SYMLINK_NOFOLLOW)?)
    }

    /// Copies a regular file to a new inode.
    fn write(&self, mut from: File, stat: &Stat, to: &OwnedFd, name: &[u8]) -> io::Result<()> {
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
        let mut copy = File::from(openat(to, name, flags, Mode::RUSR | Mode::WUSR)?);
        io::copy(&mut from, &mut copy)?;
        self.copy_metadata(&from, &copy, stat)
    }

    /// Sets owner, mode, xattrs and times in that order, because each can reset the later ones.
    fn copy_metadata(&self, from: impl AsFd, copy: impl AsFd, stat: &Stat) -> io::Result<()> {
        let (user, group) = self.owner.unwrap_or((stat.st_uid, stat.st_gid));
        fchown(&copy, Some(Uid::from_raw(user)), Some(Gid::from_raw(group)))?;
        let (mode, is_directory) = (stat.st_mode & 0o7777, kind(stat) == FileType::Directory);
        let mode = chmod::apply(self.mode, mode, is_directory).unwrap_or(mode);
        fchmod(&copy, Mode::from_raw_mode(mode))?;
        copy_attributes(from, &copy)?;
        Ok(futimens(copy, &times(stat))?)
    }

    /// Removes an existing entry recursively, so that it can be replaced.
    fn remove(&self, parent: &OwnedFd, name: &[u8], depth: usize) -> io::Result<()> {
        if matches!(name, b"" | b"." | b"..") {
            return Err(Errno::INVAL.into());
        }
        let depth = depth.checked_sub(1).ok_or_else(|| too_deep(MAX_DEPTH))?;
        match statat(parent, name, AtFlags::SYMLINK_NOFOLLOW) {
            Err(Errno::NOENT) => Ok(()),
            Ok(stat) if kind(&stat) == FileType::Directory => {
                let directory = open_directory(parent, name)?;
                for name in names(&directory)? {
                    self.remove(&directory, &name, depth)?;
                }
                Ok(unlinkat(parent, name, AtFlags::REMOVEDIR)?)
            }
            result => {
                result?;
                Ok(unlinkat(parent, name, AtFlags::empty())?)
            }
        }
    }
}

/// Normalizes a destination as Docker does: `..` is resolved lexically and stops at the root. A
/// path that ends with `/`, `.` or `..` is a directory and gets a trailing slash.
fn normalize_destination(destination: &str) -> String {
    let path = bramble_cluster::normalize_path(destination);
    let is_directory = matches!(destination.rsplit('/').next(), Some("" | "." | ".."));
    if is_directory && path != "/" { path + "/" } else { path }
}

/// Copies file capabilities and user xattrs.
fn copy_attributes(from: impl AsFd, to: impl AsFd) -> io::Result<()> {
    let mut list = vec![0; ATTRIBUTE_BYTES];
    let length = match flistxattr(&from, &mut list[..]) {
        Err(Errno::OPNOTSUPP) => 0,
        result => result?,
    };
    let is_copied = |name: &&[u8]| *name == b"security.capability" || name.starts_with(b"user.");
    for name in list[..length].split(|byte| *byte == 0).filter(is_copied) {
        let mut value = vec![0; ATTRIBUTE_BYTES];
        let length = fgetxattr(&from, name, &mut value[..])?;
        fsetxattr(&to, name, &value[..length], XattrFlags::empty())?;
    }
    Ok(())
}

fn times(stat: &Stat) -> Timestamps {
    let tv_nsec = i64::try_from(stat.st_mtime_nsec).unwrap_or(0);
    let time = Timespec { tv_sec: stat.st_mtime, tv_nsec };
    Timestamps { last_access: time, last_modification: time }
}

#[cfg(test)]
mod tests;
