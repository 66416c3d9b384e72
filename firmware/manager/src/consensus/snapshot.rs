//! Snapshots: the whole state in one file, which replaces the log before it.
//!
//! ```text
//! snapshot = "BRSNAP", version: u16 (1), checksum: u32, body      (little endian)
//! body     = Snapshot                                             (postcard)
//! ```
//! There is one file, replaced by an atomic rename after a flush. It is encrypted with the node's
//! own key, so managers send each other its decrypted content.

use std::{
    fs::{self, File},
    io::{self, Write},
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use bramble_cluster::{ClusterState, Timestamp};
use bramble_peering::{DiskKey, SEAL_BYTES};
use serde::{Deserialize, Serialize};

use crate::consensus::types::{
    AppliedMembership, LogId, Position, RaftMembership, SnapshotMeta, VoterSets,
};

/// Maximum snapshot size. The state's limits keep real snapshots far smaller.
pub(crate) const SNAPSHOT_BYTES: u64 = 256 * 1024 * 1024;

const MAGIC: [u8; 8] = *b"BRSNAP\x01\x00";
/// The version-independent prefix of the magic number.
const MAGIC_PREFIX: &[u8] = b"BRSNAP";
const HEADER_BYTES: usize = MAGIC.len() + 4;
const NAME: &str = "snapshot";

/// The result of applying the log up to a position.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SnapshotContents {
    /// The log position and membership.
    pub(crate) head: SnapshotHeader,
    /// The cluster's state.
    pub(crate) state: Arc<ClusterState>,
}

/// Snapshot metadata.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SnapshotHeader {
    /// The last entry that the snapshot includes.
    pub(crate) applied: Option<Position>,
    /// The position of the membership entry.
    pub(crate) voters_since: Option<Position>,
    /// The Raft membership.
    pub(crate) voters: VoterSets,
    /// The timestamp of the last entry.
    pub(crate) at: Timestamp,
}

/// The body of the file.
#[derive(Serialize, Deserialize)]
struct Body {
    head: SnapshotHeader,
    /// The state in the separately versioned encoding of `cluster`.
    state: Vec<u8>,
}

/// Why a snapshot cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// A file system operation failed.
    #[error("cannot {action} {}", path.display())]
    File {
        /// The operation that failed.
        action: &'static str,
        /// The path.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// Newer firmware wrote the snapshot.
    #[error("the snapshot was written by a newer version and was left unchanged: update this node")]
    Newer,
    /// The snapshot is corrupt.
    #[error("the snapshot is corrupt: {reason}")]
    Damaged {
        /// The cause.
        reason: String,
    },
}

impl From<SnapshotError> for io::Error {
    fn from(error: SnapshotError) -> Self {
        Self::other(error)
    }
}

/// A snapshot's bytes, in memory or on disk.
#[derive(Debug, Clone)]
pub(crate) struct SnapshotFile {
    bytes: u64,
    source: Source,
}

#[derive(Debug, Clone)]
enum Source {
    /// An open file: it can be read even after a newer one replaced it.
    Disk {
        file: Arc<File>,
        /// For error messages.
        path: PathBuf,
        key: DiskKey,
    },
    /// Bytes received from another manager.
    Received(Arc<[u8]>),
}

impl SnapshotFile {
    /// Wraps an open, encrypted snapshot file.
    fn open(file: File, path: PathBuf, key: DiskKey) -> io::Result<Self> {
        let bytes = file.metadata()?.len().saturating_sub(SEAL_BYTES as u64);
        Ok(Self { bytes, source: Source::Disk { file: Arc::new(file), path, key } })
    }

    /// The bytes that another manager sent.
    pub(crate) fn received(bytes: Vec<u8>) -> Self {
        Self { bytes: bytes.len() as u64, source: Source::Received(bytes.into()) }
    }

    /// The decrypted length.
    pub(crate) fn len(&self) -> u64 {
        self.bytes
    }

    /// Returns the decrypted bytes. An I/O error is not reported as corruption.
    pub(crate) fn bytes(&self) -> Result<Arc<[u8]>, SnapshotError> {
        if self.bytes > SNAPSHOT_BYTES {
            let reason = format!("{} bytes exceeds the size limit", self.bytes);
            return Err(SnapshotError::Damaged { reason });
        }
        let (file, path, key) = match &self.source {
            Source::Disk { file, path, key } => (file, path, key),
            Source::Received(bytes) => return Ok(Arc::clone(bytes)),
        };
        let length = usize::try_from(self.bytes).unwrap_or(usize::MAX);
        let mut ciphertext = vec![0; length.saturating_add(SEAL_BYTES)];
        file.read_exact_at(&mut ciphertext, 0).map_err(|source| SnapshotError::File {
            action: "read",
            path: path.clone(),
            source,
        })?;
        let opened = key
            .open(MAGIC_PREFIX, &ciphertext)
            .ok_or_else(|| SnapshotError::Damaged { reason: "decryption failed".to_owned() })?;
        Ok(opened.into())
    }

    /// Reads and decodes the snapshot.
    pub(crate) fn read(&self) -> Result<SnapshotContents, SnapshotError> {
        decode(&self.bytes()?)
    }
}

/// The snapshot of a node, on its disk.
#[derive(Debug)]
pub(crate) struct SnapshotDirectory {
    directory: PathBuf,
    key: DiskKey,
    current: Mutex<Option<(SnapshotHeader, SnapshotFile)>>,
    /// Held during a save. `current` is not, because the consensus runtime reads it.
    saving: Mutex<()>,
}

impl SnapshotDirectory {
    /// Opens the directory, removes unfinished files and reads the snapshot, if any.
    pub(crate) fn open(
        directory: &Path,
        key: &DiskKey,
    ) -> Result<(Self, Option<SnapshotContents>), SnapshotError> {
        let with_current = |current| Self {
            directory: directory.to_owned(),
            key: key.clone(),
            current: Mutex::new(current),
            saving: Mutex::new(()),
        };
        let failed = |action, path: &Path| {
            let path = path.to_owned();
            move |source| SnapshotError::File { action, path, source }
        };
        fs::create_dir_all(directory).map_err(failed("create", directory))?;
        for entry in fs::read_dir(directory).map_err(failed("list", directory))? {
            let path = entry.map_err(failed("list", directory))?.path();
            if path.file_name().is_some_and(|name| name != NAME) && path.is_file() {
                fs::remove_file(&path).map_err(failed("remove", &path))?;
            }
        }
        let path = directory.join(NAME);
        let file = match File::open(&path) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Ok((with_current(None), None));
            }
            Err(source) => return Err(failed("open", &path)(source)),
        };
        let file = SnapshotFile::open(file, path.clone(), key.clone());
        let file = file.map_err(failed("read", &path))?;
        let image = file.read()?;
        Ok((with_current(Some((image.head.clone(), file))), Some(image)))
    }

    /// The snapshot, if there is one.
    pub(crate) fn current(&self) -> Option<(SnapshotHeader, SnapshotFile)> {
        self.lock().clone()
    }

    /// Durably saves `image` as the snapshot, unless the current one is at least as new.
    pub(crate) fn save(
        &self,
        image: &SnapshotContents,
    ) -> Result<(SnapshotHeader, SnapshotFile), SnapshotError> {
        let bytes = self.key.seal(MAGIC_PREFIX, &encode(image)?);
        let path = self.directory.join(NAME);
        let failed = |action| {
            let path = path.clone();
            move |source| SnapshotError::File { action, path, source }
        };
        let _saving = self.saving.lock().unwrap_or_else(PoisonError::into_inner);
        // Also keeps the replaced file open until the end: closing it frees its blocks.
        let current = self.current();
        if let Some((head, file)) =
            current.as_ref().filter(|(it, _)| it.applied >= image.head.applied)
        {
            return Ok((head.clone(), file.clone()));
        }
        let mut pending = bramble_durable::PendingFile::create(&path).map_err(failed("create"))?;
        pending.write_all(&bytes).map_err(failed("write"))?;
        let file = pending.file().try_clone().map_err(failed("open"))?;
        pending.commit().map_err(failed("flush"))?;
        let file = SnapshotFile::open(file, path.clone(), self.key.clone());
        let file = file.map_err(failed("read"))?;
        Ok(self.lock().insert((image.head.clone(), file)).clone())
    }

    fn lock(&self) -> MutexGuard<'_, Option<(SnapshotHeader, SnapshotFile)>> {
        self.current.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Copies the snapshot, if any, to another directory under a new key.
pub(crate) fn reencrypt(
    from: &Path,
    to: &Path,
    (old, new): (&DiskKey, &DiskKey),
) -> Result<(), SnapshotError> {
    let (snapshots, _) = SnapshotDirectory::open(from, old)?;
    let Some((_, file)) = snapshots.current() else { return Ok(()) };
    let (bytes, path) = (new.seal(MAGIC_PREFIX, &file.bytes()?), to.join(NAME));
    bramble_durable::write(&path, &bytes).map_err(|source| SnapshotError::File {
        action: "write",
        path: path.clone(),
        source,
    })
}

impl SnapshotHeader {
    /// Converts to openraft's metadata.
    pub(crate) fn meta(&self) -> io::Result<SnapshotMeta> {
        let membership = RaftMembership::try_from(self.voters.clone())?;
        Ok(SnapshotMeta {
            last_log_id: self.applied.map(LogId::from),
            last_membership: AppliedMembership::new(self.voters_since.map(LogId::from), membership),
        })
    }
}

fn encode(image: &SnapshotContents) -> Result<Vec<u8>, SnapshotError> {
    let state = bramble_cluster::snapshot::encode(&image.state);
    frame(&Body { head: image.head.clone(), state })
}

fn frame(body: &Body) -> Result<Vec<u8>, SnapshotError> {
    let body = postcard::to_vec(body)
        .map_err(|error| SnapshotError::Damaged { reason: error.to_string() })?;
    Ok([&MAGIC, crc32fast::hash(&body).to_le_bytes().as_slice(), &body].concat())
}

fn decode(bytes: &[u8]) -> Result<SnapshotContents, SnapshotError> {
    let corrupt = |reason: &str| SnapshotError::Damaged { reason: reason.to_owned() };
    let (head, body) =
        bytes.split_at_checked(HEADER_BYTES).ok_or_else(|| corrupt("the file is truncated"))?;
    let (magic, checksum) = head.split_at(MAGIC.len());
    if magic != MAGIC {
        let is_newer = magic.starts_with(MAGIC_PREFIX);
        return Err(if is_newer {
            SnapshotError::Newer
        } else {
            corrupt("unrecognized file format")
        });
    }
    if checksum != crc32fast::hash(body).to_le_bytes() {
        return Err(corrupt("checksum mismatch"));
    }
    let body: Body = postcard::from_bytes(body).map_err(|_| corrupt("invalid encoding"))?;
    let state = decode_state(&body.state)?;
    body.head.meta().map_err(|error| corrupt(&error.to_string()))?;
    Ok(SnapshotContents { head: body.head, state: Arc::new(state) })
}

fn decode_state(bytes: &[u8]) -> Result<ClusterState, SnapshotError> {
    use bramble_cluster::{chain, format::FormatError, snapshot::DecodeError};
    bramble_cluster::snapshot::decode(bytes).map_err(|error| match error {
        DecodeError::Format(FormatError::Newer(_)) => SnapshotError::Newer,
        error => SnapshotError::Damaged { reason: chain(&error) },
    })
}

#[cfg(test)]
mod tests;
