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
use bramble_planner::backup::next_sequence;
use bramble_snapshots::{Catalog, Host, Record, SUFFIX};

use super::Repository;
use crate::{
    backup::spool::has_space,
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
                && entry.file_type()?.is_dir()
            {
                names.push(name);
            }
        }
        Ok(names)
    }

    pub(in crate::backup) fn catalog(&self, name: &RepositoryName) -> io::Result<Catalog> {
        Catalog::open(&self.path(""), &name.directory())
    }

    /// The snapshots of all volumes, by the names under which they are listed.
    pub(in crate::backup) fn snapshots(&self) -> io::Result<BTreeMap<String, Snapshot>> {
        let mut snapshots = BTreeMap::new();
        for repository in self.repositories()? {
            snapshots.append(&mut self.snapshots_in(&repository)?);
        }
        Ok(snapshots)
    }

    pub(in crate::backup) fn snapshot(&self, file: &str) -> io::Result<Option<Snapshot>> {
        let repository = BackupName::parse(file).and_then(|name| RepositoryName::of(&name));
        let Some(repository) = repository else { return Ok(None) };
        Ok(self.snapshots_in(&repository)?.remove(file))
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

    fn snapshots_in(&self, repository: &RepositoryName) -> io::Result<BTreeMap<String, Snapshot>> {
        let records = if_exists(self.catalog(repository).and_then(|catalog| catalog.records()))?;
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
        has_space(disk)
    }

    fn next_sequence(&self, repository: &str) -> io::Result<u64> {
        Ok(next_sequence(&self.names()?, series_of(repository)?))
    }

    fn expire(&self, repository: &str, retention: &str) -> io::Result<()> {
        let keep: Retention =
            retention.parse().map_err(|_| io::Error::other("invalid retention"))?;
        let is_tiered = matches!(keep, Retention::Tiered(_));
        Catalog::open(&self.path(""), repository)?.set_tiered(is_tiered)?;
        self.expire_volume(series_of(repository)?, keep)
    }
}

fn series_of(repository: &str) -> io::Result<VolumeId> {
    let name = RepositoryName::parse(repository);
    name.map(|name| name.series).ok_or_else(|| io::Error::other("invalid name of a repository"))
}
