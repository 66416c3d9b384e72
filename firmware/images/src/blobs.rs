//! Content-addressed blobs in `blobs/sha256/<hex>`.
//!
//! A blob appears atomically: it is hashed while being written to `incoming/`, then synced and
//! renamed. An interrupted download stays in `partial/` and is resumed.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, Read, Seek, SeekFrom, Write},
    os::unix::fs::{DirBuilderExt, OpenOptionsExt},
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use bramble_cluster::Digest;
use bramble_durable::paced::Pacer;

use super::{
    ContentDigest, Limits,
    compression::CHUNK_BYTES,
    content_digest::Sha512Hasher,
    limits::OverLimit,
    space::{DiskFull, SpaceMonitor, disk_full},
};

mod arriving;
mod background_hasher;
mod partial;

pub(super) use background_hasher::BackgroundHasher;
pub(super) use partial::PartialBlob;

/// A blob could not be read or written.
#[derive(Debug, thiserror::Error)]
pub enum BlobError {
    /// The blob is not in the store.
    #[error("blob {digest} not found on this node")]
    Missing {
        /// The digest.
        digest: Digest,
    },
    /// The size differs from the descriptor's.
    #[error("blob {digest} has {found} bytes instead of {expected}")]
    WrongSize {
        /// The digest.
        digest: Digest,
        /// The declared size.
        expected: u64,
        /// The actual size.
        found: u64,
    },
    /// The content does not match the digest.
    #[error("blob {expected} does not match its digest: got {found}")]
    WrongDigest {
        /// The expected digest.
        expected: Digest,
        /// The actual digest.
        found: Digest,
    },
    /// The blob is too large.
    #[error(transparent)]
    OverLimit(#[from] OverLimit),
    /// The disk is full.
    #[error(transparent)]
    DiskFull(#[from] DiskFull),
    /// A file system operation failed.
    #[error("cannot {action} {}", path.display())]
    Io {
        /// The operation that failed.
        action: &'static str,
        /// The path.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
}

/// Converts an I/O error on `path` to a [`BlobError`].
fn failed(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> BlobError {
    move |source| match disk_full(&source, path) {
        Some(full) => BlobError::DiskFull(full),
        None => BlobError::Io { action, path: path.to_owned(), source },
    }
}

/// An incremental SHA-256 hasher.
#[derive(Clone)]
pub(super) struct Hasher(ring::digest::Context);

impl Hasher {
    pub(super) fn new() -> Self {
        Self(ring::digest::Context::new(&ring::digest::SHA256))
    }

    pub(super) fn update(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    pub(super) fn finish(self) -> Digest {
        let mut bytes = [0; 32];
        bytes.copy_from_slice(self.0.finish().as_ref());
        Digest::from_bytes(bytes)
    }
}

/// The digest of bytes in memory.
pub fn digest_of(bytes: &[u8]) -> Digest {
    let mut hasher = Hasher::new();
    hasher.update(bytes);
    hasher.finish()
}

/// The directory of blobs. All functions block; callers are on blocking threads.
#[derive(Debug, Clone)]
pub(super) struct BlobStore {
    root: PathBuf,
    limits: Arc<Limits>,
    sequence: Arc<AtomicU64>,
}

impl BlobStore {
    /// Opens the directory and deletes a previous process's unfinished writes.
    pub(super) fn open(root: &Path, limits: Arc<Limits>) -> Result<Self, BlobError> {
        let incoming = root.join("incoming");
        // Keep the directory, because a full disk could not recreate it.
        for leftover in fs::read_dir(&incoming).into_iter().flatten().flatten() {
            fs::remove_file(leftover.path()).map_err(failed("empty", &incoming))?;
        }
        for directory in ["blobs/sha256", "partial", "incoming"] {
            let path = root.join(directory);
            fs::DirBuilder::new()
                .recursive(true)
                .mode(0o700)
                .create(&path)
                .map_err(failed("create", &path))?;
        }
        let store = Self { root: root.to_owned(), limits, sequence: Arc::default() };
        store.prune_partial()?;
        Ok(store)
    }

    /// A blob's path, whether or not it exists.
    pub(super) fn path(&self, digest: Digest) -> PathBuf {
        self.directory().join(digest.hex())
    }

    fn directory(&self) -> PathBuf {
        self.root.join("blobs/sha256")
    }

    /// A blob's size, if it exists.
    pub(super) fn size(&self, digest: Digest) -> Option<u64> {
        let metadata = fs::symlink_metadata(self.path(digest)).ok()?;
        metadata.is_file().then_some(metadata.len())
    }

    /// Opens a blob and checks its size, but not its digest.
    pub(super) fn open_blob(
        &self,
        digest: Digest,
        expected: Option<u64>,
    ) -> Result<(File, u64), BlobError> {
        let path = self.path(digest);
        let file = File::open(&path).map_err(|source| match source.kind() {
            io::ErrorKind::NotFound => BlobError::Missing { digest },
            _ => failed("open", &path)(source),
        })?;
        let found = file.metadata().map_err(failed("inspect", &path))?.len();
        match expected {
            Some(expected) if expected != found => {
                Err(BlobError::WrongSize { digest, expected, found })
            }
            _ => Ok((file, found)),
        }
    }

    /// Reads a manifest, index or configuration. These are small, so the digest is verified again.
    pub(super) fn read_document(&self, digest: Digest) -> Result<Vec<u8>, BlobError> {
        let (file, size) = self.open_blob(digest, None)?;
        let limit = self.limits.document_bytes;
        if size > limit {
            let what = "size of a manifest, index or configuration in bytes";
            return Err(OverLimit { what, limit }.into());
        }
        let mut bytes = Vec::new();
        file.take(limit).read_to_end(&mut bytes).map_err(failed("read", &self.path(digest)))?;
        match digest_of(&bytes) {
            found if found == digest => Ok(bytes),
            found => Err(BlobError::WrongDigest { expected: digest, found }),
        }
    }

    /// Starts writing a blob whose digest is not known yet.
    pub(super) fn writer(&self) -> Result<BlobWriter, BlobError> {
        let number = self.sequence.fetch_add(1, Ordering::Relaxed);
        let path = self.root.join("incoming").join(number.to_string());
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&path)
            .map_err(failed("create", &path))?;
        let space = SpaceMonitor::new(&path, self.limits.reserve_bytes);
        let spool = Spool { path, directory: self.directory() };
        Ok(BlobWriter {
            spool,
            file,
            hasher: BackgroundHasher::new(),
            size: 0,
            space,
            pacer: Some(Pacer::default()),
        })
    }

    /// Writes a blob that is in memory.
    pub(super) fn write(&self, bytes: &[u8]) -> Result<Digest, BlobError> {
        let digest = digest_of(bytes);
        if self.size(digest) == Some(bytes.len() as u64) {
            return Ok(digest);
        }
        let mut writer = self.writer()?;
        writer.append(bytes)?;
        writer.finish()?.commit()?;
        Ok(digest)
    }

    /// Lists all blobs.
    pub(super) fn list(&self) -> Result<Vec<Digest>, BlobError> {
        let directory = self.directory();
        let entries = fs::read_dir(&directory).map_err(failed("list", &directory))?;
        let mut digests = Vec::new();
        for entry in entries {
            let name = entry.map_err(failed("list", &directory))?.file_name();
            let text = format!("sha256:{}", name.to_string_lossy());
            digests.extend(text.parse::<Digest>());
        }
        Ok(digests)
    }

    /// Removes a blob if it exists.
    pub(super) fn remove(&self, digest: Digest) -> Result<(), BlobError> {
        let path = self.path(digest);
        bramble_durable::if_exists(fs::remove_file(&path))
            .map(drop)
            .map_err(failed("remove", &path))
    }
}

/// A file in `incoming/` that is removed unless it becomes a blob.
#[derive(Debug)]
struct Spool {
    path: PathBuf,
    directory: PathBuf,
}

impl Drop for Spool {
    fn drop(&mut self) {
        // A committed file has been renamed. The next start deletes any other leftover.
        let _ = fs::remove_file(&self.path);
    }
}

/// A blob being written.
pub(super) struct BlobWriter {
    spool: Spool,
    file: File,
    hasher: BackgroundHasher,
    size: u64,
    space: SpaceMonitor,
    pacer: Option<Pacer>,
}

impl BlobWriter {
    /// Leaves the data in the page cache, where a duplicate is often deleted before it is flushed.
    pub(super) fn disable_pacing(&mut self) {
        self.pacer = None;
    }

    pub(super) fn append(&mut self, bytes: &[u8]) -> Result<(), BlobError> {
        write_sparse(&mut self.file, bytes, &mut self.space, self.pacer.as_mut())
            .map_err(failed("write", &self.spool.path))?;
        self.hasher.update(bytes);
        self.size += bytes.len() as u64;
        Ok(())
    }

    /// The bytes written so far.
    pub(super) const fn size(&self) -> u64 {
        self.size
    }

    /// Ends the write and computes the digest.
    pub(super) fn finish(self) -> Result<SpooledBlob, BlobError> {
        let Self { spool, file, hasher, size, .. } = self;
        file.set_len(size).map_err(failed("write", &spool.path))?;
        Ok(SpooledBlob { spool, digest: hasher.finish(), size })
    }
}

impl Write for BlobWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.append(bytes).map_err(io::Error::other)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Writes `bytes`, leaving a hole for zeros so that a bomb of zeros uses no disk space. The caller
/// must set the file's length at the end.
pub(super) fn write_sparse(
    file: &mut File,
    bytes: &[u8],
    space: &mut SpaceMonitor,
    pacer: Option<&mut Pacer>,
) -> io::Result<()> {
    const HOLE_BYTES: usize = 4_096;
    if bytes.len() >= HOLE_BYTES && bytes.iter().all(|byte| *byte == 0) {
        let length = i64::try_from(bytes.len()).map_err(io::Error::other)?;
        file.seek(SeekFrom::Current(length))?;
        return Ok(());
    }
    space.before_write(&*file, bytes.len())?;
    file.write_all(bytes)?;
    pacer.map_or(Ok(()), |pacer| pacer.after_write(file, bytes.len() as u64))
}

/// A complete file that is not yet committed to the store.
#[derive(Debug)]
pub(super) struct SpooledBlob {
    spool: Spool,
    digest: Digest,
    size: u64,
}

impl SpooledBlob {
    pub(super) const fn digest(&self) -> Digest {
        self.digest
    }

    pub(super) const fn size(&self) -> u64 {
        self.size
    }

    /// Reads the file into memory, failing if it exceeds `limit` bytes.
    pub(super) fn read(&self, limit: u64) -> Result<Vec<u8>, BlobError> {
        if self.size > limit {
            let what = "size of a manifest, index or configuration in bytes";
            return Err(OverLimit { what, limit }.into());
        }
        fs::read(&self.spool.path).map_err(failed("read", &self.spool.path))
    }

    pub(super) fn first_bytes(&self, count: u64) -> Result<Vec<u8>, BlobError> {
        let mut bytes = Vec::new();
        File::open(&self.spool.path)
            .and_then(|file| file.take(count).read_to_end(&mut bytes))
            .map_err(failed("read", &self.spool.path))?;
        Ok(bytes)
    }

    /// Reads the file again to compute its SHA-512.
    pub(super) fn sha512_digest(&self) -> Result<ContentDigest, BlobError> {
        let mut hasher = Sha512Hasher::new();
        let mut file = File::open(&self.spool.path).map_err(failed("open", &self.spool.path))?;
        let mut chunk = vec![0; CHUNK_BYTES];
        loop {
            match file.read(&mut chunk).map_err(failed("read", &self.spool.path))? {
                0 => return Ok(hasher.finish()),
                count => hasher.update(&chunk[..count]),
            }
        }
    }

    /// Commits the file durably as a blob.
    pub(super) fn commit(self) -> Result<Digest, BlobError> {
        let Self { spool, digest, .. } = self;
        let file = File::open(&spool.path).map_err(failed("open", &spool.path))?;
        commit(&file, &spool.path, &spool.directory.join(digest.hex()))?;
        Ok(digest)
    }

    /// Commits files that are already synced.
    pub(super) fn commit_synced(files: Vec<Self>) -> Result<(), BlobError> {
        let Some(directory) = files.first().map(|file| file.spool.directory.clone()) else {
            return Ok(());
        };
        for Self { spool, digest, .. } in files {
            fs::rename(&spool.path, directory.join(digest.hex()))
                .map_err(failed("rename", &spool.path))?;
        }
        bramble_durable::sync_directory(&directory).map_err(failed("write", &directory))
    }
}

/// Syncs `file` and renames it durably.
fn commit(file: &File, from: &Path, to: &Path) -> Result<(), BlobError> {
    file.sync_all().map_err(failed("write", from))?;
    bramble_durable::rename(from, to).map_err(failed("rename", from))
}

#[cfg(test)]
mod tests;
