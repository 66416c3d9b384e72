//! Verifies and prunes a repository, and keeps the record of its health.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::Path,
    time::{SystemTime, UNIX_EPOCH},
};

use rustic_core::{FileType, Id, repofile::BlobType};

use crate::{
    cipher::hash,
    compaction::{prune, reclaimable, reconcile},
    frames::encode,
    jobs::{Check, Reading, Report},
    keys::Keys,
    nodes::shown,
    packs::{BlobKey, Pack},
    protocol::Purpose,
    records::{HEALTH, Health},
    repository::{Chunks, Repository},
    store::Store,
    survey::Survey,
};

/// The number of slices that cover a large repository.
const SLICES: u64 = 30;
const SLICE_BYTES_MIN: u64 = 256 << 20;
/// The blobs below an unreadable tree look unneeded, so nothing is pruned until the tree has stayed
/// unreadable for this long.
const GRACE_SECONDS: u64 = 14 * 24 * 3_600;
const NAMED_FILES: usize = 100;

pub(crate) fn check(store: Store, keys: &Keys, job: &Check) -> io::Result<Report> {
    // Reading can take hours, and needs no lock.
    let repository = Repository::open(store.clone(), keys)?;
    let slice = read_back(&repository, job.reading)?;
    let repository = Repository::lock(store, keys, Purpose::Upkeep)?;
    let mut health = Health::load(&repository)?;
    let survey = health.assess(&repository, &slice.suspect)?;
    if job.reading != Reading::Nothing {
        health.verified_at = Some(now());
        if slice.cursor.is_empty() {
            health.fully_verified_at = health.verified_at;
        }
        health.cursor = slice.cursor;
    }
    health.save(&repository)?;
    let bytes_before = health.stored_bytes;
    let is_recent =
        health.damaged_at.is_some_and(|time| now() < time.saturating_add(GRACE_SECONDS));
    let mut history_bytes = 0;
    if let Some(budget) = job.prune_budget.filter(|_| !(survey.is_partial && is_recent)) {
        prune(&repository, survey.needed, budget)?;
        health.save(&repository)?;
        if !job.expendable.is_empty() && health.damaged.is_empty() {
            history_bytes = measure_history(&repository, &job.expendable)?;
        }
    }
    Ok(Report {
        damaged_files: survey.damaged.iter().take(NAMED_FILES).map(|path| shown(path)).collect(),
        damaged_file_count: survey.damaged.len(),
        read_bytes: slice.bytes,
        freed_bytes: bytes_before.saturating_sub(health.stored_bytes),
        history_bytes,
        health,
    })
}

/// All other snapshots stay, including those that the owner has added with restic.
fn measure_history(repository: &Repository, expendable: &BTreeSet<String>) -> io::Result<u64> {
    let stored = repository.store.list(FileType::Snapshot)?;
    let snapshots = BTreeSet::from_iter(stored.keys().map(|id| id.to_hex().to_string()));
    let index = repository.index(Chunks::default())?;
    let mut kept = Survey::default();
    for id in snapshots.difference(expendable) {
        // Retention takes no lock, so the snapshot may be gone.
        let snapshot = repository.store.readable(repository.snapshot(id))?;
        let Some(snapshot) = snapshot else { return Ok(0) };
        kept.visit(repository, &index, snapshot.tree, Path::new(""))?;
    }
    drop(index);
    reclaimable(repository, &kept.needed)
}

/// Records the damage that a restore has met, so that it is reported and the next backup repairs it.
pub(crate) fn record_damage(store: Store, keys: &Keys, suspect: &BTreeSet<Id>) -> io::Result<()> {
    let repository = Repository::lock(store, keys, Purpose::Upkeep)?;
    let mut health = Health::load(&repository)?;
    health.assess(&repository, suspect)?;
    health.save(&repository)
}

#[derive(Default)]
struct Slice {
    suspect: BTreeSet<Id>,
    bytes: u64,
    /// The last pack that was read, unless it is the last of all.
    cursor: String,
}

fn read_back(repository: &Repository, reading: Reading) -> io::Result<Slice> {
    let mut slice = Slice::default();
    if reading == Reading::Nothing {
        return Ok(slice);
    }
    let mut packs = repository.store.list(FileType::Pack)?;
    let mut limit = u64::MAX;
    if reading == Reading::Slice {
        limit = SLICE_BYTES_MIN.max(packs.values().sum::<u64>() / SLICES);
        let cursor = Health::load(repository)?.cursor;
        packs.retain(|id, _| id.to_hex().as_str() > cursor.as_str());
    }
    for (id, bytes) in packs {
        if slice.bytes >= limit {
            return Ok(slice);
        }
        let verdict = Pack::read(repository, id, bytes).and_then(|pack| pack.is_intact(repository));
        if repository.store.readable(verdict)? != Some(true) {
            slice.suspect.insert(id);
        }
        slice.bytes += bytes;
        slice.cursor = id.to_hex().to_string();
    }
    slice.cursor.clear();
    Ok(slice)
}

impl Health {
    pub(crate) fn load(repository: &Repository) -> io::Result<Self> {
        let bytes = repository.store.readable(repository.store.read_path(HEALTH))?;
        Ok(serde_json::from_slice(&bytes.unwrap_or_default()).unwrap_or_default())
    }

    /// Notes which files the repository has, and returns whether they differ from the noted ones.
    pub(crate) fn count_files(&mut self, files: &BTreeMap<Id, u64>) -> io::Result<bool> {
        self.stored_bytes = files.values().sum();
        let digest = hash(&encode(files)?).to_hex().to_string();
        Ok(std::mem::replace(&mut self.files, digest) != self.files)
    }

    pub(crate) fn save(&mut self, repository: &Repository) -> io::Result<()> {
        self.count_files(&repository.files()?)?;
        self.write(repository)
    }

    /// Like [`Self::save`], for a caller that has just counted the files.
    pub(crate) fn write(&self, repository: &Repository) -> io::Result<()> {
        if *self == Self::load(repository)? {
            return Ok(());
        }
        repository.store.write_path(HEALTH, serde_json::to_vec(self)?)
    }

    /// Removes damaged blobs from the index, so that a backup stores them again, and finds the
    /// snapshots that need them.
    pub(crate) fn assess(
        &mut self,
        repository: &Repository,
        suspect: &BTreeSet<Id>,
    ) -> io::Result<Survey> {
        repository.repair_snapshots()?;
        let mut rejected = reconcile(repository, suspect)?;
        let mut survey = self.survey(repository)?;
        if !survey.suspect.is_empty() {
            rejected = reconcile(repository, &survey.suspect)?;
            survey = self.survey(repository)?;
        }
        let losses = hash(&encode(&survey.missing)?).to_hex().to_string();
        if survey.missing.is_empty() {
            self.needs_repair = false;
            rejected.iter().try_for_each(|id| repository.store.remove(FileType::Pack, id))?;
        } else if losses != self.losses {
            self.needs_repair = true;
            self.damaged_at = Some(now());
        }
        self.losses = losses;
        Ok(survey)
    }

    /// Includes the snapshots that the owner has added with restic.
    fn survey(&mut self, repository: &Repository) -> io::Result<Survey> {
        let store = &repository.store;
        let listed = || {
            Ok::<_, io::Error>(BTreeSet::from_iter(
                repository.records()?.into_iter().map(|record| record.snapshot),
            ))
        };
        let mut snapshots = listed()?;
        snapshots.extend(store.list(FileType::Snapshot)?.keys().map(|id| id.to_hex().to_string()));
        let index = repository.index(Chunks::default())?;
        let mut survey = Survey::default();
        self.damaged.clear();
        for id in snapshots {
            let is_complete = match repository.snapshot(&id) {
                Ok(snapshot) => survey.visit(repository, &index, snapshot.tree, Path::new(""))?,
                // Retention takes no lock.
                Err(error)
                    if error.kind() == io::ErrorKind::NotFound && !listed()?.contains(&id) =>
                {
                    true
                }
                Err(_) => {
                    survey.is_partial = true;
                    survey.missing.insert(BlobKey::new(BlobType::Tree, &hash(id.as_bytes())));
                    survey.damaged.insert("".into());
                    false
                }
            };
            if !is_complete {
                self.damaged.insert(id);
            }
        }
        store.connection.check().map(|()| survey)
    }
}

fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}
