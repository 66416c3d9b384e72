//! The build cache: one draft per step in `steps/<key>`.
//!
//! Losing a step only costs time, so its file is not synced. A truncated file is ignored, and
//! deleted when the store is opened.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::PathBuf,
    time::{Duration, SystemTime},
};

use bramble_cluster::Digest;

use super::{Draft, ImageStore, store::Inner};

/// Maximum cached steps. The least recently used are evicted.
const MAX_STEPS: usize = 1_000;
/// How long an unused step is kept.
const RETENTION: Duration = Duration::from_hours(14 * 24);

/// The blobs and layers that each step depends on.
pub(super) type Steps = BTreeMap<Digest, Vec<Digest>>;

/// The result of pruning the build cache.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PrunedSteps {
    /// The removed steps.
    pub steps: Vec<Digest>,
    /// The blob bytes reclaimed.
    pub bytes: u64,
}

impl ImageStore {
    /// Removes the steps not used since `before`, and the data that only they needed.
    pub async fn prune_build_cache(&self, before: SystemTime) -> PrunedSteps {
        let inner = std::sync::Arc::clone(&self.inner);
        super::blocking(move || {
            let old = inner.steps_by_age().into_iter().filter(|(used, _)| *used < before);
            let steps: Vec<Digest> = old.map(|(_, step)| step).collect();
            let blobs = |inner: &Inner| {
                let blobs = inner.blobs.list().unwrap_or_default();
                blobs.iter().filter_map(|blob| inner.blobs.size(*blob)).sum::<u64>()
            };
            let size = blobs(&inner);
            inner.remove_steps(&steps);
            inner.collect_garbage();
            PrunedSteps { steps, bytes: size.saturating_sub(blobs(&inner)) }
        })
        .await
    }
}

impl Inner {
    fn step_path(&self, step: Digest) -> PathBuf {
        self.directory.join("steps").join(step.hex())
    }

    /// Returns a step's cached result. Blocks.
    pub(super) fn cached_step(&self, step: Digest) -> Option<Draft> {
        if !self.has_step(step) {
            return None;
        }
        let path = self.step_path(step);
        let draft = serde_json::from_slice(&fs::read(&path).ok()?).ok()?;
        // Record the use. A failure only makes the step expire earlier.
        let _ = fs::File::open(&path).and_then(|file| file.set_modified(SystemTime::now()));
        Some(draft)
    }

    pub(super) fn has_step(&self, step: Digest) -> bool {
        self.state().steps.contains_key(&step)
    }

    /// Caches a step's result. Blocks.
    pub(super) fn write_step(&self, step: Digest, draft: &Draft) {
        let written = serde_json::to_vec(draft)
            .map_err(std::io::Error::other)
            .and_then(|bytes| fs::write(self.step_path(step), bytes));
        match written {
            Ok(()) => drop(self.state().steps.insert(step, draft.dependencies().collect())),
            Err(error) => tracing::warn!(%error, "failed to cache a build step"),
        }
    }

    /// Removes the steps that depend on any of `layers` that no image has any more. Blocks.
    pub(super) fn remove_steps_without(&self, layers: &BTreeSet<Digest>) {
        let steps: Vec<Digest> = {
            let state = self.state();
            let kept: BTreeSet<_> = state.images.values().flat_map(|it| &it.layers).collect();
            let is_removed = |needed: &Digest| layers.contains(needed) && !kept.contains(needed);
            let steps = state.steps.iter().filter(|(_, needs)| needs.iter().any(is_removed));
            steps.map(|(step, _)| *step).collect()
        };
        self.remove_steps(&steps);
    }

    /// Loads the cache, deleting expired, corrupt and incomplete steps. Blocks.
    pub(super) fn read_steps(&self) {
        let now = SystemTime::now();
        let mut found = Steps::new();
        let mut stale = Vec::new();
        let by_age = self.steps_by_age();
        let excess = by_age.len().saturating_sub(MAX_STEPS);
        for (index, (used, step)) in by_age.into_iter().enumerate() {
            let is_old = now.duration_since(used).is_ok_and(|age| age > RETENTION);
            let draft = fs::read(self.step_path(step)).ok();
            let draft = draft.and_then(|bytes| serde_json::from_slice::<Draft>(&bytes).ok());
            let draft = draft.filter(|draft| {
                index >= excess
                    && !is_old
                    && self.is_unpacked(draft.layers())
                    && draft.blobs().iter().all(|it| self.blobs.size(it.digest) == Some(it.size))
            });
            match draft {
                Some(draft) => drop(found.insert(step, draft.dependencies().collect())),
                None => stale.push(step),
            }
        }
        self.state().steps = found;
        self.remove_steps(&stale);
    }

    /// All steps on disk, least recently used first.
    fn steps_by_age(&self) -> Vec<(SystemTime, Digest)> {
        let entries = fs::read_dir(self.directory.join("steps")).into_iter().flatten().flatten();
        let mut steps: Vec<_> = entries
            .filter_map(|entry| {
                let name = format!("sha256:{}", entry.file_name().to_string_lossy());
                Some((entry.metadata().ok()?.modified().ok()?, name.parse().ok()?))
            })
            .collect();
        steps.sort_unstable();
        steps
    }

    fn remove_steps(&self, steps: &[Digest]) {
        for step in steps {
            self.state().steps.remove(step);
            if let Err(error) = fs::remove_file(self.step_path(*step)) {
                tracing::debug!(%error, "a cached build step was already removed");
            }
        }
    }
}
