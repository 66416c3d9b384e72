//! Retention within one directory.

mod shrinkage;
#[cfg(test)]
mod tests;
mod tiers;

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use bramble_cluster::{BackupKind, BackupName, Retention, Timestamp, VolumeId};

pub use self::shrinkage::Shrinkage;
use self::tiers::{Entry, select};
use super::order::newest_first;

/// How many backups [`Listing::thinned`] gives up at a time.
const THINNING_STEP: usize = 3;
/// For each of these, thinning spares the newest backup that is so much older than the newest of all.
/// The rewrite that has filled a target may be what the administrator needs to undo.
const SPARED_AGES: [Duration; 2] =
    [Duration::from_secs(24 * 3_600), Duration::from_secs(7 * 24 * 3_600)];
/// How many stack backups with both archives and snapshots tiers keep. More would multiply the full
/// copies of a volume that has the default count.
const MIXED_BACKUPS: usize = 7;

/// The contents of a directory, as retention sees them.
#[derive(Debug, Clone, Default)]
pub struct Listing {
    /// The size of each file and snapshot, by name.
    pub sizes: BTreeMap<String, u64>,
    /// The names that stand for snapshots, whose sizes are not compressed.
    pub snapshots: BTreeSet<String>,
    /// The stack backups.
    pub records: Vec<StackRecord>,
    /// The large backups whose smaller successors the administrator has accepted.
    pub accepted: Vec<BackupName>,
    /// The volumes whose snapshots could not be listed. Nothing that depends on those expires.
    pub unreadable: BTreeSet<VolumeId>,
}

/// A stack backup, as retention sees it.
#[derive(Debug, Clone)]
pub struct StackRecord {
    /// The file name of its manifest.
    pub manifest: String,
    /// The stack.
    pub stack: String,
    /// Orders the stack's backups.
    pub sequence: u64,
    /// The volume files and images that it needs.
    pub files: BTreeSet<String>,
}

impl StackRecord {
    fn backups(&self) -> impl Iterator<Item = BackupName> {
        self.files.iter().filter_map(|file| BackupName::parse(file))
    }

    fn volumes(&self) -> BTreeSet<VolumeId> {
        self.backups().filter_map(|name| name.volume).collect()
    }

    /// One time for all of its volumes, whose nodes' clocks may be in different hours.
    fn taken_at(&self) -> Timestamp {
        self.backups().map(|name| name.taken_at).min().unwrap_or_default()
    }
}

impl Listing {
    /// The backups that a volume's retention deletes. The newest always remains. Legacy files never
    /// expire, because they do not record which volume wrote them.
    pub fn expired(&self, volume: VolumeId, keep: Retention) -> Vec<String> {
        let mut files = self.surplus(volume, keep);
        files.retain(|file| self.records.iter().all(|record| !record.files.contains(file)));
        files
    }

    /// The files that a stack's retention deletes. Manifests come first, so that an interruption
    /// breaks no backup.
    pub fn expired_of_stack(&self, stack: &str, keep: Retention) -> Vec<String> {
        let records = self.surplus_records(stack, keep);
        let volumes = BTreeSet::from_iter(records.iter().flat_map(|record| record.volumes()));
        // A volume that has moved to another node has no newer files in this directory.
        let old =
            BTreeSet::from_iter(volumes.into_iter().flat_map(|volume| self.surplus(volume, keep)));
        let mut files = self.released(&records);
        files.retain(|file| volume_of(file).is_none() || old.contains(file));
        files
    }

    /// The files to delete when the target is short of space, manifests first: a volume's oldest few
    /// backups, which share the least data with the others, and the stack backups that need them.
    pub fn thinned(&self, volume: VolumeId, last: usize) -> Vec<String> {
        let mut chosen = self.expendable(volume, last);
        chosen.truncate(THINNING_STEP);
        let mut records = self.expendable_records(last);
        records.retain(|record| chosen.iter().any(|file| record.files.contains(file)));
        let mut files = self.released(&records);
        // The stack's other volumes may have a plain count, which thinning must not reduce.
        files.retain(|file| volume_of(file).is_none());
        files.extend(chosen);
        files
    }

    /// All backups of a volume that repeated thinning deletes, oldest first. The `last` newest of each
    /// kind stay.
    pub fn expendable(&self, volume: VolumeId, last: usize) -> Vec<String> {
        let entries = self.entries(volume);
        let Some(newest) = entries.first() else { return Vec::new() };
        let mut spared = self.needed_without(&self.expendable_records(last));
        for is_dump in [false, true] {
            let own = || entries.iter().filter(move |entry| entry.is_dump == is_dump);
            spared.extend(own().take(last).map(|entry| &entry.file));
            for age in SPARED_AGES {
                let older = own().find(|entry| entry.taken_at + age <= newest.taken_at);
                spared.extend(older.map(|entry| &entry.file));
            }
        }
        let mut files = self.surplus(volume, Retention::Last(last));
        files.retain(|file| !spared.contains(file));
        files.reverse();
        files
    }

    fn expendable_records(&self, last: usize) -> Vec<&StackRecord> {
        let stacks = BTreeSet::from_iter(self.records.iter().map(|record| record.stack.as_str()));
        stacks
            .into_iter()
            .flat_map(|stack| self.surplus_records(stack, Retention::Last(last)))
            .collect()
    }

    /// A volume's backups, newest first.
    fn history(&self, volume: VolumeId) -> Vec<BackupName> {
        let id = volume.to_string();
        let files = self.sizes.keys().filter(|file| file.contains(&id));
        let mut own = Vec::from_iter(files.filter_map(|file| BackupName::parse(file)));
        own.retain(|name| name.volume == Some(volume));
        newest_first(own, |name| self.snapshots.contains(&name.to_string()))
    }

    /// A stack's backups, newest first.
    fn stack_history(&self, stack: &str) -> Vec<&StackRecord> {
        let mut own = Vec::from_iter(self.records.iter().filter(|record| record.stack == stack));
        own.sort_by_key(|record| Reverse(record.sequence));
        own
    }

    /// The volumes in a stack's newest backup.
    fn members(&self, stack: &str) -> BTreeSet<VolumeId> {
        self.stack_history(stack).first().map(|record| record.volumes()).unwrap_or_default()
    }

    /// Whether a volume, or another one of its stack, may have shrunk sharply.
    fn is_suspended(&self, volume: VolumeId) -> bool {
        let stacks = BTreeSet::from_iter(self.records.iter().map(|record| record.stack.as_str()));
        let groups = stacks.into_iter().map(|stack| self.members(stack));
        let mut related =
            groups.filter(|members| members.contains(&volume)).flatten().chain([volume]);
        related.any(|member| self.may_have_shrunk(member))
    }

    fn may_have_shrunk(&self, volume: VolumeId) -> bool {
        self.unreadable.contains(&volume) || self.shrinkage(volume).is_some()
    }

    /// The backups that a volume does not need for itself, newest first.
    fn surplus(&self, volume: VolumeId, keep: Retention) -> Vec<String> {
        if self.is_suspended(volume) {
            return Vec::new();
        }
        let entries = self.entries(volume);
        let mut kept = select(&entries, keep);
        kept.extend(self.outsized(volume).iter().map(ToString::to_string));
        entries.into_iter().map(|entry| entry.file).filter(|file| !kept.contains(file)).collect()
    }

    /// [`Self::history`], with the times of the stack backups.
    fn entries(&self, volume: VolumeId) -> Vec<Entry> {
        Vec::from_iter(self.history(volume).into_iter().map(|name| {
            let file = name.to_string();
            let record = self.records.iter().find(|record| record.files.contains(&file));
            Entry {
                taken_at: record.map_or(name.taken_at, StackRecord::taken_at),
                is_dump: name.kind == BackupKind::Dump,
                is_snapshot: self.snapshots.contains(&file),
                file,
            }
        }))
    }

    /// The backups that a stack does not need, newest first.
    ///
    /// Retention also applies to the backups with each volume separately. A stack that was deployed
    /// again on empty volumes therefore never displaces the backups of its lost data. A backup with
    /// an outsized file stays whole.
    fn surplus_records(&self, stack: &str, keep: Retention) -> Vec<&StackRecord> {
        if self.members(stack).into_iter().any(|volume| self.may_have_shrunk(volume)) {
            return Vec::new();
        }
        let mut own = self.stack_history(stack);
        let mut series = BTreeMap::<Option<VolumeId>, Vec<Entry>>::new();
        for record in &own {
            let entry = Entry {
                file: record.manifest.clone(),
                taken_at: record.taken_at(),
                is_dump: false,
                is_snapshot: !record.files.is_disjoint(&self.snapshots),
            };
            for volume in record.volumes().into_iter().map(Some).chain([None]) {
                series.entry(volume).or_default().push(entry.clone());
            }
        }
        let kept = BTreeSet::from_iter(
            series.values().flat_map(|entries| self.select_records(entries, keep)),
        );
        let outsized = series.keys().flatten().flat_map(|volume| self.outsized(*volume));
        let held = BTreeSet::from_iter(outsized.map(|name| name.to_string()));
        own.retain(|record| !kept.contains(&record.manifest) && record.files.is_disjoint(&held));
        own.retain(|record| record.volumes().is_disjoint(&self.unreadable));
        own
    }

    /// The manifests to keep of one series of stack backups.
    fn select_records(&self, newest_first: &[Entry], keep: Retention) -> BTreeSet<String> {
        let mut kept = select(newest_first, keep);
        let Retention::Tiered(tiers) = keep else { return kept };
        for entry in newest_first.iter().skip(tiers.last.max(MIXED_BACKUPS)) {
            let record = self.records.iter().find(|record| record.manifest == entry.file);
            if entry.is_snapshot && record.is_some_and(|record| self.has_archive(record)) {
                kept.remove(&entry.file);
            }
        }
        kept
    }

    fn has_archive(&self, record: &StackRecord) -> bool {
        let mut others = record.files.difference(&self.snapshots);
        others.any(|file| self.sizes.contains_key(file) && volume_of(file).is_some())
    }

    /// The files of all other stack backups.
    fn needed_without(&self, deleted: &[&StackRecord]) -> BTreeSet<&String> {
        let manifests = BTreeSet::from_iter(deleted.iter().map(|record| &record.manifest));
        let others = self.records.iter().filter(|record| !manifests.contains(&record.manifest));
        others.flat_map(|record| &record.files).collect()
    }

    /// The manifests of stack backups, and then the files that no other stack backup needs.
    fn released(&self, deleted: &[&StackRecord]) -> Vec<String> {
        let needed = self.needed_without(deleted);
        let mut files = BTreeSet::from_iter(deleted.iter().flat_map(|record| &record.files));
        files.retain(|file| !needed.contains(*file));
        deleted.iter().map(|record| &record.manifest).chain(files).cloned().collect()
    }
}

fn volume_of(file: &str) -> Option<VolumeId> {
    BackupName::parse(file)?.volume
}
