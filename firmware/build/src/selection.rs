//! Resolves source paths and hashes their files. Selections with equal digests produce equal
//! layers.

use std::{
    fs::File,
    io::{self, Read},
    os::fd::OwnedFd,
    path::{Path, PathBuf},
};

use bramble_images::directory::{self, open_directory, path_of};
use bramble_units::{Ignore, Pattern};
use ring::digest::{Context, SHA256};
use rustix::{
    fs::{AtFlags, Dir, FileType, Mode, OFlags, ResolveFlags, Stat, readlinkat, statat},
    io::Errno,
};

/// The maximum directory depth.
const MAX_DEPTH: usize = 256;

/// Files to copy, confined to their root.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Selection {
    /// The path relative to the root.
    pub(crate) path: String,
    /// The file name as requested.
    pub(crate) name: String,
    /// The end of `path` that `--parents` recreates in the destination; otherwise empty.
    pub(crate) kept_path: String,
    /// `file:` or `dir:`, followed by the digest of the copied content.
    pub(crate) digest: String,
}

/// A source could not be resolved.
#[derive(Debug, thiserror::Error)]
pub enum SelectError {
    /// The path is not in the build context.
    #[error(
        "file not found in build context or excluded by .dockerignore: stat {path}: file does not exist"
    )]
    NotInContext {
        /// The requested path.
        path: String,
    },
    /// The path is not in the image.
    #[error("stat {path}: file does not exist")]
    NotInImage {
        /// The requested path.
        path: String,
    },
    /// The wildcard is malformed.
    #[error("invalid pattern `{path}`")]
    InvalidPattern {
        /// The source as written.
        path: String,
    },
    /// The path escapes the build context.
    #[error("forbidden path outside the build context: {path}")]
    Outside {
        /// The requested path.
        path: String,
    },
    /// The path cannot be read.
    #[error("cannot read {path}")]
    Io {
        /// The requested path.
        path: String,
        /// The cause.
        #[source]
        source: io::Error,
    },
}

/// The root from which files are selected.
#[derive(Debug)]
pub(crate) struct SourceRoot {
    root: OwnedFd,
    /// Whether this is the build context. Files from an image keep their owners.
    pub(crate) is_context: bool,
    /// `--exclude`: relative to a selected directory, or to the start of its kept path.
    pub(crate) excludes: Ignore,
    /// `--parents`
    pub(crate) has_parents: bool,
}

impl SourceRoot {
    pub(crate) fn open(root: &Path, is_context: bool) -> io::Result<Self> {
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let root = rustix::fs::open(root, flags, Mode::empty())?;
        Ok(Self { root, is_context, excludes: Ignore::default(), has_parents: false })
    }

    /// Opens a path, confined to the root.
    pub(crate) fn file(&self, path: &str, flags: OFlags) -> rustix::io::Result<OwnedFd> {
        open_in(&self.root, path, flags)
    }

    /// The host path of a selection. Symbolic links are resolved inside the root, so that users of
    /// the path cannot follow one out of it.
    pub(crate) fn host_path(&self, selected: &Selection) -> io::Result<PathBuf> {
        path_of(&self.file(&selected.path, OFlags::PATH)?)
    }

    /// Selects the files that match a path or pattern. Blocks.
    pub(crate) fn select(&self, source: &str) -> Result<Vec<Selection>, SelectError> {
        let path = self.normalize(source)?;
        // `--parents` drops the directories before `/./`.
        let pivot = self.normalize(source.split_once("/./").map_or("", |(pivot, _)| pivot))?;
        let dropped = pivot.split_terminator('/').count();
        let paths = if has_pattern(&path) { self.expand(&path)? } else { vec![path] };
        let mut found = Vec::new();
        for path in paths {
            let kept: Vec<&str> =
                if self.has_parents { path.split('/').skip(dropped).collect() } else { Vec::new() };
            let kept_path = kept.join("/");
            let selected = self.select_path(path, kept_path)?;
            if !self.is_excluded(&selected) {
                found.push(selected);
            }
        }
        Ok(found)
    }

    /// Selects one path, in which wildcards have no meaning. Blocks.
    pub(crate) fn select_literal(&self, source: &str) -> Result<Selection, SelectError> {
        self.select_path(self.normalize(source)?, String::new())
    }

    /// The entries of a directory that are not excluded: each name, and that name joined to `path`.
    pub(crate) fn entries(
        &self,
        directory: &OwnedFd,
        path: &str,
        depth: usize,
    ) -> io::Result<Vec<(Vec<u8>, String)>> {
        let mut entries = Vec::new();
        for name in names(directory)? {
            let path = join(path, &String::from_utf8_lossy(&name));
            let mut is_included = !self.excludes.is_ignored(&path);
            if !is_included
                && self.excludes.may_include_below(&path)
                && kind(&statat(directory, &name[..], AtFlags::SYMLINK_NOFOLLOW)?)
                    == FileType::Directory
            {
                let depth = depth.checked_sub(1).ok_or_else(|| too_deep(MAX_DEPTH))?;
                let below = self.entries(&open_directory(directory, &name)?, &path, depth)?;
                is_included = !below.is_empty();
            }
            if is_included {
                entries.push((name, path));
            }
        }
        Ok(entries)
    }

    fn is_excluded(&self, selected: &Selection) -> bool {
        let is_file = selected.digest.starts_with("file:");
        match selected.kept_path.as_str() {
            "" => is_file && self.excludes.is_ignored(&selected.name),
            path => {
                self.excludes.is_ignored(path)
                    && (is_file || !self.excludes.may_include_below(path))
            }
        }
    }

    /// The paths that match a pattern. `**` spans directories only with `--parents`.
    fn expand(&self, path: &str) -> Result<Vec<String>, SelectError> {
        let is_tree = self.has_parents && path.contains("**");
        let pattern = if is_tree { Pattern::tree(path) } else { Pattern::path(path) };
        let pattern =
            pattern.ok_or_else(|| SelectError::InvalidPattern { path: path.to_owned() })?;
        // Symbolic links are followed up to the first wildcard, as in `/lib/*.so`.
        let is_literal = |name: &&str| !name.contains(['*', '?', '[', '\\']);
        let start: Vec<&str> = path.split('/').take_while(is_literal).collect();
        let depth = if is_tree { MAX_DEPTH } else { path.matches('/').count() - start.len() };
        let (start, mut found) = (start.join("/"), Vec::new());
        let walked = match self.file(&start, OFlags::RDONLY | OFlags::DIRECTORY) {
            Ok(directory) => self.walk(&directory, &start, depth, &pattern, &mut found),
            Err(Errno::NOENT | Errno::NOTDIR) => Ok(()),
            Err(error) => Err(error.into()),
        };
        walked.map_err(|source| SelectError::Io { path: path.to_owned(), source })?;
        Ok(found)
    }

    /// Normalizes a path relative to the root.
    fn normalize(&self, source: &str) -> Result<String, SelectError> {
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
        directory: &OwnedFd,
        path: &str,
        depth: usize,
        pattern: &Pattern,
        found: &mut Vec<String>,
    ) -> io::Result<()> {
        for name in names(directory)? {
            // A name that is not UTF-8 matches no pattern.
            let Ok(text) = std::str::from_utf8(&name) else { continue };
            let path = join(path, text);
            if pattern.matches(&path) {
                found.push(path);
                continue;
            }
            let stat = statat(directory, name.as_slice(), AtFlags::SYMLINK_NOFOLLOW)?;
            if depth > 0 && kind(&stat) == FileType::Directory {
                self.walk(&open_directory(directory, &name)?, &path, depth - 1, pattern, found)?;
            }
        }
        Ok(())
    }

    fn select_path(&self, path: String, kept_path: String) -> Result<Selection, SelectError> {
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
            self.digest_metadata(&mut hasher, path.as_bytes(), &stat);
            for (source, kept) in kept_parents(&path, &kept_path) {
                let parent = rustix::fs::fstat(self.file(source, OFlags::PATH)?)?;
                self.digest_metadata(&mut hasher, kept.as_bytes(), &parent);
            }
            hasher.update(kept_path.as_bytes());
            if !matches!(kind(&stat), FileType::Directory | FileType::RegularFile) {
                return Err(io::Error::other("not a regular file or directory"));
            }
            if kind(&stat) != FileType::Directory {
                let flags = OFlags::RDONLY | OFlags::NONBLOCK;
                digest_content(&mut hasher, File::from(self.file(&path, flags)?))?;
                return Ok("file");
            }
            let directory = self.file(&path, OFlags::RDONLY | OFlags::DIRECTORY)?;
            self.digest_directory(&mut hasher, &directory, &kept_path, MAX_DEPTH)?;
            Ok("dir")
        });
        match digested {
            Ok(kind) => {
                let name = path.rsplit('/').next().unwrap_or_default().to_owned();
                let digest = format!("{kind}:{}", hex(hasher.finish().as_ref()));
                Ok(Selection { path, name, kept_path, digest })
            }
            Err(source) => Err(SelectError::Io { path, source }),
        }
    }

    /// Hashes a file's metadata except its times, which change with every checkout.
    fn digest_metadata(&self, hasher: &mut Context, name: &[u8], stat: &Stat) {
        let owner = if self.is_context { (0, 0) } else { (stat.st_uid, stat.st_gid) };
        let size = if kind(stat) == FileType::RegularFile { stat.st_size } else { 0 };
        let numbers = [u64::from(stat.st_mode), owner.0.into(), owner.1.into(), stat.st_rdev];
        for number in numbers.iter().chain([&(name.len() as u64)]) {
            hasher.update(&number.to_le_bytes());
        }
        hasher.update(&size.to_le_bytes());
        hasher.update(name);
    }

    fn digest_directory(
        &self,
        hasher: &mut Context,
        directory: &OwnedFd,
        path: &str,
        depth: usize,
    ) -> io::Result<()> {
        let depth = depth.checked_sub(1).ok_or_else(|| too_deep(MAX_DEPTH))?;
        let entries = self.entries(directory, path, depth)?;
        hasher.update(&(entries.len() as u64).to_le_bytes());
        for (name, path) in entries {
            let stat = statat(directory, name.as_slice(), AtFlags::SYMLINK_NOFOLLOW)?;
            self.digest_metadata(hasher, &name, &stat);
            match kind(&stat) {
                FileType::Directory => {
                    self.digest_directory(
                        hasher,
                        &open_directory(directory, &name)?,
                        &path,
                        depth,
                    )?;
                }
                FileType::RegularFile => {
                    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
                    let file = rustix::fs::openat(directory, name, flags, Mode::empty())?;
                    digest_content(hasher, File::from(file))?;
                }
                FileType::Symlink => {
                    hasher.update(readlinkat(directory, name, Vec::new())?.as_bytes());
                }
                _ => {}
            }
        }
        Ok(())
    }
}

/// The parent directories in `kept`, which is the end of `path`, outermost first. Each is returned
/// as a prefix of both.
pub(crate) fn kept_parents<'a>(path: &'a str, kept: &'a str) -> Vec<(&'a str, &'a str)> {
    let start = path.len() - kept.len();
    kept.match_indices('/').map(|(end, _)| (&path[..start + end], &kept[..end])).collect()
}

fn join(directory: &str, name: &str) -> String {
    if directory.is_empty() { name.to_owned() } else { format!("{directory}/{name}") }
}

pub(crate) fn too_deep(depth: usize) -> io::Error {
    io::Error::other(format!("directories are nested more than {depth} levels deep"))
}

/// Whether a path contains an unescaped wildcard.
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

/// A directory's entry names, sorted.
pub(crate) fn names(directory: &OwnedFd) -> io::Result<Vec<Vec<u8>>> {
    let mut names = Vec::new();
    let mut entries = Dir::read_from(directory)?;
    while let Some(entry) = entries.read() {
        let name = entry?.file_name().to_bytes().to_vec();
        if !matches!(name.as_slice(), b"." | b"..") {
            names.push(name);
        }
    }
    names.sort_unstable();
    Ok(names)
}

/// Opens a path, resolving symbolic links as if `root` were `/`.
pub(crate) fn open_in(root: &OwnedFd, path: &str, flags: OFlags) -> rustix::io::Result<OwnedFd> {
    let path = path.trim_start_matches('/');
    let path = if path.is_empty() { "." } else { path };
    directory::open_in(root, path.as_bytes(), flags, ResolveFlags::empty())
}

/// An open file's path relative to `root`.
pub(crate) fn path_in(root: &Path, file: &OwnedFd) -> io::Result<PathBuf> {
    Ok(path_of(file)?.strip_prefix(root).map_err(io::Error::other)?.to_owned())
}
