//! What listings say about snapshots.

use std::{collections::BTreeMap, io};

use bramble_api_types::{json::rfc3339, volume::SnapshotStatus};
use bramble_cluster::{Timestamp, VolumeId};
use bramble_snapshots::Health;

use super::{
    Repository, StoredBackup,
    snapshots::{Scan, Snapshot},
};

/// The volume backups in a target.
#[derive(Debug)]
pub struct DescribedBackups {
    /// The archives and the snapshots.
    pub backups: Vec<StoredBackup>,
    /// The snapshots, by backup name.
    pub snapshots: BTreeMap<String, SnapshotStatus>,
    /// The error of each series whose repository cannot be read.
    pub unreadable: BTreeMap<VolumeId, String>,
}

impl Repository {
    pub(in crate::backup) fn describe(&self) -> io::Result<DescribedBackups> {
        let scan = self.scan()?;
        Ok(DescribedBackups {
            backups: self.list_with(&scan)?,
            snapshots: self.snapshot_statuses(&scan),
            unreadable: scan.unreadable,
        })
    }

    pub(super) fn snapshot_statuses(&self, scan: &Scan) -> BTreeMap<String, SnapshotStatus> {
        let time = |seconds: u64| rfc3339(Timestamp::from_millis(seconds.saturating_mul(1_000)));
        let mut statuses = BTreeMap::new();
        let mut health_by_directory = BTreeMap::<String, Health>::new();
        for (file, Snapshot { repository, record }) in &scan.snapshots {
            // An unreadable record of verifications must not hide the backups.
            let health = health_by_directory.entry(repository.directory()).or_insert_with(|| {
                self.catalog(repository).and_then(|catalog| catalog.health()).unwrap_or_default()
            });
            let verified_at = health.verified_at.filter(|seconds| *seconds >= record.taken_at);
            let status = SnapshotStatus {
                repository: repository.directory(),
                id: record.snapshot.clone(),
                verified_at: verified_at.map(time),
                repository_verified_at: health.verified_at.map(time),
                is_damaged: health.damaged.contains(&record.snapshot),
            };
            statuses.insert(file.clone(), status);
        }
        statuses
    }
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};

    use super::Repository;

    #[test]
    fn a_verification_says_nothing_about_later_snapshots() {
        let target = tempfile::tempdir().unwrap();
        let own = target.path().join(format!("db-{:025}.restic/bramble", 1));
        fs::create_dir_all(own.join("backups")).unwrap();
        for number in 1..=2 {
            File::create(own.join(format!("backups/{number}-{number}00-files-0-{number:064}")))
                .unwrap();
        }
        let health = format!(r#"{{"verified_at": 150, "damaged": ["{:064}"]}}"#, 1);
        fs::write(own.join("health.json"), health).unwrap();
        let repository = Repository::new(File::open(&target).unwrap().into(), None);
        let found = Vec::from_iter(repository.describe().unwrap().snapshots.into_values());
        assert!(found[0].is_damaged && found[0].verified_at.is_some());
        assert!(!found[1].is_damaged && found[1].verified_at.is_none());
        assert_eq!(found[1].repository_verified_at, found[0].verified_at);
    }
}
