//! The staging directory of a checkpoint, and how it is filled. Everything here blocks.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::{self, BufWriter, Write},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    time::{Duration, Instant, UNIX_EPOCH},
};

use bramble_cluster::Labels;
use bramble_containers::{Layout, Replacement, now};
use bramble_durable::{PendingFile, if_exists};
use rustix::fs::{AtFlags, CWD, FallocateFlags, StatxFlags, fallocate, statx, syncfs};
use serde::{Deserialize, Serialize};

use super::spare::Spare;
use crate::{
    backup::holdings::is_repository_file,
    deletion::{Reason, delete, delete_file},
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
/// The session of the last pass, followed by its fingerprints.
const INDEX: &str = "index";
/// Marks a copy that began as a spare, until a pre-copy has deleted its outdated files.
const REFRESHED: &str = "refreshed";
/// `STATX_MNT_ID_UNIQUE`. Before Linux 6.8, the result is an ID that a later mount can reuse.
const UNIQUE_MOUNT_ID: StatxFlags = StatxFlags::from_bits_retain(0x4000);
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
        if let Err(error) = self.adopt_spare() {
            tracing::warn!(volume = self.name, %error, "failed to reuse a spare checkpoint");
        }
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
        delete_file(&self.staging.file(REFRESHED), Reason::Scratch)?;
        syncfs(&directory)?;
        // If the clock was set back, recent changes looked old.
        let is_reliable = time + started.elapsed() < clock() + CLOCK_TICK / 2
            && self.staging.has_reliable_ctimes()?;
        let Some(session) = session.filter(|_| is_reliable) else { return Ok(()) };
        self.save_index(session, &fingerprints)
    }

    /// Nothing may write to the copied files meanwhile.
    pub(super) fn seal(&self, session: Option<&str>, pace: &mut Pace<'_>) -> io::Result<()> {
        let (directory, staging) = (self.lock()?, &self.staging);
        if staging.has(SEALED)? {
            return Ok(());
        }
        let mut fingerprints = Vec::new();
        if self.is_copied() {
            fingerprints = self.copy(session, Duration::ZERO, pace)?;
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
        if let Some(session) = self.lasting_session(session)
            && !fingerprints.is_empty()
            && let Err(error) = self.save_index(&session, &fingerprints)
        {
            tracing::debug!(volume = self.name, %error, "a refresh will compare all files");
        }
        staging.mark(SEALED)
    }

    /// Whether the checkpoint is complete, and no revert has begun.
    pub(super) fn is_unused(&self) -> io::Result<bool> {
        Ok(self.staging.has(SEALED)? && !self.staging.has_begun_switch()?)
    }

    /// The directory that lists the volume's spare.
    pub(super) fn spare_home(&self) -> PathBuf {
        let staging = self.staging.file("");
        let is_hidden = staging.file_name().is_some_and(Replacement::is_staging);
        match staging.parent() {
            Some(parent) if !is_hidden => parent.to_owned(),
            _ => self.layout.volumes(),
        }
    }

    /// The spares, of any volume, that can be on this one's disk.
    pub(super) fn spares(&self) -> Vec<Spare> {
        Spare::list(&self.spare_home())
    }

    /// Deletes this volume's spares.
    pub(super) fn delete_spares(&self) -> io::Result<()> {
        self.spares().iter().filter(|spare| spare.is_of(&self.name)).try_for_each(Spare::delete)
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
        let skips = &|path: &Path| self.skips(path);
        let (source, copy) = (self.staging.target(), &self.staging.files());
        loop {
            let unchanged = &self.take_index(session)?;
            let result = Pass { source, copy, skips, unchanged, flushed_after }.run(pace);
            let is_full =
                result.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::StorageFull);
            if !is_full || !self.free_spares()? {
                return result;
            }
        }
    }

    /// Replaces the empty copy with the volume's spare, if there is one.
    fn adopt_spare(&self) -> io::Result<()> {
        let Some(spare) = self.spares().into_iter().find(|spare| spare.is_of(&self.name)) else {
            return Ok(());
        };
        let earlier = self.staging.with_directory(spare.directory.clone());
        spare.consume(|| {
            File::create(self.staging.file(REFRESHED))?;
            fs::remove_dir(self.staging.files())?;
            bramble_durable::rename(&earlier.files(), &self.staging.files())?;
            if_exists(fs::rename(earlier.file(INDEX), self.staging.file(INDEX))).map(drop)
        })
    }

    /// Frees space that the measurement has counted as available. Returns `false` if none is left.
    fn free_spares(&self) -> io::Result<bool> {
        let disk = fs::metadata(self.staging.file(""))?.dev();
        let mut spares = self.spares();
        spares.retain(|spare| spare.disk == disk);
        if !spares.is_empty() {
            return spares.iter().try_for_each(Spare::delete).map(|()| true);
        }
        if !self.staging.has(REFRESHED)? {
            return Ok(false);
        }
        // Outdated files take space until the pass reaches their directory.
        delete(&self.staging.files(), Reason::Scratch)?;
        delete_file(&self.staging.file(REFRESHED), Reason::Scratch).map(|()| true)
    }

    /// The session of an index that waits for another update. It also ends with the mount, because
    /// an unplugged disk can keep a write and lose its ctime.
    fn lasting_session(&self, session: Option<&str>) -> Option<String> {
        let found = statx(CWD, self.staging.target(), AtFlags::empty(), UNIQUE_MOUNT_ID).ok()?;
        session.map(|session| format!("mount {} {session}", found.stx_mnt_id))
    }

    fn save_index(&self, session: &str, fingerprints: &[u64]) -> io::Result<()> {
        let mut index = BufWriter::new(PendingFile::create(&self.staging.file(INDEX))?);
        index.write_all(session.as_bytes())?;
        fingerprints.iter().try_for_each(|entry| index.write_all(&entry.to_le_bytes()))?;
        index.into_inner()?.commit()
    }

    /// Removes the index, because it would not describe the copy after an interrupted pass.
    fn take_index(&self, session: Option<&str>) -> io::Result<Vec<u64>> {
        let bytes = if_exists(fs::read(self.staging.file(INDEX)))?.unwrap_or_default();
        delete_file(&self.staging.file(INDEX), Reason::Scratch)?;
        let lasting = self.lasting_session(session);
        let mut sessions = [session, lasting.as_deref()].into_iter().flatten();
        let entries = sessions.find_map(|session| bytes.strip_prefix(session.as_bytes()));
        let (entries, _) = entries.unwrap_or_default().as_chunks();
        Ok(entries.iter().copied().map(u64::from_le_bytes).collect())
    }
}
