//! Deletes the backups that retention gives up.

use std::{collections::BTreeSet, fs, io};

use bramble_cluster::{BackupName, Retention, VolumeId};
use bramble_planner::backup::{Listing, Shrinkage};

use super::{
    Repository,
    snapshots::{RepositoryName, Scan},
};

/// The empty file `.BACKUP.accepted` records that the volume was meant to shrink after that backup.
const ACCEPTED_SUFFIX: &str = ".accepted";

impl Repository {
    /// Applies a volume's retention.
    pub(in crate::backup) fn expire_volume(
        &self,
        volume: VolumeId,
        keep: Retention,
    ) -> io::Result<()> {
        self.delete_planned(|listing| listing.expired(volume, keep)).map(drop)
    }

    /// Applies a stack's retention.
    pub(in crate::backup) fn expire_stack(&self, stack: &str, keep: Retention) -> io::Result<()> {
        self.delete_planned(|listing| listing.expired_of_stack(stack, keep)).map(drop)
    }

    /// Gives up a volume's oldest few backups to make space. Returns `false` if none may go.
    pub(in crate::backup) fn thin(&self, volume: VolumeId, last: usize) -> io::Result<bool> {
        self.delete_planned(|listing| listing.thinned(volume, last))
    }

    /// The IDs of all snapshots that thinning may delete from a repository.
    pub(in crate::backup) fn expendable(
        &self,
        name: &RepositoryName,
    ) -> io::Result<BTreeSet<String>> {
        let Some(last) = self.catalog(name)?.thinning_floor()? else { return Ok(BTreeSet::new()) };
        let scan = self.scan_series(name.series)?;
        let files = self.listing()?.expendable(name.series, last);
        let snapshots = files.iter().filter_map(|file| scan.snapshots.get(file));
        Ok(snapshots.map(|found| found.record.snapshot.clone()).collect())
    }

    /// The drop in size that suspends a volume's retention.
    pub(in crate::backup) fn shrinkage(&self, volume: VolumeId) -> io::Result<Option<Shrinkage>> {
        Ok(self.volume_listing(&self.scan_series(volume)?)?.shrinkage(volume))
    }

    /// Lets the backups from before a volume shrank expire like any others.
    pub(in crate::backup) fn accept_shrinkage(&self, volume: VolumeId) -> io::Result<()> {
        let outsized = self.volume_listing(&self.scan_series(volume)?)?.outsized(volume);
        outsized.iter().try_for_each(|name| self.mark(&format!(".{name}{ACCEPTED_SUFFIX}")))
    }

    /// Returns whether anything was deleted.
    fn delete_planned(&self, plan: impl FnOnce(&Listing) -> Vec<String>) -> io::Result<bool> {
        let listing = self.listing()?;
        let mut files = plan(&listing);
        // A manifest must not make retention delete anything but backups in this directory.
        files.retain(|file| listing.sizes.contains_key(file));
        files.iter().try_for_each(|file| self.delete_backup(file))?;
        Ok(!files.is_empty())
    }

    fn listing(&self) -> io::Result<Listing> {
        Ok(Listing { records: self.stack_records()?, ..self.volume_listing(&self.scan()?)? })
    }

    /// The listing without the stack backups.
    fn volume_listing(&self, scan: &Scan) -> io::Result<Listing> {
        let mut accepted = Vec::new();
        for entry in fs::read_dir(self.path(""))? {
            let file = entry?.file_name().into_string().unwrap_or_default();
            let backup = file.strip_prefix('.').and_then(|rest| rest.strip_suffix(ACCEPTED_SUFFIX));
            accepted.extend(backup.and_then(BackupName::parse));
        }
        let sizes = self.sizes(scan)?;
        let snapshots = scan.snapshots.keys().cloned().collect();
        let unreadable = scan.unreadable.keys().copied().collect();
        Ok(Listing { sizes, snapshots, accepted, unreadable, records: Vec::new() })
    }
}

#[cfg(test)]
mod tests {
    use std::{fs::File, io::Read};

    use super::*;

    #[test]
    fn a_shrunk_volume_is_thinned_only_after_it_is_accepted() {
        let directory = tempfile::tempdir().unwrap();
        let repository = Repository::new(File::open(&directory).unwrap().into(), None);
        let volume = VolumeId::from_random(1);
        let name = BackupName::parse(&format!("db-20261222T030000Z-{volume}-0.tar.zst")).unwrap();
        for bytes in [300_000, 1, 2, 3, 4] {
            repository.store(name.clone(), Retention::Last(1), io::repeat(0).take(bytes)).unwrap();
        }
        assert_eq!(repository.shrinkage(volume).unwrap().unwrap().bytes_before, 300_000);
        assert!(!repository.thin(volume, 3).unwrap());
        repository.accept_shrinkage(volume).unwrap();
        assert!(repository.thin(volume, 3).unwrap());
        assert!(!repository.thin(volume, 3).unwrap());
        let sizes = repository.sizes(&Scan::default()).unwrap();
        assert_eq!(Vec::from_iter(sizes.into_values()), [2, 3, 4]);
    }
}
