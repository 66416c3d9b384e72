//! The restic repositories in a target, one for each volume.
//!
//! A snapshot is listed under the name of the archive that downloading it produces.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io,
    os::unix::net::UnixStream,
};

use bramble_cluster::{BackupKind, BackupName, Retention, Timestamp, VolumeId};
use bramble_durable::if_exists;
use bramble_planner::backup::{next_sequence, snapshot_sequence_min};
use bramble_snapshots::{Catalog, Host, Record, SUFFIX};

use super::Repository;
use crate::{
    backup::spool::find_space,
    deletion::{Reason, delete_file},
};

/// The name of a volume's repository: `STEM-SERIES.restic`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::backup) struct RepositoryName {
    pub(in crate::backup) stem: String,
    pub(in crate::backup) series: VolumeId,
}

/// A backup in a repository.
#[derive(Debug, Clone)]
pub(in crate::backup) struct Snapshot {
    pub(in crate::backup) repository: RepositoryName,
    pub(in crate::backup) record: Record,
}

/// The result of listing repositories.
#[derive(Debug, Default)]
pub(super) struct Scan {
    /// The snapshots, by the names under which they are listed.
    pub(super) snapshots: BTreeMap<String, Snapshot>,
    /// The error of each series whose repository cannot be read.
    pub(super) unreadable: BTreeMap<VolumeId, String>,
}

impl Scan {
    pub(super) fn sizes(&self) -> impl Iterator<Item = (String, u64)> {
        self.snapshots.iter().map(|(name, found)| (name.clone(), found.record.bytes))
    }
}

impl RepositoryName {
    pub(in crate::backup) fn of(backup: &BackupName) -> Option<Self> {
        Some(Self { stem: backup.stem.clone(), series: backup.volume? })
    }

    pub(in crate::backup) fn parse(directory: &str) -> Option<Self> {
        let (stem, series) = directory.strip_suffix(SUFFIX)?.rsplit_once('-')?;
        let name = Self { stem: BackupName::stem_of(stem), series: series.parse().ok()? };
        (name.directory() == directory).then_some(name)
    }

    pub(in crate::backup) fn directory(&self) -> String {
        format!("{}-{}{SUFFIX}", self.stem, self.series)
    }

    pub(in crate::backup) fn backup(&self, record: &Record) -> BackupName {
        BackupName {
            stem: self.stem.clone(),
            taken_at: Timestamp::from_millis(record.taken_at.saturating_mul(1_000)),
            volume: Some(self.series),
            sequence: record.sequence,
            kind: if record.is_dump { BackupKind::Dump } else { BackupKind::Files },
        }
    }
}

impl Repository {
    pub(in crate::backup) fn repositories(&self) -> io::Result<Vec<RepositoryName>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(self.path(""))? {
            let entry = entry?;
            if let Some(name) = entry.file_name().to_str().and_then(RepositoryName::parse)
                && entry.file_type().ok().is_none_or(|kind| kind.is_dir())
            {
                names.push(name);
            }
        }
        Ok(names)
    }

    pub(in crate::backup) fn catalog(&self, name: &RepositoryName) -> io::Result<Catalog> {
        Catalog::open(&self.path(""), &name.directory())
    }

    /// Lists the snapshots of all volumes.
    pub(super) fn scan(&self) -> io::Result<Scan> {
        let mut scan = Scan::default();
        for repository in self.repositories()? {
            match self.snapshots_in(&repository) {
                Ok(snapshots) => scan.snapshots.extend(snapshots),
                Err(error) => scan.unreadable.extend([(repository.series, error.to_string())]),
            }
        }
        Ok(scan)
    }

    /// Lists the snapshots of one volume, and fails if they cannot be read.
    pub(super) fn scan_series(&self, series: VolumeId) -> io::Result<Scan> {
        let mut scan = Scan::default();
        for repository in self.repositories()?.iter().filter(|name| name.series == series) {
            scan.snapshots.extend(self.snapshots_in(repository)?);
        }
        Ok(scan)
    }

    /// Exempts a volume from thinning until its next snapshot with tiers.
    pub(super) fn end_thinning(&self, series: VolumeId) -> io::Result<()> {
        for repository in self.repositories()?.iter().filter(|name| name.series == series) {
            self.catalog(repository)?.set_thinning_floor(None)?;
        }
        Ok(())
    }

    pub(in crate::backup) fn snapshot(&self, file: &str) -> io::Result<Option<Snapshot>> {
        let repository = BackupName::parse(file).and_then(|name| RepositoryName::of(&name));
        let Some(repository) = repository else { return Ok(None) };
        match self.snapshots_in(&repository) {
            // An archive does not depend on its volume's repository.
            Err(_) if self.path(file).is_file() => Ok(None),
            snapshots => Ok(snapshots?.remove(file)),
        }
    }

    /// Deletes a snapshot, an archive, a manifest or an image.
    pub(super) fn delete_backup(&self, file: &str) -> io::Result<()> {
        match self.snapshot(file)? {
            Some(snapshot) => self.catalog(&snapshot.repository)?.forget(&snapshot.record),
            None => delete_file(&self.path(file), Reason::Expired),
        }
    }

    /// Serves an engine until it disconnects.
    pub(in crate::backup) fn serve(&self, socket: &UnixStream) -> io::Result<()> {
        bramble_snapshots::serve(&self.path(""), self, socket)
    }

    /// Whether a volume has snapshots of its files, and its newest snapshot is a dump.
    fn ends_with_extra_dump(&self, series: VolumeId) -> io::Result<bool> {
        let scan = self.scan_series(series)?;
        let newest = scan.snapshots.values().max_by_key(|found| found.record.sequence);
        let has_files = scan.snapshots.values().any(|found| !found.record.is_dump);
        Ok(has_files && newest.is_some_and(|found| found.record.is_dump))
    }

    fn snapshots_in(&self, repository: &RepositoryName) -> io::Result<BTreeMap<String, Snapshot>> {
        let records = if_exists(self.catalog(repository).and_then(|catalog| catalog.records()));
        let records = records.map_err(|error| {
            io::Error::new(error.kind(), format!("cannot read {}: {error}", repository.directory()))
        })?;
        let mut snapshots = BTreeMap::new();
        for record in records.unwrap_or_default() {
            let name = repository.backup(&record).to_string();
            snapshots.insert(name, Snapshot { repository: repository.clone(), record });
        }
        Ok(snapshots)
    }
}

impl Host for Repository {
    fn has_space(&self, disk: &File) -> bool {
        find_space(disk, &self.images)
    }

    fn next_sequence(&self, repository: &str, taken_at: u64) -> io::Result<u64> {
        let series = series_of(repository)?;
        let scan = self.scan_series(series)?;
        let mut names = self.names(&scan)?;
        let next = next_sequence(&names, series);
        names.retain(|name| !scan.snapshots.contains_key(&name.to_string()));
        let taken_at = Timestamp::from_millis(taken_at.saturating_mul(1_000));
        Ok(next.max(snapshot_sequence_min(&names, series, taken_at)))
    }

    fn expire(&self, repository: &str, retention: &str) -> io::Result<()> {
        let keep: Retention =
            retention.parse().map_err(|_| io::Error::other("invalid retention"))?;
        let floor = match keep {
            Retention::Tiered(tiers) => Some(tiers.last),
            Retention::Last(_) => None,
        };
        let series = series_of(repository)?;
        // An extra dump does not carry the volume's retention. The files that follow it do, but they
        // may fail for lack of the space that thinning would free.
        if keep != Retention::ALL || !self.ends_with_extra_dump(series)? {
            Catalog::open(&self.path(""), repository)?.set_thinning_floor(floor)?;
        }
        self.expire_volume(series, keep)
    }
}

fn series_of(repository: &str) -> io::Result<VolumeId> {
    let name = RepositoryName::parse(repository);
    name.map(|name| name.series).ok_or_else(|| io::Error::other("invalid name of a repository"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(series: u128) -> RepositoryName {
        RepositoryName { stem: "db".to_owned(), series: VolumeId::from_random(series) }
    }

    /// Lists hourly snapshots of these sizes.
    fn add_snapshots(target: &Repository, series: u128, sizes: &[u64]) {
        let records = target.path(&name(series).directory()).join("bramble/backups");
        fs::create_dir_all(&records).unwrap();
        for (bytes, hour) in sizes.iter().zip(1_u64..) {
            let record = format!("{hour}-{}-files-{bytes}-{hour:064}", hour * 3_600);
            File::create(records.join(record)).unwrap();
        }
    }

    fn add_archive(target: &Repository, series: u128) -> io::Result<BackupName> {
        let backup = name(series).backup(&Record { taken_at: 90_000, ..Record::default() });
        Ok(target.store(backup, Retention::Last(1), &b"data"[..])?.name)
    }

    #[test]
    fn exactly_the_snapshots_that_thinning_deletes_are_expendable() {
        let directory = tempfile::tempdir().unwrap();
        let target = Repository::new(File::open(&directory).unwrap().into(), None);
        add_snapshots(&target, 1, &[9_000, 2, 3, 4, 5, 6]);
        assert!(target.expendable(&name(1)).unwrap().is_empty());
        target.expire(&name(1).directory(), "4,24h").unwrap();
        assert_eq!(Vec::from_iter(target.expendable(&name(1)).unwrap()), [format!("{:064}", 2)]);
        assert!(target.thin(name(1).series, 4).unwrap());
        let sizes = target.list().unwrap().into_iter().map(|backup| backup.bytes);
        assert_eq!(Vec::from_iter(sizes), [9_000, 3, 4, 5, 6]);
    }

    #[test]
    fn an_archive_ends_the_thinning_of_its_volume() {
        let directory = tempfile::tempdir().unwrap();
        let target = Repository::new(File::open(&directory).unwrap().into(), None);
        add_snapshots(&target, 1, &[1]);
        target.expire(&name(1).directory(), "24h").unwrap();
        let catalog = target.catalog(&name(1)).unwrap();
        add_archive(&target, 2).unwrap();
        assert_eq!(catalog.thinning_floor().unwrap(), Some(3));
        add_archive(&target, 1).unwrap();
        assert_eq!(catalog.thinning_floor().unwrap(), None);
    }

    #[test]
    fn only_an_extra_dump_leaves_the_thinning_floor_unchanged() {
        let directory = tempfile::tempdir().unwrap();
        let target = Repository::new(File::open(&directory).unwrap().into(), None);
        let repository = name(1).directory();
        let records = target.path(&repository).join("bramble/backups");
        fs::create_dir_all(&records).unwrap();
        let floor_after = |hour: u64, kind: &str, keep: Retention| {
            let record = format!("{hour}-{}-{kind}-1-{hour:064}", hour * 3_600);
            File::create(records.join(record)).unwrap();
            target.expire(&repository, &keep.to_string()).unwrap();
            target.catalog(&name(1)).unwrap().thinning_floor().unwrap()
        };
        assert_eq!(floor_after(1, "dump", Retention::TIERED), Some(3));
        assert_eq!(floor_after(2, "dump", Retention::ALL), None);
        assert_eq!(floor_after(3, "files", Retention::TIERED), Some(3));
        assert_eq!(floor_after(4, "dump", Retention::ALL), Some(3));
        assert_eq!(floor_after(5, "files", Retention::ALL), None);
    }

    #[test]
    fn an_unreadable_repository_fails_only_its_own_series() {
        let directory = tempfile::tempdir().unwrap();
        let target = Repository::new(File::open(&directory).unwrap().into(), None);
        let archive = add_archive(&target, 1).unwrap();
        let broken = name(1).directory();
        fs::create_dir(target.path(&broken)).unwrap();
        // Unlike a lack of permissions, this also stops root.
        File::create(target.path(&broken).join("bramble")).unwrap();
        add_snapshots(&target, 2, &[1, 2]);

        target.expire(&name(2).directory(), "1").unwrap();
        assert_eq!(add_archive(&target, 2).unwrap().sequence, 3);
        assert!(add_archive(&target, 1).is_err() && target.next_sequence(&broken, 0).is_err());
        assert!(target.snapshot(&archive.to_string()).unwrap().is_none());
        let listed = target.describe().unwrap();
        assert_eq!(listed.backups.len(), 3);
        assert!(listed.unreadable[&name(1).series].contains(&broken));
        assert_eq!(target.inventory::<()>().unwrap().unreadable.len(), 1);
        assert_eq!(io::read_to_string(target.open(&archive.to_string()).unwrap()).unwrap(), "data");
    }
}
