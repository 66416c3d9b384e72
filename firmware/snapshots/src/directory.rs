//! Access below a directory that containers may also write to. No symbolic link is followed.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io,
    os::fd::AsRawFd,
    path::{Path, PathBuf},
};

use bramble_durable::if_exists;
use rustix::{
    fs::{Mode, OFlags, ResolveFlags, mkdirat, openat2},
    io::Errno,
};

#[derive(Debug)]
pub(crate) struct Directory(File);

impl Directory {
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        File::open(path).map(Self)
    }

    pub(crate) fn file(&self, path: impl AsRef<Path>, flags: OFlags) -> io::Result<File> {
        let flags = flags | OFlags::CLOEXEC | OFlags::NONBLOCK;
        let resolution = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS;
        Ok(openat2(&self.0, path.as_ref(), flags, Mode::empty(), resolution)?.into())
    }

    pub(crate) fn child(&self, path: &str) -> io::Result<Self> {
        self.file(path, OFlags::DIRECTORY).map(Self)
    }

    /// Opens a directory, and creates it and its parents if they are missing.
    pub(crate) fn create(&self, path: &str) -> io::Result<Self> {
        if let Some(found) = if_exists(self.child(path))? {
            return Ok(found);
        }
        if let Some((parent, name)) = path.rsplit_once('/') {
            return self.create(parent)?.create(name);
        }
        match mkdirat(&self.0, path, Mode::RWXU) {
            Ok(()) | Err(Errno::EXIST) => self.sync()?,
            Err(errno) => return Err(errno.into()),
        }
        self.child(path)
    }

    /// The path of an entry, through the descriptor.
    pub(crate) fn entry(&self, name: &str) -> PathBuf {
        format!("/proc/self/fd/{}/{name}", self.0.as_raw_fd()).into()
    }

    /// The names in a directory, which need not exist.
    pub(crate) fn names(&self, path: &str) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        if let Some(directory) = if_exists(self.child(path))? {
            for entry in fs::read_dir(directory.entry(""))? {
                names.extend(entry?.file_name().into_string());
            }
        }
        Ok(names)
    }

    /// The size of each entry of a directory, which need not exist.
    pub(crate) fn sizes(&self, path: &str) -> io::Result<BTreeMap<String, u64>> {
        let mut sizes = BTreeMap::new();
        let Some(directory) = if_exists(self.child(path))? else { return Ok(sizes) };
        for name in directory.names(".")? {
            if let Some(found) = if_exists(directory.entry(&name).symlink_metadata())? {
                sizes.insert(name, found.len());
            }
        }
        Ok(sizes)
    }

    pub(crate) const fn descriptor(&self) -> &File {
        &self.0
    }

    pub(crate) fn sync(&self) -> io::Result<()> {
        self.0.sync_all()
    }
}
