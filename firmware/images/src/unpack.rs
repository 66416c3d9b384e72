//! Unpacks a layer archive into a directory for overlayfs.
//!
//! The kernel resolves every path inside the layer's directory (`openat2` with `RESOLVE_IN_ROOT`),
//! so no entry can escape. Whiteouts are converted to overlayfs's format: a character device 0:0
//! hides one name, and the attribute `trusted.overlay.opaque` hides a directory's lower contents.

use std::{
    fs::File,
    io::{self, Read},
    path::{Path, PathBuf},
    rc::Rc,
};

use bramble_cluster::Digest;
use bramble_durable::paced::Pacer;

use super::{
    Limits,
    blobs::{BackgroundHasher, write_sparse},
    compression::{CHUNK_BYTES, Decoder},
    limits::OverLimit,
    space::{DiskFull, SpaceMonitor, disk_full},
    tar_stream::{Entry, EntryKind, TarError, TarReader},
};

mod lower;
mod path;
mod tree;

pub(super) use lower::LowerLayers;
pub(super) use path::{Location, PathError};
pub(super) use tree::{Tree, WriteEntryError};

/// Marks a deleted name.
const WHITEOUT_PREFIX: &[u8] = b".wh.";
/// Marks an opaque directory.
const OPAQUE_MARKER: &[u8] = b".wh..wh..opq";
/// Internal aufs files, which some archives still contain.
const AUFS_PREFIX: &[u8] = b".wh..wh.";
/// The approximate disk overhead of one entry.
const INODE_BYTES: usize = 4_096;

/// A layer could not be unpacked.
#[derive(Debug, thiserror::Error)]
pub enum UnpackError {
    /// The layer's archive cannot be read.
    #[error("cannot read layer {layer}")]
    Archive {
        /// The layer digest.
        layer: Digest,
        /// The cause.
        #[source]
        source: TarError,
    },
    /// An entry was rejected.
    #[error("layer {layer}: `{path}` {reason}")]
    Entry {
        /// The layer digest.
        layer: Digest,
        /// The entry's path, possibly truncated.
        path: String,
        /// The cause.
        reason: String,
    },
    /// The layer is too large.
    #[error("layer {layer}")]
    OverLimit {
        /// The layer digest.
        layer: Digest,
        /// The exceeded limit.
        #[source]
        source: OverLimit,
    },
    /// The disk is full.
    #[error("not enough space for layer {layer}")]
    DiskFull {
        /// The layer digest.
        layer: Digest,
        /// The cause.
        #[source]
        source: DiskFull,
    },
    /// The layer does not match the configuration's diff ID.
    #[error("layer {layer} does not match its digest: got {found}")]
    WrongDigest {
        /// The expected digest.
        layer: Digest,
        /// The actual digest.
        found: Digest,
    },
    /// A file system operation failed.
    #[error("layer {layer}: cannot write {}", path.display())]
    Io {
        /// The layer digest.
        layer: Digest,
        /// The path.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
}

/// Unpacks layers and enforces the limits.
pub(super) struct Unpacker<'a> {
    tree: Option<Tree>,
    limits: &'a Limits,
    /// The layer and its destination, for error messages.
    layer: Digest,
    directory: PathBuf,
    space: SpaceMonitor,
    /// How many bytes may still be unpacked.
    budget: u64,
    /// Whether to interpret whiteouts.
    is_layer: bool,
    /// Directory mtimes, applied after all entries are written.
    directory_times: Vec<(Location, i64, u32)>,
    directory_bytes: usize,
    chunk: Vec<u8>,
}

/// Maximum total size of the directory paths buffered for a layer.
pub(super) const DIRECTORY_PATHS_BYTES: usize = 16 << 20;

impl<'a> Unpacker<'a> {
    /// Prepares to unpack the layer with this diff ID into the existing, empty directory `into`.
    /// Without a directory, the archive is only validated.
    pub(super) fn new(
        layer: Digest,
        into: Option<&Path>,
        limits: &'a Limits,
        budget: u64,
    ) -> Result<Self, UnpackError> {
        let directory = into.map(Path::to_owned).unwrap_or_default();
        let tree = into.map(|into| Tree::open(into, limits.depth)).transpose();
        let tree =
            tree.map_err(|source| UnpackError::Io { layer, path: directory.clone(), source })?;
        Ok(Self {
            tree,
            limits,
            layer,
            space: SpaceMonitor::new(&directory, limits.reserve_bytes),
            directory,
            budget: budget.min(limits.unpacked_bytes),
            is_layer: true,
            directory_times: Vec::new(),
            directory_bytes: 0,
            chunk: vec![0; CHUNK_BYTES],
        })
    }

    /// Takes the attributes of unlisted directories and the targets of hard links from `lower`.
    pub(super) fn above(mut self, lower: Rc<LowerLayers>) -> Self {
        if let Some(tree) = &mut self.tree {
            tree.lower = lower;
        }
        self
    }

    /// Unpacks an optionally compressed layer and returns the remaining budget. On failure, the
    /// caller must remove the partial output.
    pub(super) fn unpack(mut self, blob: impl Read) -> Result<u64, UnpackError> {
        let found = self.take(blob)?;
        if found != self.layer {
            return Err(UnpackError::WrongDigest { layer: self.layer, found });
        }
        if let Some(tree) = &self.tree {
            tree.sync().map_err(|source| UnpackError::Io {
                layer: self.layer,
                path: self.directory.clone(),
                source,
            })?;
        }
        Ok(self.budget)
    }

    /// Unpacks an ordinary archive, without interpreting whiteouts or syncing.
    pub(super) fn unpack_files(mut self, archive: impl Read) -> Result<(), UnpackError> {
        self.is_layer = false;
        self.take(archive).map(drop)
    }

    /// Unpacks an archive and returns its uncompressed digest.
    fn take(&mut self, blob: impl Read) -> Result<Digest, UnpackError> {
        let decoded = Decoder::new(blob, self.limits)
            .map_err(|error| self.unreadable(TarError::Read(error)))?;
        let hashing = HashingReader { inner: decoded, hasher: BackgroundHasher::new() };
        let mut archive = TarReader::new(hashing, self.limits.layer_entries, self.limits);
        archive.may_end_unpadded = self.is_layer;
        while let Some(entry) = archive.next_entry().map_err(|error| self.unreadable(error))? {
            self.apply(&entry, &mut archive)?;
        }
        let found = self.drain(archive.into_inner())?;
        if let Some(tree) = &mut self.tree {
            for (location, seconds, nanoseconds) in self.directory_times.drain(..).rev() {
                tree.set_directory_time(&location, seconds, nanoseconds).map_err(|source| {
                    UnpackError::Io { layer: self.layer, path: self.directory.clone(), source }
                })?;
            }
        }
        Ok(found)
    }

    /// Reads trailing data, which the digest also covers.
    fn drain(&mut self, mut rest: HashingReader<Decoder<'_>>) -> Result<Digest, UnpackError> {
        loop {
            match rest.read(&mut self.chunk) {
                Ok(0) => return Ok(rest.hasher.finish()),
                Ok(count) => self.spend(count)?,
                Err(error) => return Err(self.unreadable(TarError::Read(error))),
            }
        }
    }

    fn apply<R: Read>(
        &mut self,
        entry: &Entry,
        archive: &mut TarReader<R>,
    ) -> Result<(), UnpackError> {
        let location = Location::parse(&entry.path, self.limits.depth)
            .map_err(|error| self.refused(entry, error))?;
        self.spend(INODE_BYTES)?;
        let Some(name) = location.name() else {
            // The layer's root.
            if entry.kind != EntryKind::Directory {
                return Err(self.refused(entry, "is the layer's root but is not a directory"));
            }
            return self.finish_directory(entry, location);
        };
        if self.is_layer && name.starts_with(WHITEOUT_PREFIX) {
            return self.whiteout(entry, &location, name);
        }
        match entry.kind {
            EntryKind::File => self.write_file(entry, &location, archive),
            EntryKind::Directory => self.finish_directory(entry, location),
            EntryKind::HardLink => {
                let target = Location::parse(&entry.link, self.limits.depth).map_err(|error| {
                    self.refused(entry, format!("has a link target that {error}"))
                })?;
                self.copy_up(entry, &target)?;
                self.write(entry, |tree| tree.hard_link(&location, &target))
            }
            EntryKind::Symlink => self.write(entry, |tree| tree.symlink(&location, entry)),
            EntryKind::CharDevice | EntryKind::BlockDevice | EntryKind::Fifo => {
                self.write(entry, |tree| tree.node(&location, entry))
            }
        }
    }

    /// Copies a hard link's target into this layer if it is in a lower one, as overlayfs would.
    fn copy_up(&mut self, link: &Entry, target: &Location) -> Result<(), UnpackError> {
        let Some(tree) = &self.tree else { return Ok(()) };
        match tree.lower.find(target).map_err(|source| self.failed(link, source))? {
            Some((entry, mut file)) if entry.kind == EntryKind::File => {
                self.write_file(&entry, target, &mut file)
            }
            _ => Ok(()),
        }
    }

    /// Applies a whiteout entry.
    fn whiteout(&mut self, entry: &Entry, at: &Location, name: &[u8]) -> Result<(), UnpackError> {
        if name == OPAQUE_MARKER {
            return self.write(entry, |tree| tree.make_opaque(&at.parent()));
        }
        if name.starts_with(AUFS_PREFIX) {
            return Ok(());
        }
        let hidden = at
            .sibling(&name[WHITEOUT_PREFIX.len()..])
            .map_err(|_| self.refused(entry, "is a whiteout with an invalid name"))?;
        self.write(entry, |tree| tree.whiteout(&hidden))
    }

    /// Creates a directory or updates its attributes. Its mtime is set at the end.
    fn finish_directory(&mut self, entry: &Entry, location: Location) -> Result<(), UnpackError> {
        self.write(entry, |tree| tree.directory(&location, entry))?;
        self.directory_bytes += location.bytes();
        if self.directory_bytes > DIRECTORY_PATHS_BYTES {
            let what = "total length of directory paths in bytes";
            let source = OverLimit { what, limit: DIRECTORY_PATHS_BYTES as u64 };
            return Err(UnpackError::OverLimit { layer: self.layer, source });
        }
        self.directory_times.push((location, entry.seconds, entry.nanoseconds));
        Ok(())
    }

    fn write_file<R: Read>(
        &mut self,
        entry: &Entry,
        location: &Location,
        archive: &mut R,
    ) -> Result<(), UnpackError> {
        if entry.size > self.budget {
            return Err(self.over_budget());
        }
        let mut file: Option<File> = None;
        self.write(entry, |tree| {
            file = Some(tree.file(location)?);
            Ok(())
        })?;
        let mut chunk = std::mem::take(&mut self.chunk);
        let result = self.copy(entry, archive, file.as_mut(), &mut chunk);
        self.chunk = chunk;
        result?;
        match file {
            Some(file) => self.write(entry, |tree| tree.finish_file(&file, entry)),
            None => Ok(()),
        }
    }

    fn copy<R: Read>(
        &mut self,
        entry: &Entry,
        archive: &mut R,
        mut file: Option<&mut File>,
        chunk: &mut [u8],
    ) -> Result<(), UnpackError> {
        let mut pacer = Pacer::default();
        loop {
            let count =
                fill(archive, chunk).map_err(|error| self.unreadable(TarError::Read(error)))?;
            if count == 0 {
                let finished = file.map_or(Ok(()), |file| pacer.finish(file));
                return finished.map_err(|source| self.failed(entry, source));
            }
            self.spend(count)?;
            if let Some(file) = file.as_deref_mut() {
                // Only layers are synced.
                let pacer = self.is_layer.then_some(&mut pacer);
                write_sparse(file, &chunk[..count], &mut self.space, pacer)
                    .map_err(|source| self.failed(entry, source))?;
            }
        }
    }

    /// Applies an operation to the tree, unless the archive is only being validated.
    fn write(
        &mut self,
        entry: &Entry,
        action: impl FnOnce(&mut Tree) -> Result<(), WriteEntryError>,
    ) -> Result<(), UnpackError> {
        let Some(tree) = &mut self.tree else { return Ok(()) };
        let checked = self.space.before_write(&*tree, INODE_BYTES);
        match checked.map_err(WriteEntryError::Io).and_then(|()| action(tree)) {
            Ok(()) => Ok(()),
            Err(WriteEntryError::Refused(reason)) => Err(self.refused(entry, reason)),
            Err(WriteEntryError::Io(source)) => Err(self.failed(entry, source)),
        }
    }

    fn spend(&mut self, count: usize) -> Result<(), UnpackError> {
        match self.budget.checked_sub(count as u64) {
            Some(rest) => {
                self.budget = rest;
                Ok(())
            }
            None => Err(self.over_budget()),
        }
    }

    const fn over_budget(&self) -> UnpackError {
        let what = "unpacked image size in bytes ([images] max_unpacked_size)";
        let source = OverLimit { what, limit: self.limits.unpacked_bytes };
        UnpackError::OverLimit { layer: self.layer, source }
    }

    fn refused(&self, entry: &Entry, reason: impl ToString) -> UnpackError {
        let path = readable(&entry.path);
        UnpackError::Entry { layer: self.layer, path, reason: reason.to_string() }
    }

    fn failed(&self, entry: &Entry, source: io::Error) -> UnpackError {
        let layer = self.layer;
        match disk_full(&source, &self.directory) {
            Some(source) => UnpackError::DiskFull { layer, source },
            None => {
                UnpackError::Io { layer, path: self.directory.join(readable(&entry.path)), source }
            }
        }
    }

    fn unreadable(&self, source: TarError) -> UnpackError {
        let layer = self.layer;
        match source.over_limit() {
            Some(source) => UnpackError::OverLimit { layer, source },
            None => UnpackError::Archive { layer, source },
        }
    }
}

/// Truncates a path and replaces its control characters, for messages.
pub(super) fn readable(path: &[u8]) -> String {
    const MAX_CHARACTERS: usize = 200;
    String::from_utf8_lossy(path)
        .chars()
        .take(MAX_CHARACTERS)
        .map(|character| if character.is_control() { '?' } else { character })
        .collect()
}

/// Reads until `chunk` is full or the data ends, so that runs of zeros become aligned holes.
pub(super) fn fill(source: &mut impl Read, chunk: &mut [u8]) -> io::Result<usize> {
    let mut filled = 0;
    while filled < chunk.len() {
        match source.read(&mut chunk[filled..]) {
            Ok(0) => break,
            Ok(count) => filled += count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(filled)
}

struct HashingReader<R> {
    inner: R,
    hasher: BackgroundHasher,
}

impl<R: Read> Read for HashingReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.inner.read(buffer)?;
        self.hasher.update(&buffer[..count]);
        Ok(count)
    }
}

impl From<PathError> for WriteEntryError {
    fn from(error: PathError) -> Self {
        Self::Refused(error.to_string())
    }
}

#[cfg(test)]
mod tests;
