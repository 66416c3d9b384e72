//! The periods whose data a rollback has rejected. They follow from the cluster's recent operations.

use std::collections::BTreeMap;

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
                periods.extend(period.after(&succeeded[index + 1..], &checkpoint));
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
        let own = self.0.iter().filter(|period| period.is_about(name, volume));
        own.map(|period| period.finished_at).max()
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

    /// The periods that stand after the `later` operations: none if the rejected data is back, and
    /// otherwise this one and each in which it was back for a while.
    fn after(&self, later: &[&Operation], checkpoint: &str) -> Vec<Self> {
        let mut periods = vec![self.clone()];
        // Whether the trash entry of each operation has the rejected data.
        let mut entries = BTreeMap::from([(checkpoint.to_owned(), true)]);
        let mut returned_at: Option<Timestamp> = None;
        for operation in later {
            let part = operation.parts().iter().find(|part| part.name == self.name);
            let Some(part) = part else { continue };
            let is_rejected = restores_rejected(part, &periods, &entries);
            entries.insert(operation.id.to_string(), returned_at.is_some());
            match is_rejected {
                Some(true) => returned_at = returned_at.or(Some(operation.created_at)),
                Some(false) => periods.extend(returned_at.take().map(|checkpoint_at| Self {
                    checkpoint_at,
                    rejected_at: operation.created_at,
                    finished_at: operation.updated_at,
                    ..self.clone()
                })),
                None => {}
            }
        }
        if returned_at.is_some() { Vec::new() } else { periods }
    }
}

/// Whether a part restores rejected data, if that is known. An item's key starts with the end of
/// its operation's ID.
fn restores_rejected(
    part: &RestorePart,
    periods: &[Period],
    entries: &BTreeMap<String, bool>,
) -> Option<bool> {
    if let RestoreSource::Trash { key, .. } = &part.source {
        let entry = key.split_once('-')?.0;
        return entries
            .iter()
            .find_map(|(id, is_rejected)| id.ends_with(entry).then_some(*is_rejected));
    }
    let file = part.source.backup_name()?;
    periods.iter().any(|period| period.contains(file.taken_at)).then_some(true)
}

/// Whether a volume with this rule was rolled back after its last backup attempt. A node whose clock
/// is behind waits, because its backup would seem to be from before the rollback.
pub fn needs_backup(rule: &Labels, history: &BackupHistory, now: Timestamp) -> bool {
    let millis = rule.get(ROLLED_BACK_KEY).and_then(|text| text.parse().ok());
    millis
        .map(Timestamp::from_millis)
        .is_some_and(|at| history.attempted_at < Some(at) && at <= now)
}
