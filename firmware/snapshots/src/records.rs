//! What a repository says about its backups without a key.
//!
//! A backup is listed by a second copy of its snapshot file, whose name is its [`Record`]. A record
//! with [`PENDING`] at its end marks a snapshot that is being added or deleted, which the next
//! writer cleans up.

use std::{collections::BTreeSet, fmt, fs, io, io::Read, path::Path};

use bramble_durable::if_exists;
use rustix::fs::OFlags;
use serde::{Deserialize, Serialize};

use crate::directory::Directory;

/// Ends the name of a repository's directory.
pub const SUFFIX: &str = ".restic";
pub(crate) const RECORDS: &str = "bramble/backups";
pub(crate) const HEALTH: &str = "bramble/health.json";
pub(crate) const PENDING: &str = ".pending";
const HEALTH_BYTES: u64 = 1 << 20;

/// A backup in a repository.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Record {
    /// Orders the backups of its volume.
    pub sequence: u64,
    /// The Unix time at which it was taken.
    pub taken_at: u64,
    /// Whether it is the output of a command.
    pub is_dump: bool,
    /// The sum of its files' sizes.
    pub bytes: u64,
    /// restic's ID for it.
    pub snapshot: String,
}

/// The outcome of a repository's verifications. Times are Unix times.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Health {
    /// When a slice was last read back.
    pub verified_at: Option<u64>,
    /// When the slices last added up to the whole repository.
    pub fully_verified_at: Option<u64>,
    /// The snapshots that cannot be restored completely. Some may have expired since.
    pub damaged: BTreeSet<String>,
    /// When new damage was last found, even if it has been repaired.
    pub damaged_at: Option<u64>,
    /// Whether no backup has tried to repair that damage yet.
    pub needs_repair: bool,
    /// The size of the packs and the index.
    pub stored_bytes: u64,
    /// The last pack that was read back.
    pub(crate) cursor: String,
    /// A digest of the names and sizes of the files, as the last writer left them.
    pub(crate) files: String,
    /// A digest of what is missing.
    pub losses: String,
}

/// The records of one repository.
#[derive(Debug)]
pub struct Catalog(pub(crate) Directory);

impl Record {
    pub(crate) fn parse(name: &str) -> Option<Self> {
        let mut fields = name.split('-');
        let record = Self {
            sequence: fields.next()?.parse().ok()?,
            taken_at: fields.next()?.parse().ok()?,
            is_dump: fields.next()? == "dump",
            bytes: fields.next()?.parse().ok()?,
            snapshot: fields.next()?.to_owned(),
        };
        let is_id = record.snapshot.parse::<rustic_core::Id>().is_ok();
        (is_id && record.to_string() == name).then_some(record)
    }
}

impl fmt::Display for Record {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = if self.is_dump { "dump" } else { "files" };
        write!(
            formatter,
            "{}-{}-{kind}-{}-{}",
            self.sequence, self.taken_at, self.bytes, self.snapshot
        )
    }
}

impl Catalog {
    /// Opens a repository in the directory of a target.
    pub fn open(target: &Path, repository: &str) -> io::Result<Self> {
        Directory::open(target)?.child(repository).map(Self)
    }

    /// The backups, oldest first.
    pub fn records(&self) -> io::Result<Vec<Record>> {
        let names = self.0.names(RECORDS)?;
        let mut records = Vec::from_iter(names.iter().filter_map(|name| Record::parse(name)));
        records.sort();
        Ok(records)
    }

    /// Without an intact record, the repository counts as never verified.
    pub fn health(&self) -> io::Result<Health> {
        let mut bytes = Vec::new();
        if let Some(file) = if_exists(self.0.file(HEALTH, OFlags::RDONLY))? {
            file.take(HEALTH_BYTES).read_to_end(&mut bytes)?;
        }
        Ok(serde_json::from_slice(&bytes).unwrap_or_default())
    }

    /// Deletes a backup. The next prune frees its space.
    pub fn forget(&self, record: &Record) -> io::Result<()> {
        let records = self.0.child(RECORDS)?;
        let pending = records.entry(&format!("{record}{PENDING}"));
        if_exists(fs::rename(records.entry(&record.to_string()), &pending))?;
        records.sync()?;
        if let Some(snapshots) = if_exists(self.0.child("snapshots"))? {
            bramble_durable::remove_file(&snapshots.entry(&record.snapshot))?;
        }
        if_exists(fs::remove_file(pending)).map(drop)
    }
}
