//! What listings say about snapshots.

use std::{collections::BTreeMap, io};

use bramble_api_types::{json::rfc3339, volume::SnapshotStatus};
use bramble_cluster::Timestamp;
use bramble_durable::if_exists;

use super::{Repository, StoredBackup};

/// The volume backups in a target.
#[derive(Debug)]
pub struct DescribedBackups {
    /// The archives and the snapshots.
    pub backups: Vec<StoredBackup>,
    /// The snapshots, by backup name.
    pub snapshots: BTreeMap<String, SnapshotStatus>,
}

impl Repository {
    pub(in crate::backup) fn describe(&self) -> io::Result<DescribedBackups> {
        Ok(DescribedBackups { backups: self.list()?, snapshots: self.snapshot_statuses()? })
    }

    pub(super) fn snapshot_statuses(&self) -> io::Result<BTreeMap<String, SnapshotStatus>> {
        let time = |seconds: u64| rfc3339(Timestamp::from_millis(seconds.saturating_mul(1_000)));
        let mut statuses = BTreeMap::new();
        for repository in self.repositories()? {
            let Some(catalog) = if_exists(self.catalog(&repository))? else { continue };
            // An unreadable record of verifications must not hide the backups.
            let health = catalog.health().unwrap_or_default();
            for record in if_exists(catalog.records())?.unwrap_or_default() {
                let verified_at = health.verified_at.filter(|seconds| *seconds >= record.taken_at);
                let status = SnapshotStatus {
                    repository: repository.directory(),
                    id: record.snapshot.clone(),
                    verified_at: verified_at.map(time),
                    repository_verified_at: health.verified_at.map(time),
                    is_damaged: health.damaged.contains(&record.snapshot),
                };
                statuses.insert(repository.backup(&record).to_string(), status);
            }
        }
        Ok(statuses)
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
        let found = Vec::from_iter(repository.snapshot_statuses().unwrap().into_values());
        assert!(found[0].is_damaged && found[0].verified_at.is_some());
        assert!(!found[1].is_damaged && found[1].verified_at.is_none());
        assert_eq!(found[1].repository_verified_at, found[0].verified_at);
    }
}
