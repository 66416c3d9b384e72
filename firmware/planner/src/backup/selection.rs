//! Which backup is the latest of a volume.

use std::collections::BTreeMap;

use bramble_cluster::{BackupName, Labels, RESTORED_FROM_LABEL, VolumeId};

use super::order::newest_first;

/// How many origins a restored volume remembers.
const ORIGINS_MAX: usize = 8;

/// A stored backup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Candidate {
    /// Its file name.
    pub name: BackupName,
    /// Identifies its directory. Sequence numbers are comparable only within one.
    pub location: String,
    /// Its size.
    pub bytes: u64,
    /// Whether it has the data of a revision that was rolled back.
    pub is_rolled_back: bool,
    /// Whether its volume was removed or replaced.
    pub is_orphaned: bool,
    /// Whether it is in a repository, so that its size is that of its files without compression.
    pub is_snapshot: bool,
    /// Whether some of its files cannot be restored.
    pub is_damaged: bool,
}

/// Where a restored volume's data came from: backup file names and volume ids, most recent first.
/// It is stored in a label, so the cluster still knows it when the volume's node is lost.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Lineage(Vec<String>);

impl Lineage {
    /// Reads a volume's lineage.
    pub fn of(labels: &Labels) -> Self {
        let origins = labels.get(RESTORED_FROM_LABEL).into_iter().flat_map(|it| it.split(','));
        Self(origins.map(str::to_owned).collect())
    }

    /// Records in `labels` that a volume replaces another, was filled from a backup, or both.
    pub fn extend(labels: &mut Labels, replaces: Option<VolumeId>, backup: Option<&BackupName>) {
        let new = [backup.map(ToString::to_string), replaces.map(|id| id.to_string())];
        let mut origins: Vec<String> = new.into_iter().flatten().collect();
        let mut older = Self::of(labels).0;
        older.retain(|origin| !origins.contains(origin));
        origins.extend(older);
        origins.truncate(ORIGINS_MAX);
        if !origins.is_empty() {
            labels.insert(RESTORED_FROM_LABEL.to_owned(), origins.join(","));
        }
    }

    /// The stored backup that the volume was last filled from.
    pub fn last_backup(&self) -> Option<BackupName> {
        BackupName::parse(self.0.first()?)
    }

    /// Whether an origin is `volume` or one of its backups.
    pub(super) fn mentions(&self, volume: VolumeId) -> bool {
        self.0.iter().any(|origin| origin.contains(&volume.to_string()))
    }

    /// Whether the volume was restored in place of `volume`.
    pub fn includes(&self, volume: VolumeId) -> bool {
        self.0.contains(&volume.to_string())
    }
}

/// The index of a volume's newest backup or, if it has none yet, of the one it descends from.
/// Backups of other volumes with the same name never qualify, nor do those that were rolled back.
pub fn latest(stored: &[Candidate], volume: VolumeId, lineage: &Lineage) -> Option<usize> {
    newest(stored, volume).or_else(|| {
        lineage.0.iter().find_map(|origin| match BackupName::parse(origin) {
            Some(name) => stored.iter().position(|candidate| candidate.name == name),
            None => newest(stored, origin.parse().ok()?),
        })
    })
}

/// [`latest`] for a volume or bind mount. The names of a bind mount's backups carry another id, which
/// changes with its directory, so `is_own` says which indexes the cluster attributes to the volume.
pub fn latest_of(
    stored: &[Candidate],
    volume: Option<VolumeId>,
    lineage: &Lineage,
    is_own: &dyn Fn(usize) -> bool,
) -> Option<usize> {
    let own = stored.iter().enumerate().filter(|(index, _)| is_own(*index));
    let series = own.filter_map(|(_, it)| it.name.volume).rfind(|series| Some(*series) != volume);
    latest(stored, series.or(volume)?, lineage)
}

fn newest(stored: &[Candidate], volume: VolumeId) -> Option<usize> {
    let mut by_location = BTreeMap::<&str, Vec<usize>>::new();
    for (index, Candidate { name, location, is_rolled_back, .. }) in stored.iter().enumerate() {
        if name.volume == Some(volume) && !is_rolled_back {
            by_location.entry(location.as_str()).or_default().push(index);
        }
    }
    let newest = by_location.into_values().filter_map(|indexes| {
        let find =
            |name: &BackupName| indexes.iter().copied().rfind(|index| stored[*index].name == *name);
        let names = Vec::from_iter(indexes.iter().map(|index| stored[*index].name.clone()));
        let ordered =
            newest_first(names, |name| find(name).is_some_and(|index| stored[index].is_snapshot));
        find(ordered.first()?)
    });
    newest.max_by_key(|index| stored[*index].name.taken_at)
}
