//! Numbering and retention within one directory. Both consider a single volume id.

use std::cmp::Reverse;

use bramble_cluster::{BackupName, VolumeId};

/// The sequence number for a volume's next backup.
pub fn next_sequence(stored: &[BackupName], volume: VolumeId) -> u64 {
    let own = stored.iter().filter(|name| name.volume == Some(volume));
    own.map(|name| name.sequence).max().unwrap_or(0).saturating_add(1)
}

/// The backups to delete so that a volume's newest `keep` remain. The newest always remains.
/// Legacy files never expire, because nothing says which volume wrote them.
pub fn expired(stored: &[BackupName], volume: VolumeId, keep: usize) -> Vec<&BackupName> {
    let mut own: Vec<_> = stored.iter().filter(|name| name.volume == Some(volume)).collect();
    own.sort_by_key(|name| Reverse((name.sequence, name.taken_at)));
    own.into_iter().skip(keep.max(1)).collect()
}
