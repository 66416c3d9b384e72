//! The periods whose data a rollback has rejected. They follow from the cluster's recent operations.

use bramble_cluster::{
    BackupHistory, BackupName, ClusterState, Labels, Timestamp, VolumeId,
    operation::{Operation, RestorePart, RestoreSource},
};
use serde::{Deserialize, Serialize};

/// The entry of a backup rule with the end of the volume's last rollback, in milliseconds.
pub(super) const ROLLED_BACK_KEY: &str = "rolled-back";

/// The rollbacks with data that still stand.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Rollbacks(Vec<Period>);

/// The time in which a volume belonged to a rejected revision.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct Period {
    name: String,
    volume: Option<String>,
    checkpoint_at: Timestamp,
    rejected_at: Timestamp,
    finished_at: Timestamp,
}

impl Rollbacks {
    /// Reads them from the state. Failed trials do not count, because backups wait during a trial.
    pub fn of(state: &ClusterState) -> Self {
        Self::among(state.operations())
    }

    pub(super) fn among<'a>(operations: impl Iterator<Item = &'a Operation>) -> Self {
        let succeeded = Vec::from_iter(
            operations.filter(|operation| !operation.is_locking() && operation.error.is_none()),
        );
        let mut periods = Vec::new();
        for (index, operation) in succeeded.iter().enumerate() {
            let rollback = operation.update().filter(|work| work.checkpoint != operation.id);
            let Some(work) = rollback else { continue };
            let checkpoint = work.checkpoint.to_string();
            for part in work.parts.iter().filter(|part| part.is_copied()) {
                let period = Period {
                    name: part.name.clone(),
                    volume: part.existing.map(|id| id.to_string()),
                    checkpoint_at: work.taken_at,
                    rejected_at: operation.created_at,
                    finished_at: operation.updated_at,
                };
                let mut later = succeeded[index + 1..].iter().flat_map(|other| other.parts());
                if !later.any(|restored| period.returns_with(restored, &checkpoint)) {
                    periods.push(period);
                }
            }
        }
        Self(periods)
    }

    /// Whether the data that a volume had at a time was rolled back. `name` may be a backup's stem.
    pub fn rejects(&self, name: &str, volume: Option<VolumeId>, at: Timestamp) -> bool {
        self.0.iter().any(|period| period.is_about(name, volume) && period.contains(at))
    }

    /// Whether a stored backup has data that was rolled back.
    pub fn rejects_file(&self, file: &BackupName) -> bool {
        self.rejects(&file.stem, file.volume, file.taken_at)
    }

    /// When the last rollback of a volume ended.
    pub fn last(&self, name: &str, volume: Option<VolumeId>) -> Option<Timestamp> {
        self.0.iter().rfind(|period| period.is_about(name, volume)).map(|period| period.finished_at)
    }
}

impl Period {
    /// A bind mount is matched by its path, because its backups carry the ID of a series.
    fn is_about(&self, name: &str, volume: Option<VolumeId>) -> bool {
        if self.name.starts_with('/') {
            return self.name == name || BackupName::stem_of(&self.name) == name;
        }
        volume.is_some_and(|id| self.volume == Some(id.to_string()))
    }

    fn contains(&self, at: Timestamp) -> bool {
        self.checkpoint_at < at && at <= self.rejected_at
    }

    /// Whether a restore has brought the rejected data back, from a backup or the trash. An item's key
    /// starts with the end of its checkpoint's ID.
    fn returns_with(&self, part: &RestorePart, checkpoint: &str) -> bool {
        part.name == self.name
            && match &part.source {
                RestoreSource::Trash { key, .. } => {
                    key.split_once('-').is_some_and(|(entry, _)| checkpoint.ends_with(entry))
                }
                source => source.backup_name().is_some_and(|file| self.contains(file.taken_at)),
            }
    }
}

/// Whether a volume with this rule was rolled back after its last backup attempt. A node whose clock
/// is behind waits, because its backup would seem to be from before the rollback.
pub fn needs_backup(rule: &Labels, history: &BackupHistory, now: Timestamp) -> bool {
    let millis = rule.get(ROLLED_BACK_KEY).and_then(|text| text.parse().ok());
    millis
        .map(Timestamp::from_millis)
        .is_some_and(|at| history.attempted_at < Some(at) && at <= now)
}
