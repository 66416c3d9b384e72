//! Which files a path means, and what they are: two selections with the same digest make the same
//! layer.

use std::{
    fs::File,
    io::{self, Read},
    os::fd::OwnedFd,
    path::{Path, PathBuf},
};

use bramble_images::directory::{self, open_directory, path_of};
use ring::digest::{Context, SHA256};
use rustix::{
    fs::{AtFlags, Dir, FileType, Mode, OFlags, ResolveFlags, Stat, readlinkat, statat},
    io::Errno,
};

use crate::pattern::Pattern;

/// Folders in folders that are looked at.
const DEPTH: usize = 256;

/// Files to copy, below a root that no link leaves.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Selected {
    /// Where they are, from the root.
    pub(crate) path: String,
    /// What the file is called, as it was asked for.
    pub(crate) name: String,
    /// `file:` or `dir:`, and the digest of all that is copied.
    pub(crate) digest: String,
}

/// Nothing can be selected.
#[derive(Debug, thiserror::Error)]
pub enum SelectError {
    /// It is not among the files of the client.
    #[error(
        "file not found in build context or excluded by .dockerignore: stat {path}: file does not exist"
    )]
    NotInContext {
        /// What was asked for.
        path: String,
    },
    /// It is not in the image.
    #[error("stat {path}: file does not exist")]
    NotInImage {
        /// What was asked for.
        path: String,
    },
    /// It leads out.
    #[error("forbidden path outside the build context: {path}")]
    Outside {
        /// What was asked for.
        path: String,
    },
    /// It cannot be read.
    #[error("cannot read {path}")]
    Io {
        /// What was asked for.
        path: String,
        /// Why not.
        #[source]
        source: io::Error,
    },
}

/// Where files are selected from.
#[derive(Debug)]
pub(crate) struct Origin {
    root: OwnedFd,
    /// Whether they are the client's; an image's otherwise, with owners of their own.
    pub(crate) is_context: bool,
}

impl Origin {
    pub(crate) fn open(root: &Path, is_context: bool) -> io::Result<Self> {
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let root = rustix::fs::open(root, flags, Mode::empty())?;
        Ok(Self { root, is_context })
    }

    /// Opens what is at a path, and can reach nothing outside.
    pub(crate) fn file(&self, path: &str, flags: OFlags) -> rustix::io::Result<OwnedFd> {
        open_in(&self.root, path, flags)
    }

    /// Where something selected is on this board. No part of it is a link: whoever follows links from there
    /// may be led out, as they are followed inside the root alone.
    pub(crate) fn place(&self, selected: &Selected) -> io::Result<PathBuf> {
        path_of(&self.file(&selected.path, OFlags::PATH)?)
    }

    /// The files that a path or a pattern means. Blocks.
    pub(crate) fn select(&self, source: &str) -> Result<Vec<Selected>, SelectError> {
        let path = self.inside(source)?;
        if !has_pattern(source) {
            return Ok(vec![self.one(path)?]);
        }
        let Some(pattern) = Pattern::path(&path) else { return Ok(Vec::new()) };
        let mut found = Vec::new();
        let depth = path.matches('/').count();
        let failed = |source| SelectError::Io { path: path.clone(), source };
        self.walk(&self.root, "", depth, &pattern, &mut found).map_err(failed)?;
        found.into_iter().map(|path| self.one(path)).collect()
    }

    /// A path from the root, plain.
    fn inside(&self, source: &str) -> Result<String, SelectError> {
        let mut names: Vec<&str> = Vec::new();
        for name in source.split('/') {
            match name {
                "" | "." => {}
                ".." if names.pop().is_none() && self.is_context => {
                    return Err(SelectError::Outside { path: source.to_owned() });
                }
                ".." => {}
                _ => names.push(name),
            }
        }
        Ok(names.join("/"))
    }

    fn walk(
        &self,
        folder: &OwnedFd,
        path: &str,
        depth: usize,
        pattern: &Pattern,
        found: &mut Vec<String>,
    ) -> io::Result<()> {
        for name in names(folder)? {
            // A name that is no text is of no pattern.
            let Ok(text) = std::str::from_utf8(&name) else { continue };
            let path = if path.is_empty() { text.to_owned() } else { format!("{path}/{text}") };
            if pattern.matches(&path) {
                found.push(path.clone());
            }
            let stat = statat(folder, name.as_slice(), AtFlags::SYMLINK_NOFOLLOW)?;
            if depth > 0 && kind(&stat) == FileType::Directory {
                self.walk(&open_directory(folder, &name)?, &path, depth - 1, pattern, found)?;
            }
        }
        Ok(())
    }

    fn one(&self, path: String) -> Result<Selected, SelectError> {
        let file = match self.file(&path, OFlags::PATH) {
            Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) if self.is_context => {
                return Err(SelectError::NotInContext { path });
            }
            Err(Errno::NOENT | Errno::NOTDIR) => return Err(SelectError::NotInImage { path }),
            result => result.map_err(io::Error::from),
        };
        let mut hasher = Context::new(&SHA256);
        let digested = file.and_then(|file| {
            let stat = rustix::fs::fstat(&file)?;
            self.describe(&mut hasher, path.as_bytes(), &stat);
            if !matches!(kind(&stat), FileType::Directory | FileType::RegularFile) {
                return Err(io::Error::other("not a regular file or directory"));
            }
            if kind(&stat) != FileType::Directory {
                let flags = OFlags::RDONLY | OFlags::NONBLOCK;
                digest_content(&mut hasher, File::from(self.file(&path, flags)?))?;
                return Ok("file");
            }
            let folder = self.file(&path, OFlags::RDONLY | OFlags::DIRECTORY)?;
            self.digest_folder(&mut hasher, &folder, DEPTH)?;
            Ok("dir")
        });
        match digested {
            Ok(kind) => {
                let name = path.rsplit('/').next().unwrap_or_default().to_owned();
                let digest = format!("{kind}:{}", hex(hasher.finish().as_ref()));
                Ok(Selected { path, name, digest })
            }
            Err(source) => Err(SelectError::Io { path, source }),
        }
    }

    /// Takes in all of a file but its times: whoever fetches the same files again has new ones.
    fn describe(&self, hasher: &mut Context, name: &[u8], stat: &Stat) {
        let owner = if self.is_context { (0, 0) } else { (stat.st_uid, stat.st_gid) };
        let size = if kind(stat) == FileType::RegularFile { stat.st_size } else { 0 };
        let numbers = [u64::from(stat.st_mode), owner.0.into(), owner.1.into(), stat.st_rdev];
        for number in numbers.iter().chain([&(name.len() as u64)]) {
            hasher.update(&number.to_le_bytes());
        }
        hasher.update(&size.to_le_bytes());
        hasher.update(name);
    }

    fn digest_folder(
        &self,
        hasher: &mut Context,
        folder: &OwnedFd,
        depth: usize,
    ) -> io::Result<()> {
        let depth = depth.checked_sub(1).ok_or_else(|| too_deep(DEPTH))?;
        let names = names(folder)?;
        hasher.update(&(names.len() as u64).to_le_bytes());
        for name in names {
            let stat = statat(folder, name.as_slice(), AtFlags::SYMLINK_NOFOLLOW)?;
            self.describe(hasher, &name, &stat);
            match kind(&stat) {
                FileType::Directory => {
                    self.digest_folder(hasher, &open_directory(folder, &name)?, depth)?;
                }
                FileType::RegularFile => {
                    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
                    let file = rustix::fs::openat(folder, name, flags, Mode::empty())?;
                    digest_content(hasher, File::from(file))?;
                }
                FileType::Symlink => {
                    hasher.update(readlinkat(folder, name, Vec::new())?.as_bytes());
                }
                _ => {}
            }
        }
        Ok(())
    }
}

/// Makes a path absolute and resolves `.` and `..` lexically. `..` stops at the root.
pub(crate) fn normalize(path: &str) -> String {
    let mut names = Vec::new();
    for name in path.split('/') {
        match name {
            "" | "." => {}
            ".." => drop(names.pop()),
            name => names.push(name),
        }
    }
    format!("/{}", names.join("/"))
}

pub(crate) fn too_deep(depth: usize) -> io::Error {
    io::Error::other(format!("directories are nested more than {depth} levels deep"))
}

/// Whether a path holds a character that stands for others.
fn has_pattern(path: &str) -> bool {
    let mut characters = path.chars();
    while let Some(character) = characters.next() {
        match character {
            '\\' => drop(characters.next()),
            '*' | '?' | '[' => return true,
            _ => {}
        }
    }
    false
}

pub(crate) fn digest_content(hasher: &mut Context, mut file: File) -> io::Result<()> {
    let mut chunk = vec![0; 64 << 10];
    loop {
        match file.read(&mut chunk)? {
            0 => return Ok(()),
            count => hasher.update(&chunk[..count]),
        }
    }
}

/// Bytes as hexadecimal digits.
pub(crate) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

pub(crate) fn kind(stat: &Stat) -> FileType {
    FileType::from_raw_mode(stat.st_mode)
}

/// What is in a folder, in the order of its names.
pub(crate) fn names(folder: &OwnedFd) -> io::Result<Vec<Vec<u8>>> {
    let mut names = Vec::new();
    let mut entries = Dir::read_from(folder)?;
    while let Some(entry) = entries.read() {
        let name = entry?.file_name().to_bytes().to_vec();
        if !matches!(name.as_slice(), b"." | b"..") {
            names.push(name);
        }
    }
    names.sort_unstable();
    Ok(names)
}

/// Opens what is at a path below `root`, which is `/` to all links on the way.
pub(crate) fn open_in(root: &OwnedFd, path: &str, flags: OFlags) -> rustix::io::Result<OwnedFd> {
    let path = path.trim_start_matches('/');
    let path = if path.is_empty() { "." } else { path };
    directory::open_in(root, path.as_bytes(), flags, ResolveFlags::empty())
}

/// Where an open file is, from the root that is mounted at `root`.
pub(crate) fn path_in(root: &Path, file: &OwnedFd) -> io::Result<PathBuf> {
    Ok(path_of(file)?.strip_prefix(root).map_err(io::Error::other)?.to_owned())
}
