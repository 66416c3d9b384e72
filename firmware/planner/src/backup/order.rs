//! Numbers and orders the backups of one volume in one directory.
//!
//! Sequence numbers order them independently of clocks. A release without repositories does not see
//! the snapshots, however, so it gives its archives numbers that are too low. An archive therefore
//! also follows the snapshots that have an earlier time.

use bramble_cluster::{BackupName, Timestamp, VolumeId};

/// A snapshot whose number exceeds an archive's by this much is newer, whatever their times are.
const DECISIVE_LEAD: u64 = 1_000_000;

/// The sequence number for a volume's next backup.
pub fn next_sequence(stored: &[BackupName], volume: VolumeId) -> u64 {
    let own = stored.iter().filter(|name| name.volume == Some(volume));
    own.map(|name| name.sequence).max().unwrap_or(0).saturating_add(1)
}

/// The lowest number with which a new snapshot follows the archives from before a clock went back.
pub fn snapshot_sequence_min(
    archives: &[BackupName],
    volume: VolumeId,
    taken_at: Timestamp,
) -> u64 {
    let later =
        archives.iter().filter(|name| name.volume == Some(volume) && name.taken_at > taken_at);
    later.map(|name| name.sequence.saturating_add(DECISIVE_LEAD)).max().unwrap_or(0)
}

pub(super) fn newest_first(
    mut names: Vec<BackupName>,
    is_snapshot: impl Fn(&BackupName) -> bool,
) -> Vec<BackupName> {
    names.sort_by_key(|name| (name.sequence, name.taken_at));
    let (snapshots, mut archives): (Vec<_>, Vec<_>) = names.into_iter().partition(is_snapshot);
    let mut merged = Vec::new();
    for snapshot in snapshots.into_iter().rev() {
        while archives.last().is_some_and(|archive| follows(archive, &snapshot)) {
            merged.extend(archives.pop());
        }
        merged.push(snapshot);
    }
    merged.extend(archives.into_iter().rev());
    merged
}

fn follows(archive: &BackupName, snapshot: &BackupName) -> bool {
    let lead = snapshot.sequence.saturating_sub(archive.sequence);
    lead == 0 || (lead < DECISIVE_LEAD && archive.taken_at > snapshot.taken_at)
}
