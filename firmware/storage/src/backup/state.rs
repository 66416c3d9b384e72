//! A node's persistent backup state: `backups.json` in its data directory.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Instant,
};

use bramble_cluster::{BackupHistory, Metric, NodeId, Timestamp, VolumeId};
use bramble_planner::{
    backup::{ServiceRules, Shrinkage, pauses::Pauses, upkeep::TargetUpkeep},
    problems::{About, RepositoryFault, Warning},
};
use serde::{Deserialize, Serialize};
use tokio::sync::{Mutex as AsyncMutex, Notify, OwnedMutexGuard};

use super::{
    status::{self, Status},
    turns::Turns,
};

const FILE: &str = "backups.json";

/// The marker files of a target's accepted disks, and whether each is on the node's own disk.
pub(super) type Markers = BTreeMap<String, bool>;

/// A node's backup history and status. Losing it costs one extra backup of each volume.
#[derive(Debug)]
pub struct BackupState {
    /// The queues of restore jobs.
    pub restores: Turns,
    path: PathBuf,
    saved: Mutex<Saved>,
    writing: Mutex<()>,
    statuses: Mutex<Vec<Status>>,
    target_uses: Mutex<BTreeMap<String, TargetUse>>,
    /// When the upkeep of each target is due.
    visits: Mutex<BTreeMap<String, Instant>>,
    pub(super) status_changed: Notify,
    /// Held while statuses are computed, so that older ones never overwrite newer ones.
    pub(super) reviewing: AsyncMutex<()>,
    running: Mutex<BTreeMap<(VolumeId, Activity), ActivityLock>>,
}

type ActivityLock = Arc<AsyncMutex<()>>;

/// An activity that only one backup of a volume may perform at a time. The two are separate, so
/// that a hung target does not block off-site backups.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Activity {
    /// Writing to a target.
    Store,
    /// Reading the volume.
    Read,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Saved {
    /// The leader's last response, which applies while there is no leader.
    pub(super) rules: ServiceRules,
    /// By series, which is the ID of a named volume.
    pub(super) history: BTreeMap<String, BackupHistory>,
    /// The node that the target of each series named at its last attempt.
    pub(super) receivers: BTreeMap<String, NodeId>,
    /// The scheduled backups of stacks with a volume on this node, by name.
    pub(super) stacks: BTreeMap<String, BackupHistory>,
    /// The repositories that this node has written to, which may outlive their labels.
    pub(super) repositories: BTreeSet<String>,
    /// Identifies the repositories that are directories, disks or shares.
    pub(super) markers: BTreeMap<String, Markers>,
    /// The repositories that are running out of space, and whether each is on a share.
    pub(super) filling: BTreeMap<String, bool>,
    /// The names of volumes that were created for a dump that is not loaded yet. A backup of one
    /// would become its latest and hide that dump.
    pub(super) awaiting_dump: BTreeSet<String>,
    /// The volumes whose backups have shrunk sharply, by name.
    pub(super) shrunk: BTreeMap<String, Shrinkage>,
    /// The recent pauses of the volumes with an automatic schedule, by series.
    pub(super) pauses: BTreeMap<String, Pauses>,
    /// The series whose backups were all made before their application was healthy.
    pub(super) premature: BTreeSet<String>,
    /// Whether the cluster encrypted its backups in the last map, or that record was lost.
    pub(super) needs_key: bool,
    /// The targets with restic repositories that this node verifies and prunes.
    pub(super) upkeep: BTreeMap<String, TargetUpkeep>,
}

/// The last use and measurement of a target on this node.
#[derive(Debug, Clone, Copy)]
pub(super) struct TargetUse {
    pub(super) used_at: Instant,
    pub(super) measured_at: Instant,
    /// The bytes that backups could still take.
    pub(super) spare: u64,
    /// Whether it was being written to.
    pub(super) is_active: bool,
}

impl TargetUse {
    pub(super) fn now(spare: u64) -> Self {
        Self { used_at: Instant::now(), measured_at: Instant::now(), spare, is_active: true }
    }
}

impl BackupState {
    /// Reads the state from a data directory. Blocks.
    pub fn open(data_dir: &Path) -> Arc<Self> {
        let path = data_dir.join(FILE);
        let saved = fs::read(&path).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?));
        let is_lost = saved.as_ref().is_err_and(|error| error.kind() != io::ErrorKind::NotFound);
        if is_lost {
            let effect = "the backup history was reset; stored backups are not affected";
            bramble_durable::corruption::report(&path, effect);
        }
        Arc::new(Self {
            restores: Turns::default(),
            path,
            saved: Mutex::new(
                saved.unwrap_or_else(|_| Saved { needs_key: is_lost, ..Saved::default() }),
            ),
            writing: Mutex::default(),
            statuses: Mutex::default(),
            target_uses: Mutex::default(),
            visits: Mutex::default(),
            status_changed: Notify::new(),
            reviewing: AsyncMutex::default(),
            running: Mutex::default(),
        })
    }

    /// A health warning for each volume whose backup has failed, is overdue or does not protect it.
    pub fn warnings(&self) -> Vec<String> {
        self.conditions().into_iter().map(|warning| warning.text).collect()
    }

    pub(super) fn conditions(&self) -> Vec<Warning> {
        let shrunk = self.shrinkage_warnings();
        let faults = self.repository_warnings();
        let filling = self.saved().filling.clone().into_iter().map(|(location, is_share)| {
            let text = format!(
                "backup target {location} has little space left; free space on it, or choose \
                 another with --to (`bramble protection enable`, `bramble stack protect`) or the \
                 label bramble.backup.to"
            );
            About::FillingTarget { location, is_share }.warning(text)
        });
        let stacks = self.saved().stacks.clone().into_iter().filter_map(|(stack, history)| {
            let text = format!("stack {stack} is not backed up as a whole: {}", history.error?);
            Some(About::StackBackup(stack).warning(text))
        });
        lock(&self.statuses)
            .iter()
            .filter_map(Status::warning)
            .chain(stacks)
            .chain(shrunk)
            .chain(faults)
            .chain(filling)
            .collect()
    }

    fn repository_warnings(&self) -> Vec<Warning> {
        let mut warnings = Vec::new();
        for (location, upkeep) in &self.saved().upkeep {
            for findings in upkeep.findings.values() {
                warnings.extend(RepositoryFault::ALL.into_iter().filter_map(|fault| {
                    let volume = findings.volume.clone();
                    let about = About::Repository { volume, fault, is_share: upkeep.is_share };
                    Some(about.warning(fault.describe(findings, location)?))
                }));
            }
        }
        warnings
    }

    /// Leaves out the volumes that this node no longer backs up.
    fn shrinkage_warnings(&self) -> Vec<Warning> {
        let shrunk = self.saved().shrunk.clone();
        let warning = |status: &Status| {
            let text = shrunk.get(&status.volume)?.describe(&status.volume);
            Some(About::ShrunkBackup(status.volume.clone()).warning(text))
        };
        lock(&self.statuses).iter().filter_map(warning).collect()
    }

    /// The failed and overdue backups, by volume name.
    pub fn warnings_by_volume(&self) -> BTreeMap<String, String> {
        let statuses = lock(&self.statuses);
        statuses.iter().filter_map(|it| Some((it.volume.clone(), it.failure()?))).collect()
    }

    /// When each volume that has a schedule was last backed up, by name.
    pub fn last_successes(&self) -> BTreeMap<String, Option<Timestamp>> {
        lock(&self.statuses).iter().map(|it| (it.volume.clone(), it.history.succeeded_at)).collect()
    }

    /// The metrics of each volume that has a schedule.
    pub fn metrics(&self) -> Vec<Metric> {
        status::metrics(&lock(&self.statuses))
    }

    /// The outcome of a series of backups on this node.
    pub fn history(&self, series: VolumeId) -> Option<BackupHistory> {
        self.saved().history.get(&series.to_string()).cloned()
    }

    pub(super) fn set_statuses(&self, statuses: Vec<Status>) {
        *lock(&self.statuses) = statuses;
        self.status_changed.notify_one();
    }

    pub(super) fn target_uses(&self) -> MutexGuard<'_, BTreeMap<String, TargetUse>> {
        lock(&self.target_uses)
    }

    pub(super) fn visits(&self) -> MutexGuard<'_, BTreeMap<String, Instant>> {
        lock(&self.visits)
    }

    pub(super) fn saved(&self) -> MutexGuard<'_, Saved> {
        lock(&self.saved)
    }

    /// Applies a change, and writes the file if anything differs. The change stays in effect if
    /// the write fails, so that a full disk does not cause a backup at every check.
    pub(super) async fn update(self: &Arc<Self>, change: impl FnOnce(&mut Saved)) {
        {
            let mut saved = self.saved();
            let before = saved.clone();
            change(&mut saved);
            if *saved == before {
                return;
            }
        }
        let state = Arc::clone(self);
        let written = bramble_threads::blocking(move || {
            let _writing = lock(&state.writing);
            let bytes = serde_json::to_vec(&*state.saved())?;
            // Dump commands may contain passwords.
            bramble_durable::write_with_mode(&state.path, &bytes, 0o600)
        });
        if let Err(error) = written.await {
            tracing::warn!(%error, "failed to save the backup history");
        }
    }

    /// Waits until no other backup of the volume performs the activity.
    pub(super) async fn exclusive(
        &self,
        volume: VolumeId,
        activity: Activity,
    ) -> OwnedMutexGuard<()> {
        let lock = {
            let mut running = lock(&self.running);
            running.retain(|_, lock| Arc::strong_count(lock) > 1);
            Arc::clone(running.entry((volume, activity)).or_default())
        };
        lock.lock_owned().await
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
