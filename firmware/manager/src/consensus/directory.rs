//! The consensus directory: the log, the snapshot, the catch-up marker and the autolock file.

use std::{fs, io, path::Path, sync::Arc};

use bramble_cluster::NodeId;
use bramble_peering::DiskKey;
use rustix::fs::{CWD, RenameFlags, renameat_with};

use super::{
    error::StartError,
    lock_file::{self, LockFile},
    log::{
        Log, LogError,
        segment::{self, sync_directory},
    },
    snapshot::{self, SnapshotDirectory},
    types::Position,
};

pub(super) const LOG_DIRECTORY: &str = "log";
pub(super) const SNAPSHOT_DIRECTORY: &str = "snapshot";
/// A marker that exists while this node receives the log from its beginning.
pub(super) const CATCH_UP_FILE: &str = "filling";
/// Names a member of the forced new cluster for which the log was discarded. Without it, a former
/// sole voter that restarts before it has rejoined would conclude that its log is lost.
pub(super) const SUCCESSOR_FILE: &str = "successor";

/// The extension of the staging directory during re-encryption.
const STAGING_EXTENSION: &str = "anew";

/// The contents of an opened directory.
pub(super) struct OpenedStorage {
    pub(super) log: Arc<Log>,
    pub(super) snapshots: Arc<SnapshotDirectory>,
    pub(super) image: Option<snapshot::SnapshotContents>,
    /// Whether the log is still catching up; see [`voters`](super::voters).
    pub(super) is_catching_up: bool,
}

pub(super) fn open(
    directory: &Path,
    node: NodeId,
    key: &DiskKey,
) -> Result<OpenedStorage, StartError> {
    let log = Log::open(&directory.join(LOG_DIRECTORY), node, key)?;
    let (snapshots, image) = SnapshotDirectory::open(&directory.join(SNAPSHOT_DIRECTORY), key)?;
    let (purged, last) = log.bounds();
    if !is_consistent(purged, last, image.as_ref().and_then(|image| image.head.applied)) {
        return Err(StartError::Inconsistent);
    }
    let path = directory.join(SUCCESSOR_FILE);
    if last.is_some() && exists(&path)? {
        let removed = bramble_durable::remove_file(&path);
        removed.map_err(|source| LogError::File { action: "remove", path, source })?;
    }
    let is_catching_up = exists(&directory.join(CATCH_UP_FILE))?;
    Ok(OpenedStorage { log: Arc::new(log), snapshots: Arc::new(snapshots), image, is_catching_up })
}

/// Whether a log with the entries after `purged` up to `last` continues the snapshot at `applied`,
/// or is superseded by it. openraft rejects the same cases, but its error is indistinguishable from
/// an I/O failure (`StorageHelper::get_initial_state`).
pub(super) fn is_consistent(
    purged: Option<Position>,
    last: Option<Position>,
    applied: Option<Position>,
) -> bool {
    let index = |position: Option<Position>| position.map(|position| position.index);
    let is_behind = last < applied;
    purged <= applied && !(is_behind && index(last) >= index(applied))
}

/// Whether the directory holds any entries, as opposed to only a vote.
pub(super) fn has_log(directory: &Path, node: NodeId, key: &DiskKey) -> Result<bool, StartError> {
    let directory = directory.join(LOG_DIRECTORY);
    Ok(exists(&directory)? && Log::has_entries(&directory, node, key)?)
}

/// Whether the path exists. An I/O error is not treated as absence.
pub(super) fn exists(path: &Path) -> Result<bool, LogError> {
    let file_error = |source| LogError::File { action: "check for", path: path.to_owned(), source };
    path.try_exists().map_err(file_error)
}

/// Reads the autolock file, if any, and cleans up after an interrupted re-encryption.
pub(super) fn lock(directory: &Path) -> Result<Option<LockFile>, LogError> {
    remove(&directory.with_extension(STAGING_EXTENSION))?;
    lock_file::read(directory)
}

/// Atomically re-encrypts the log and snapshot and replaces or removes the autolock file. Both must
/// be closed.
pub(super) fn reencrypt(
    directory: &Path,
    (old, new): &(DiskKey, DiskKey),
    lock: Option<&[u8]>,
) -> Result<(), StartError> {
    let staging = directory.with_extension(STAGING_EXTENSION);
    remove(&staging)?;
    for part in [LOG_DIRECTORY, SNAPSHOT_DIRECTORY] {
        for directory in [directory.join(part), staging.join(part)] {
            let file_error =
                |source| LogError::File { action: "make", path: directory.clone(), source };
            fs::create_dir_all(&directory).map_err(file_error)?;
        }
    }
    let parts = |part: &str| (directory.join(part), staging.join(part));
    let ((log, new_log), (snapshot, new_snapshot)) =
        (parts(LOG_DIRECTORY), parts(SNAPSHOT_DIRECTORY));
    segment::reencrypt(&log, &new_log, (old, new))?;
    snapshot::reencrypt(&snapshot, &new_snapshot, (old, new))?;
    if let Some(lock) = lock {
        lock_file::write(&staging, lock)?;
    }
    for path in [&new_log, &new_snapshot, &staging] {
        sync_directory(path)?;
    }
    let file_error =
        |source| LogError::File { action: "replace", path: directory.to_owned(), source };
    let exchanged = renameat_with(CWD, staging.as_path(), CWD, directory, RenameFlags::EXCHANGE);
    exchanged.map_err(|error| file_error(error.into()))?;
    if let Some(parent) = directory.parent() {
        sync_directory(parent)?;
    }
    Ok(remove(&staging)?)
}

/// Removes a directory recursively if it exists.
pub(super) fn remove(directory: &Path) -> Result<(), LogError> {
    match fs::remove_dir_all(directory) {
        Err(source) if source.kind() != io::ErrorKind::NotFound => {
            Err(LogError::File { action: "remove", path: directory.to_owned(), source })
        }
        _ => Ok(()),
    }
}

/// Deletes the log and snapshot but keeps the vote.
pub(super) fn delete_log(directory: &Path, node: NodeId, key: &DiskKey) -> Result<(), LogError> {
    // The log goes first, because a purged log cannot be opened without its snapshot.
    Log::clear_entries(&directory.join(LOG_DIRECTORY), node, key)?;
    remove(&directory.join(SNAPSHOT_DIRECTORY))
}

/// Saves a snapshot that lies beyond the whole log, and closes the log. The next start purges it.
pub(super) fn restart_from_snapshot(
    directory: &Path,
    opened: OpenedStorage,
    image: &snapshot::SnapshotContents,
) -> Result<(), StartError> {
    opened.snapshots.save(image)?;
    if opened.is_catching_up {
        let path = directory.join(CATCH_UP_FILE);
        end_catch_up(directory).map_err(|source| LogError::File {
            action: "remove",
            path,
            source,
        })?;
    }
    // The mark must not return after a power cut: it would keep the only voter from campaigning.
    Ok(sync_directory(directory)?)
}

/// Durably marks the log as catching up.
pub(super) fn begin_catch_up(directory: &Path) -> Result<(), LogError> {
    let path = directory.join(CATCH_UP_FILE);
    let file_error = |source| LogError::File { action: "make", path: path.clone(), source };
    bramble_durable::create_dir_all(directory).map_err(file_error)?;
    bramble_durable::write(&path, b"").map_err(file_error)
}

/// Removes the catch-up marker. If a power cut undoes this, it is simply repeated.
pub(super) fn end_catch_up(directory: &Path) -> io::Result<()> {
    fs::remove_file(directory.join(CATCH_UP_FILE))
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(term: u64, index: u64) -> Option<Position> {
        Some(Position { term, index })
    }

    #[test]
    fn an_inaccessible_log_is_neither_lost_nor_corrupt() {
        let directory = tempfile::tempdir().unwrap();
        let log = directory.path().join(LOG_DIRECTORY);
        std::os::unix::fs::symlink(&log, &log).expect("a link to itself");
        let key = DiskKey::derive(b"node key");
        let error = has_log(directory.path(), NodeId::default(), &key);
        let error = error.expect_err("the log is inaccessible");
        assert!(!error.is_corruption(), "{error}");
    }

    #[test]
    fn a_log_that_continues_its_snapshot_fits() {
        assert!(is_consistent(None, None, None), "a new node's log");
        assert!(is_consistent(None, at(1, 9), None), "nothing was replaced yet");
        assert!(is_consistent(at(1, 5), at(1, 9), at(1, 5)));
        assert!(is_consistent(at(1, 3), at(1, 9), at(1, 5)), "power cut after a snapshot");
        assert!(is_consistent(None, at(1, 9), at(2, 20)), "power cut after a leader's snapshot");
    }

    #[test]
    fn a_log_that_begins_after_its_snapshot_or_contradicts_it_does_not_fit() {
        assert!(!is_consistent(at(1, 5), at(1, 9), None), "the snapshot is gone");
        assert!(!is_consistent(at(1, 5), at(1, 9), at(1, 4)), "the snapshot is an old one");
        assert!(!is_consistent(None, at(1, 20), at(2, 20)), "conflicting entries at one index");
        assert!(!is_consistent(None, at(1, 30), at(2, 20)), "a tail that no quorum agreed to");
    }
}
