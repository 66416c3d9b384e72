//! Copies files into and out of a running or exited container as tar archives.
//!
//! The kernel resolves every path beneath the container's root, so no symbolic link or concurrent
//! rename can escape it. The container's mounts are included.

mod entries;
mod incremental;
mod members;
mod pack;
mod summary;
mod unpack;
mod walk;

use std::{
    io::{self, Read, Write},
    os::fd::OwnedFd,
    path::{Path, PathBuf},
    sync::OnceLock,
};

use rustix::{
    fs::{AtFlags, FileType, Mode, OFlags, ResolveFlags, Stat, readlinkat, statat},
    io::Errno,
};

pub use self::{
    entries::{EntryWriter, FileTime, VolumeEntry},
    incremental::TrackedFiles,
    members::{Member, Selection},
    summary::TreeSummary,
    unpack::UnpackOptions,
};
use super::{
    Limits, TarError,
    directory::{open_directory, open_in, path_of},
    unpack::{Location, readable},
};

/// The files below a root.
#[derive(Debug)]
pub struct Files {
    root: OwnedFd,
    limits: Limits,
    /// Whether archives keep all extended attributes, exact times and devices, unlike Docker's.
    is_volume: bool,
    /// Whether archives may delete files.
    is_incremental: bool,
    /// Whether archives leave out the checkpoints of updates.
    hides_checkpoints: bool,
    /// Whether walks visit the entries of a directory in the order of their names.
    is_sorted: bool,
    /// A directory that a walk has missed, because it was removed or renamed meanwhile.
    missed: OnceLock<String>,
    /// The names in an archive of the directories whose contents it leaves out.
    emptied: Vec<Vec<u8>>,
}

/// A file's metadata.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileInfo {
    /// The last path component; `/` for the root.
    pub name: String,
    /// The size in bytes.
    pub size: u64,
    /// The type and permission bits (`st_mode`).
    pub mode: u32,
    /// The modification time: Unix seconds and nanoseconds.
    pub modified: (i64, u32),
    /// A symbolic link's target inside the container; empty for other files.
    pub link_target: String,
}

/// Files could not be copied.
#[derive(Debug, thiserror::Error)]
pub enum FilesError {
    /// There is no such file.
    #[error("{path} does not exist")]
    Missing {
        /// The path.
        path: String,
    },
    /// The extraction target is not a directory.
    #[error("{path} is not a directory")]
    NotDirectory {
        /// The path.
        path: String,
    },
    /// The target is read-only.
    #[error("{path} is read-only")]
    ReadOnly {
        /// The path.
        path: String,
    },
    /// The archive cannot be read.
    #[error("cannot read the archive")]
    Archive(#[from] TarError),
    /// An archive entry was rejected.
    #[error("`{path}` {reason}")]
    Entry {
        /// The entry's name, possibly truncated.
        path: String,
        /// The cause.
        reason: String,
    },
    /// Writing the archive failed.
    #[error("cannot write the archive")]
    Write(#[source] io::Error),
    /// A file system operation failed.
    #[error("cannot access {path}")]
    Io {
        /// The path.
        path: String,
        /// The cause.
        #[source]
        source: io::Error,
    },
}

impl Files {
    /// The name prefix of an update's checkpoint, which the archive of a volume leaves out.
    pub const CHECKPOINT_PREFIX: &str = ".bramble-restore-checkpoint-";

    /// The files below an open directory.
    pub fn new(root: OwnedFd) -> Self {
        Self {
            root,
            limits: Limits::default(),
            is_volume: false,
            is_incremental: false,
            hides_checkpoints: false,
            is_sorted: false,
            missed: OnceLock::new(),
            emptied: Vec::new(),
        }
    }

    /// The files below a host directory.
    pub fn below(directory: &Path) -> Result<Self, FilesError> {
        let opened = rustix::fs::open(directory, OFlags::PATH | OFlags::DIRECTORY, Mode::empty());
        let display_path = directory.to_string_lossy();
        opened.map(Self::new).map_err(|errno| failed(&display_path, errno.into()))
    }

    /// The files of a volume. They are the administrator's own data, so their number is not
    /// limited.
    pub fn of_volume(directory: &Path) -> Result<Self, FilesError> {
        let limits = Limits { layer_entries: u64::MAX, expansion: u64::MAX, ..Limits::default() };
        Ok(Self { limits, is_volume: true, hides_checkpoints: true, ..Self::below(directory)? })
    }

    /// Makes archives include the directories that start with [`Self::CHECKPOINT_PREFIX`].
    #[must_use]
    pub fn with_checkpoints(self) -> Self {
        Self { hides_checkpoints: false, ..self }
    }

    /// Makes archives of `/.` leave out the contents of these relative paths.
    #[must_use]
    pub fn without_contents_of(self, directories: &[PathBuf]) -> Self {
        let name = |path: &PathBuf| [b"./", path.as_os_str().as_encoded_bytes()].concat();
        Self { emptied: directories.iter().map(name).collect(), ..self }
    }

    /// Returns a file's metadata. A final symbolic link is followed only with a trailing slash.
    pub fn stat_path(&self, path: &str) -> Result<FileInfo, FilesError> {
        let found = self.find(path)?;
        let is_link = FileType::from_raw_mode(found.stat.st_mode) == FileType::Symlink;
        let link_target = if is_link { self.link_target(path, &found) } else { String::new() };
        Ok(FileInfo {
            name: String::from_utf8_lossy(&found.name).into_owned(),
            size: u64::try_from(found.stat.st_size).unwrap_or(0),
            mode: found.stat.st_mode,
            modified: modified(&found.stat),
            link_target,
        })
    }

    /// Archives a file or directory tree. Entry names start with the last path component. Blocks.
    pub fn pack(&self, path: &str, archive: impl Write) -> Result<(), FilesError> {
        let found = self.find(path)?;
        pack::pack(&found, self, archive)
    }

    /// Archives a path with entry names that start with `name`.
    pub fn pack_as(&self, path: &str, name: &str, archive: impl Write) -> Result<(), FilesError> {
        let found = ResolvedPath { name: name.as_bytes().to_vec(), ..self.find(path)? };
        pack::pack(&found, self, archive)
    }

    /// [`Self::pack_as`] for a file, followed by the files whose names add a suffix to its own.
    pub fn pack_with_suffixes(
        &self,
        path: &str,
        name: &str,
        suffixes: &[&str],
        archive: impl Write,
    ) -> Result<(), FilesError> {
        let mut packer = pack::Packer::new(self, archive);
        for suffix in std::iter::once(&"").chain(suffixes) {
            let name = format!("{}{suffix}", name.trim_end_matches('/')).into_bytes();
            let found = ResolvedPath { name, ..self.find(&format!("{path}{suffix}"))? };
            walk::walk(&found, self, &mut |visit| packer.write(visit))?;
        }
        packer.finish()
    }

    /// Archives all files with names relative to the root. Blocks.
    pub fn pack_all(&self, archive: impl Write) -> Result<(), FilesError> {
        let found = ResolvedPath { name: Vec::new(), ..self.find("/")? };
        pack::pack(&found, self, archive)
    }

    /// Extracts an archive into an existing directory. Blocks.
    pub fn unpack(
        &self,
        path: &str,
        archive: impl Read,
        options: UnpackOptions,
    ) -> Result<(), FilesError> {
        for warning in self.unpack_with_warnings(path, archive, options)? {
            tracing::warn!(warning, "failed to copy a file's metadata");
        }
        Ok(())
    }

    /// Like [`Self::unpack`], but returns the metadata that could not be applied instead of logging it.
    pub fn unpack_with_warnings(
        &self,
        path: &str,
        archive: impl Read,
        options: UnpackOptions,
    ) -> Result<Vec<String>, FilesError> {
        self.unpack_observed(path, archive, options, &mut |_| Ok(()))
    }

    /// [`Self::unpack_with_warnings`], which also calls `after_file` with the name in the archive of
    /// each regular file that it has written.
    pub fn unpack_observed(
        &self,
        path: &str,
        archive: impl Read,
        options: UnpackOptions,
        after_file: &mut dyn FnMut(&Path) -> io::Result<()>,
    ) -> Result<Vec<String>, FilesError> {
        let found = self.find(&format!("{path}/."))?;
        if FileType::from_raw_mode(found.stat.st_mode) != FileType::Directory {
            return Err(FilesError::NotDirectory { path: path.to_owned() });
        }
        // A whole volume is its own root, so every path that could be packed is short enough.
        let (root, inner) = match options.is_full_volume {
            true => (open_directory(&found.directory, b".").map_err(io::Error::from), ""),
            false => (self.root.try_clone(), path),
        };
        let directory = Location::parse(inner.as_bytes(), self.limits.depth).map_err(|error| {
            FilesError::Entry { path: path.to_owned(), reason: error.to_string() }
        })?;
        let root = root.map_err(|source| failed(path, source))?;
        unpack::unpack(root, &directory, archive, options, self, after_file)
    }

    /// Resolves a path to its parent directory, following links, and its name there.
    fn find(&self, path: &str) -> Result<ResolvedPath, FilesError> {
        let is_followed = path.ends_with('/') || path.ends_with("/.") || path == ".";
        let normalized = Location::parse(path.as_bytes(), self.limits.depth).map_err(|error| {
            FilesError::Entry { path: readable(path.as_bytes()), reason: error.to_string() }
        })?;
        // Docker's notation for a directory's contents without the directory itself.
        let is_content = path == "." || path.ends_with("/.");
        let name = if is_content { &b"."[..] } else { normalized.name().unwrap_or(b"/") }.to_vec();
        let fail = |errno| match errno {
            Errno::NOENT | Errno::NOTDIR => FilesError::Missing { path: path.to_owned() },
            errno => failed(path, errno.into()),
        };
        let flags = OFlags::PATH | OFlags::DIRECTORY;
        let open = |location: &Location| {
            open_in(&self.root, location.as_bytes(), flags, ResolveFlags::empty()).map_err(fail)
        };
        let (directory, file_name) = match normalized.name() {
            Some(file_name) if !is_followed => (open(&normalized.parent())?, file_name),
            _ => (open(&normalized)?, &b"."[..]),
        };
        let stat = statat(&directory, file_name, AtFlags::SYMLINK_NOFOLLOW).map_err(fail)?;
        Ok(ResolvedPath { directory, file_name: file_name.to_vec(), name, stat })
    }

    /// A link's resolved target, or its literal target if it dangles.
    fn link_target(&self, path: &str, found: &ResolvedPath) -> String {
        let normalized = path.as_bytes();
        let target = open_in(&self.root, normalized, OFlags::PATH, ResolveFlags::empty());
        let inside = target.ok().and_then(|target| {
            let (target, root) = (path_of(&target).ok()?, path_of(&self.root).ok()?);
            Some(format!("/{}", target.strip_prefix(root).ok()?.display()))
        });
        inside.unwrap_or_else(|| {
            let literal = readlinkat(&found.directory, &found.file_name[..], Vec::new());
            literal.map(|literal| literal.to_string_lossy().into_owned()).unwrap_or_default()
        })
    }
}

/// A resolved path.
struct ResolvedPath {
    /// The parent directory, or the directory itself.
    directory: OwnedFd,
    /// The name within that directory, or `.` for the directory itself.
    file_name: Vec<u8>,
    /// The last path component.
    name: Vec<u8>,
    stat: Stat,
}

fn modified(stat: &Stat) -> (i64, u32) {
    (stat.st_mtime, u32::try_from(stat.st_mtime_nsec).unwrap_or(0))
}

fn failed(path: &str, source: io::Error) -> FilesError {
    let path = readable(path.as_bytes());
    match source.raw_os_error() == Some(Errno::ROFS.raw_os_error()) {
        true => FilesError::ReadOnly { path },
        false => FilesError::Io { path, source },
    }
}

#[cfg(test)]
mod tests;
