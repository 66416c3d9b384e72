//! Assignment state that survives a daemon restart: small files in the run directory (tmpfs).

use std::{
    fs,
    io::{self, Write},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
};

use bramble_cluster::{Assignment, ClusterId, Content, NetworkMap, Timestamp, format};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::task_tracker::FailedStart;

/// The state files for one cluster.
#[derive(Debug)]
pub(super) struct Record {
    cluster: ClusterId,
    assignment: PathBuf,
    confirmed_at: PathBuf,
    map: PathBuf,
    failed_starts: PathBuf,
}

/// The format of each file. Another cluster's files are ignored.
#[derive(Debug, Serialize, Deserialize)]
struct Stored<T> {
    cluster: ClusterId,
    value: T,
}

/// A record could not be written.
#[derive(Debug, thiserror::Error)]
#[error("failed to write {}", path.display())]
pub(super) struct SaveError {
    path: PathBuf,
    #[source]
    source: io::Error,
}

impl Record {
    pub(super) fn new(run_dir: &Path, cluster: ClusterId) -> Self {
        Self {
            cluster,
            assignment: run_dir.join("assignment"),
            confirmed_at: run_dir.join("confirmed-at"),
            map: run_dir.join("network-map"),
            failed_starts: run_dir.join("refusals"),
        }
    }

    pub(super) fn assignment(&self) -> Option<Assignment> {
        self.read(&self.assignment)
    }

    pub(super) fn confirmed_at(&self) -> Option<Timestamp> {
        self.read(&self.confirmed_at)
    }

    pub(super) fn map(&self) -> Option<NetworkMap> {
        self.read(&self.map)
    }

    pub(super) fn failed_starts(&self) -> Option<Vec<FailedStart>> {
        self.read(&self.failed_starts)
    }

    pub(super) fn save_failed_starts(
        &self,
        failed_starts: &[FailedStart],
    ) -> Result<(), SaveError> {
        self.write(&self.failed_starts, &failed_starts)
    }

    pub(super) fn save_map(&self, map: &NetworkMap) -> Result<(), SaveError> {
        self.write(&self.map, map)
    }

    /// Omits secrets, configs and registry credentials. Tasks that need them wait for the leader.
    pub(super) fn save_assignment(&self, assignment: &Assignment) -> Result<(), SaveError> {
        let Assignment { generation, mut tasks, .. } = assignment.clone();
        tasks.iter_mut().for_each(|task| task.registry_login = Content::default());
        self.write(&self.assignment, &Assignment { generation, tasks, ..Assignment::default() })
    }

    pub(super) fn save_confirmed_at(&self, at: Timestamp) -> Result<(), SaveError> {
        self.write(&self.confirmed_at, &at)
    }

    /// Returns `None` if the file is missing, corrupt or from another cluster.
    fn read<T: DeserializeOwned>(&self, path: &Path) -> Option<T> {
        let bytes = fs::read(path).ok()?;
        match format::decode(&bytes) {
            Ok(Stored { cluster, value }) if cluster == self.cluster => Some(value),
            Ok(_) => None,
            Err(error) => {
                tracing::warn!(path = %path.display(), %error, "ignoring a corrupt record");
                None
            }
        }
    }

    /// Replaces the file atomically, so that a crash leaves the old version.
    fn write<T: Serialize>(&self, path: &Path, value: &T) -> Result<(), SaveError> {
        let fail = |source| SaveError { path: path.to_owned(), source };
        let bytes = format::encode(&Stored { cluster: self.cluster, value });
        let new = path.with_extension("new");
        // The map holds the keys of encrypted backups.
        let file =
            fs::OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&new);
        let written = file.and_then(|mut file| file.write_all(&bytes));
        written.and_then(|()| fs::rename(&new, path)).map_err(fail)
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    #[test]
    fn only_its_owner_can_read_the_saved_map() {
        let directory = tempfile::tempdir().unwrap();
        let record = Record::new(directory.path(), ClusterId::from_random(1));
        record.save_map(&NetworkMap::default()).unwrap();
        assert_eq!(record.map(), Some(NetworkMap::default()));
        assert_eq!(fs::metadata(&record.map).unwrap().mode() & 0o777, 0o600);
    }
}
