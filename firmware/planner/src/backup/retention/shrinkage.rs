//! Finds the backups that may be the last with data that was deleted by accident.

use bramble_cluster::{BackupKind, BackupName, VolumeId, to_f64};
use serde::{Deserialize, Serialize};

use super::Listing;

/// A backup that shrank by less than this has not shrunk sharply, however small it is.
const SHRINKAGE_BYTES_MIN: u64 = 1_024;
/// A smaller loss is not reported. SQLite's write-ahead log alone varies by 4 MiB per database.
const REPORTED_BYTES_MIN: u64 = 16 << 20;
/// A volume of this size is also reported if next to nothing is left of it.
const EMPTIED_BYTES_MIN: u64 = 256 << 10;

/// A sharp drop in the size of a volume's backups. Nothing expires while it lasts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shrinkage {
    /// The last large backup.
    pub file: String,
    /// Its size.
    pub bytes_before: u64,
    /// The size of the next backup.
    pub bytes_after: u64,
}

impl Shrinkage {
    /// The text of the health warning.
    pub fn describe(&self, volume: &str) -> String {
        format!(
            "the backups of volume {volume} shrank from {:.1} MB to {:.1} MB, so none expire: if \
             data was lost, run `bramble volume restore {volume} --backup {} --stop`; otherwise \
             run `bramble volume backup {volume} --now --accept-shrink`",
            to_f64(self.bytes_before) / 1e6,
            to_f64(self.bytes_after) / 1e6,
            self.file
        )
    }

    const fn is_significant(&self) -> bool {
        self.bytes_before.saturating_sub(self.bytes_after) >= REPORTED_BYTES_MIN
            || (self.bytes_before >= EMPTIED_BYTES_MIN && self.bytes_after <= SHRINKAGE_BYTES_MIN)
    }
}

impl Listing {
    /// A volume's backups that are more than twice as large as every later one of their kind, unless
    /// that was accepted. They do not expire, even if the loss is too small or too slow to report.
    /// Together they take less than twice the space of the largest.
    pub fn outsized(&self, volume: VolumeId) -> Vec<BackupName> {
        let history = self.history(volume);
        let mut found = Vec::new();
        for kind in [BackupKind::Files, BackupKind::Dump] {
            let mut largest = None;
            let mut has_later_archive = false;
            for name in history.iter().filter(|name| name.kind == kind) {
                let file = name.to_string();
                let bytes = self.sizes[&file];
                let later: u64 = largest.unwrap_or(bytes);
                let is_archive = !self.snapshots.contains(&file);
                // Compression alone can make an archive much smaller than an earlier snapshot.
                if (is_archive || !has_later_archive)
                    && bytes.saturating_sub(later) > SHRINKAGE_BYTES_MIN.max(later)
                    && !self.is_accepted(name)
                {
                    found.push(name.clone());
                }
                largest = Some(bytes.max(later));
                has_later_archive |= is_archive;
            }
        }
        found
    }

    /// The largest drop between two consecutive backups that a volume has not recovered from.
    pub fn shrinkage(&self, volume: VolumeId) -> Option<Shrinkage> {
        let history = self.history(volume);
        let drops = self.outsized(volume).into_iter().filter_map(|large| {
            let later = history.iter().rev().skip_while(|name| **name != large).skip(1);
            let (between, next) = later.enumerate().find(|(_, name)| name.kind == large.kind)?;
            // A slow decline looks like a drop once the backups in between have expired.
            let is_consecutive = next.sequence.saturating_sub(large.sequence) <= between as u64 + 1;
            let file = large.to_string();
            let bytes_before = self.sizes[&file];
            let bytes_after = self.sizes[&next.to_string()];
            is_consecutive.then_some(Shrinkage { file, bytes_before, bytes_after })
        });
        drops.filter(Shrinkage::is_significant).max_by_key(|shrinkage| shrinkage.bytes_before)
    }

    /// An acceptance covers earlier backups too. Sequence numbers alone do not identify those,
    /// because they restart once all backups are deleted.
    fn is_accepted(&self, name: &BackupName) -> bool {
        self.accepted.iter().any(|accepted| {
            accepted.volume == name.volume
                && name.sequence <= accepted.sequence
                && name.taken_at <= accepted.taken_at
        })
    }
}
