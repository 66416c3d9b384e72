//! The staging directory of a checkpoint, and how it is filled. Everything here blocks.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::{self, BufWriter, Write},
    path::{Path, PathBuf},
    time::{Duration, Instant, UNIX_EPOCH},
};

use bramble_cluster::Labels;
use bramble_containers::{Layout, Replacement, now};
use bramble_durable::{PendingFile, if_exists};
use rustix::fs::{FallocateFlags, fallocate, syncfs};
use serde::{Deserialize, Serialize};

use crate::{
    backup::holdings::is_repository_file,
    deletion::{Reason, delete_file},
    tree::{
        changes::{self, ChangeCount},
        listing,
        sync::{CLOCK_TICK, Pace, Pass},
    },
};

/// Marks a staging directory that is ready for files.
pub(super) const BEGUN: &str = "begun";
/// Marks a complete checkpoint.
pub(super) const SEALED: &str = "sealed";
/// Marks a complete revert.
pub(super) const REVERTED: &str = "reverted";
/// Lists the excluded files.
pub(super) const EXCLUDED: &str = "excluded";
/// Lists the copied files of a mount point, whose containers can reach them.
const COPIED: &str = "copied";
/// The session of the last pre-copy, followed by its fingerprints.
const INDEX: &str = "index";
const RECORD: &str = "checkpoint.json";
/// Space and inodes for a revert. Containers may use up the first before they have stopped.
pub(super) const BALLASTS: [&str; 2] = ["ballast-stop", "ballast-revert"];
pub(super) const BALLAST_BYTES: u64 = 1 << 20;
const BALLAST_FILES: u64 = 16;

#[derive(Debug, Clone)]
pub(super) struct Store {
    pub(super) layout: Layout,
    /// The volume's name, or the path of a bind mount.
    pub(super) name: String,
    pub(super) labels: Labels,
    pub(super) key: String,
    pub(super) staging: Replacement,
    /// Relative paths; the empty one is the whole volume.
    pub(super) excluded: Vec<PathBuf>,
    /// The backup targets inside the volume.
    pub(super) repositories: Vec<PathBuf>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Record {
    /// Unix time in milliseconds.
    pub(super) sealed_at: u64,
    /// The standalone containers with write access that were restarted after the seal.
    pub(super) writers: BTreeSet<String>,
    /// The backup targets that were left out. After a failover, the node does not know them.
    pub(super) repositories: Vec<PathBuf>,
    /// The added or changed files that a revert has displaced, if it has counted them.
    pub(super) changes: Option<ChangeCount>,
}

/// Gives a hidden staging directory the name that backups leave out.
pub(super) fn staging_key(key: &str) -> String {
    format!("checkpoint-{key}")
}

pub(super) fn is_copied(excluded: &[PathBuf]) -> bool {
    !excluded.iter().any(|path| path.as_os_str().is_empty())
}

/// Adds the remedy to the reason why a volume cannot have a checkpoint.
pub(super) fn unsuitable(name: &str, error: io::Error) -> io::Error {
    match error.kind() {
        kind @ io::ErrorKind::InvalidInput => io::Error::new(
            kind,
            format!("{error}, so it cannot be rolled back: leave it out with --exclude {name}"),
        ),
        _ => error,
    }
}

impl Store {
    pub(super) fn is_copied(&self) -> bool {
        is_copied(&self.excluded)
    }

    pub(super) fn require_suitable(&self) -> io::Result<()> {
        if !self.is_copied() {
            return Ok(());
        }
        self.staging.require_exchangeable(&self.layout).map_err(|it| unsuitable(&self.name, it))
    }

    /// Creates the staging directory unless it exists.
    pub(super) fn begin(&self) -> io::Result<()> {
        self.require_suitable()?;
        if !self.is_copied() {
            return bramble_durable::create_dir_all(&self.staging.file(""));
        } else if self.staging.has(BEGUN)? || self.staging.has(SEALED)? {
            return Ok(());
        }
        self.staging.begin(&self.layout, Labels::new())?;
        let record = self.staging.delivery_record().and_then(|path| fs::metadata(path).ok());
        let bytes = (BALLAST_BYTES + record.map_or(0, |file| file.len())) / BALLAST_FILES;
        for ballast in BALLASTS.map(|name| self.staging.file(name)) {
            fs::create_dir(&ballast)?;
            for number in 0..BALLAST_FILES {
                let mut file = File::create_new(ballast.join(number.to_string()))?;
                if fallocate(&file, FallocateFlags::empty(), 0, bytes).is_err() {
                    io::copy(&mut io::Read::take(io::repeat(1), bytes), &mut file)?;
                }
            }
        }
        self.staging.mark(BEGUN)
    }

    /// Only a pass with the same `session` relies on this one.
    pub(super) fn precopy(&self, session: Option<&str>, pace: &mut Pace<'_>) -> io::Result<()> {
        let directory = self.lock()?;
        if self.staging.has(SEALED)? {
            return Ok(());
        }
        let clock = || UNIX_EPOCH.elapsed().unwrap_or_default();
        let (time, started) = (clock(), Instant::now());
        syncfs(&directory)?;
        let fingerprints = self.copy(session, time, pace)?;
        syncfs(&directory)?;
        // If the clock was set back, recent changes looked old.
        let is_reliable = time + started.elapsed() < clock() + CLOCK_TICK / 2
            && self.staging.has_reliable_ctimes()?;
        let Some(session) = session.filter(|_| is_reliable) else { return Ok(()) };
        let mut index = BufWriter::new(PendingFile::create(&self.staging.file(INDEX))?);
        index.write_all(session.as_bytes())?;
        fingerprints.iter().try_for_each(|entry| index.write_all(&entry.to_le_bytes()))?;
        index.into_inner()?.commit()
    }

    /// Nothing may write to the copied files meanwhile.
    pub(super) fn seal(&self, session: Option<&str>, pace: &mut Pace<'_>) -> io::Result<()> {
        let (directory, staging) = (self.lock()?, &self.staging);
        if staging.has(SEALED)? {
            return Ok(());
        }
        if self.is_copied() {
            self.copy(session, Duration::ZERO, pace)?;
            staging.save_delivery_record()?;
            if staging.is_inside() {
                let all = [PathBuf::new()];
                listing::write(&staging.file(COPIED), &staging.files(), &all, &|_| false)?;
            }
        }
        let skips = |path: &Path| self.is_foreign(path);
        listing::write(&staging.file(EXCLUDED), staging.target(), &self.excluded, &skips)?;
        let (sealed_at, repositories) = (now().as_millis(), self.repositories.clone());
        self.save(&Record { sealed_at, repositories, ..self.record()? })?;
        // This descriptor reports every write error since it was opened.
        syncfs(&directory)?;
        staging.mark(SEALED)
    }

    /// The changes since the seal that a revert would not undo.
    pub(super) fn concerns(&self) -> io::Result<Vec<String>> {
        let (staging, name) = (&self.staging, &self.name);
        let excluded = listing::compare(&staging.file(EXCLUDED), staging.target())?;
        let mut concerns = Vec::from_iter(excluded.describe("excluded", name));
        if self.is_copied() {
            staging.files().symlink_metadata()?;
            if staging.is_inside() {
                let copied = listing::compare(&staging.file(COPIED), &staging.files())?;
                concerns.extend(copied.describe("checkpoint", name));
            }
        }
        Ok(concerns)
    }

    pub(super) fn record(&self) -> io::Result<Record> {
        let bytes = if_exists(fs::read(self.staging.file(RECORD)))?;
        Ok(bytes.map(|bytes| serde_json::from_slice(&bytes)).transpose()?.unwrap_or_default())
    }

    pub(super) fn add_writers(&self, mut writers: BTreeSet<String>) -> io::Result<()> {
        if writers.is_empty() {
            return Ok(());
        }
        let mut record = self.record()?;
        record.writers.append(&mut writers);
        self.save(&record)
    }

    /// Compares the displaced files with the restored ones, which nothing may have used yet.
    pub(super) fn record_changes(&self) -> io::Result<()> {
        let record = self.record()?;
        let copied_at = match self.staging.has_reliable_ctimes()? {
            true => Duration::from_millis(record.sealed_at),
            false => Duration::ZERO,
        };
        let count = changes::count(&self.staging.previous(), self.staging.target(), copied_at)?;
        self.save(&Record { changes: Some(count), ..record })
    }

    /// Waits for the thread of a cancelled job.
    pub(super) fn lock(&self) -> io::Result<File> {
        let directory = File::open(self.staging.file(""))?;
        directory.lock().map(|()| directory)
    }

    /// Whether the copy leaves out an entry whose parent it has.
    pub(super) fn skips(&self, path: &Path) -> bool {
        self.excluded.iter().any(|excluded| excluded == path) || self.is_foreign(path)
    }

    /// Whether an entry is not the application's.
    fn is_foreign(&self, path: &Path) -> bool {
        let Some(name) = path.file_name() else { return false };
        Replacement::is_staging(name)
            || (path.as_os_str() == "lost+found" && self.staging.is_inside())
            || (self.repositories.iter().any(|directory| path.parent() == Some(directory))
                && is_repository_file(&name.to_string_lossy()))
    }

    fn save(&self, record: &Record) -> io::Result<()> {
        bramble_durable::write(&self.staging.file(RECORD), &serde_json::to_vec(record)?)
    }

    fn copy(
        &self,
        session: Option<&str>,
        flushed_after: Duration,
        pace: &mut Pace<'_>,
    ) -> io::Result<Vec<u64>> {
        let (unchanged, skips) = (&self.take_index(session)?, &|path: &Path| self.skips(path));
        let (source, copy) = (self.staging.target(), &self.staging.files());
        Pass { source, copy, skips, unchanged, flushed_after }.run(pace)
    }

    /// Removes the index, because it would not describe the copy after an interrupted pass.
    fn take_index(&self, session: Option<&str>) -> io::Result<Vec<u64>> {
        let bytes = if_exists(fs::read(self.staging.file(INDEX)))?.unwrap_or_default();
        delete_file(&self.staging.file(INDEX), Reason::Scratch)?;
        let entries = session.and_then(|session| bytes.strip_prefix(session.as_bytes()));
        let (entries, _) = entries.unwrap_or_default().as_chunks();
        Ok(entries.iter().copied().map(u64::from_le_bytes).collect())
    }
}
