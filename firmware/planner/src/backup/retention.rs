//! Numbering and retention within one directory.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use bramble_cluster::{BackupKind, BackupName, VolumeId};

/// A backup that shrank by less than this has not shrunk sharply, however small it is.
const SHRINKAGE_BYTES_MIN: u64 = 1_024;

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

/// The sequence number for a volume's next backup.
pub fn next_sequence(stored: &[BackupName], volume: VolumeId) -> u64 {
    let own = stored.iter().filter(|name| name.volume == Some(volume));
    own.map(|name| name.sequence).max().unwrap_or(0).saturating_add(1)
}

/// The backups to delete so that a volume's newest `keep` remain. The newest always remains. Legacy
/// files never expire, because they do not record which volume wrote them.
pub fn expired(stored: &[BackupName], volume: VolumeId, keep: usize) -> Vec<&BackupName> {
    let mut own: Vec<_> = stored.iter().filter(|name| name.volume == Some(volume)).collect();
    own.sort_by_key(|name| Reverse((name.sequence, name.taken_at)));
    own.into_iter().skip(keep.max(1)).collect()
}

/// The backups that are more than twice as large as every later one of their volume and kind, given
/// the size of each file. They do not expire, because they may be the last with deleted data.
/// Together they take less than twice the space of the largest.
pub fn outsized(sizes: &BTreeMap<String, u64>) -> BTreeSet<String> {
    let mut names = Vec::from_iter(sizes.keys().filter_map(|file| BackupName::parse(file)));
    names.sort_by_key(|name| Reverse((name.sequence, name.taken_at)));
    let mut largest = BTreeMap::new();
    let mut found = BTreeSet::new();
    for name in names {
        let file = name.to_string();
        let bytes = sizes[&file];
        let later = largest.entry((name.volume, name.kind == BackupKind::Dump)).or_insert(bytes);
        if bytes.saturating_sub(*later) > SHRINKAGE_BYTES_MIN.max(*later) {
            found.insert(file);
        }
        *later = bytes.max(*later);
    }
    found
}

/// The files to delete so that a stack's newest `keep` backups remain. Manifests come first, so that
/// an interruption breaks no backup.
///
/// A backup expires only when each of its volumes is in `keep` newer ones. A stack that was deployed
/// again on empty volumes therefore never displaces the backups of its lost data. A backup with one
/// of the `held` files stays whole.
pub fn expired_stack_files(
    records: &[StackRecord],
    stored: &[BackupName],
    held: &BTreeSet<String>,
    stack: &str,
    keep: usize,
) -> Vec<String> {
    let (mut own, mut kept): (Vec<_>, Vec<_>) =
        records.iter().partition(|record| record.stack == stack);
    own.sort_by_key(|record| Reverse(record.sequence));
    let volume_of = |file: &String| BackupName::parse(file)?.volume;
    let (mut manifests, mut released) = (Vec::new(), BTreeSet::new());
    let mut counts = BTreeMap::<VolumeId, usize>::new();
    for (index, record) in own.into_iter().enumerate() {
        let mut newer = index;
        for volume in record.files.iter().filter_map(volume_of) {
            let count = counts.entry(volume).or_default();
            newer = newer.min(*count);
            *count += 1;
        }
        if newer < keep.max(1) || !record.files.is_disjoint(held) {
            kept.push(record);
        } else {
            manifests.push(record.manifest.clone());
            released.extend(record.files.iter().cloned());
        }
    }
    // A volume that has moved to another node has no newer files in this directory.
    let is_old = |file: &String| {
        volume_of(file).is_none_or(|volume| {
            expired(stored, volume, keep).iter().any(|name| name.to_string() == *file)
        })
    };
    released.retain(|file| is_old(file) && kept.iter().all(|record| !record.files.contains(file)));
    manifests.into_iter().chain(released).collect()
}
