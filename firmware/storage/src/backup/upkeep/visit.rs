//! The steps of upkeep in one target. The target is open only during a step, and a step gives way to
//! any operation on the target's volume or disk.

use std::{collections::BTreeSet, io, sync::Arc, time::Duration};

use bramble_cluster::BackupTarget;
use bramble_containers::{BackgroundUse, now};
use bramble_planner::{
    backup::upkeep::{Chore, Damage, Facts, Findings, TargetUpkeep},
    volumes::edits::copy_obstacle,
};
use bramble_snapshots::{Check, Health, Reading, Report};
use tokio::time::timeout;

use crate::backup::{
    context::{Backups, on_thread},
    engines::{RunningEngine, failure},
    error::{BackupError, Result},
    repository::{Repository, RepositoryName},
    source::series_of,
};

const WATCH_INTERVAL: Duration = Duration::from_millis(250);
/// How many damaged files the node's state names.
const REMEMBERED_FILES: usize = 5;

/// Access to a target of this node. [`BackupError::Unavailable`] means that it is busy.
pub(super) struct Visit {
    pub(super) backups: Backups,
    pub(super) location: String,
    target: BackupTarget,
}

impl Visit {
    pub(super) fn new(backups: &Backups, target: &BackupTarget) -> Self {
        let target = target.on_node(None);
        Self { backups: backups.clone(), location: target.to_string(), target }
    }

    /// Does the work that is due in a repository. Fails only if that must be repeated soon.
    pub(super) async fn maintain(&self, name: &RepositoryName) -> Result<()> {
        let error = match self.run_due_chore(name).await {
            Ok(()) => return Ok(()),
            Err(error @ BackupError::Unavailable(_)) => return Err(error),
            // It belongs to another cluster, whose key or permissions this node lacks.
            Err(BackupError::Conflict(_)) if self.current_volume(name).is_none() => return Ok(()),
            Err(error) => error,
        };
        tracing::warn!(%error, location = self.location, "failed to verify backups");
        self.note(name, |findings| findings.fail(error.to_string(), unix_time())).await;
        Ok(())
    }

    async fn run_due_chore(&self, name: &RepositoryName) -> Result<()> {
        let facts = self.observe(name).await?;
        let findings = self.remembered().findings.remove(&name.directory()).unwrap_or_default();
        let Some(chore) = findings.chore(&facts, unix_time()) else { return Ok(()) };
        let is_share = self.remembered().is_share;
        if is_share
            && !self.in_repository(name, |target, name| target.catalog(name)?.claim()).await?
        {
            return Err(self.busy());
        }
        let checked = self.check(name, chore).await;
        if is_share {
            // A claim that stays behind expires.
            let _ = self
                .in_repository(name, |target, name| target.catalog(name)?.release_claim())
                .await;
        }
        match checked {
            Err(_) if facts.backups == 0 => Ok(()),
            Err(BackupError::Unavailable(reason)) if facts.is_overdue(unix_time()) => {
                Err(BackupError::Failed(reason))
            }
            checked => checked.map(drop),
        }
    }

    pub(super) async fn repositories(&self) -> Result<Vec<RepositoryName>> {
        self.in_target(Repository::repositories).await
    }

    /// Reads what a repository records, and updates its problems.
    pub(super) async fn observe(&self, name: &RepositoryName) -> Result<Facts> {
        let facts = self.in_repository(name, read_facts).await?;
        // Another cluster reports its own damage. A check shows whether this one has the key.
        if self.current_volume(name).is_some()
            || self.remembered().findings.contains_key(&name.directory())
        {
            self.note(name, |findings| findings.observe(&facts, unix_time())).await;
        }
        Ok(facts)
    }

    /// Runs the engine on a repository, and updates its problems.
    pub(super) async fn check(&self, name: &RepositoryName, chore: Chore) -> Result<Report> {
        let budget = self.in_target(Repository::room).await?.prune_budget();
        let reading = match chore {
            Chore::NameFiles | Chore::Prune => Reading::Nothing,
            Chore::ReadSlice => Reading::Slice,
            Chore::ReadAll => Reading::Everything,
        };
        let prune_budget = (chore != Chore::NameFiles).then_some(budget);
        let expendable = match chore {
            // An unreadable manifest prevents thinning, but not pruning.
            Chore::Prune => {
                self.in_repository(name, Repository::expendable).await.unwrap_or_default()
            }
            _ => BTreeSet::new(),
        };
        let job = Check { repository: name.directory(), reading, prune_budget, expendable };
        let report = self.run(job).await?;
        let facts = self.in_repository(name, read_facts).await?;
        let noted = self.note(name, |findings| {
            findings.observe(&facts, unix_time());
            findings.files = report.damaged_files.iter().take(REMEMBERED_FILES).cloned().collect();
            findings.file_count = report.damaged_file_count;
            if reading != Reading::Nothing {
                findings.failure = None;
            }
        });
        noted.await;
        Ok(report)
    }

    async fn run(&self, job: Check) -> Result<Report> {
        let layout = self.backups.engine.supervisor().layout();
        let disks = layout.known_disks();
        let permit = self.permit()?;
        let target = self.backups.repository(&self.target, false).await?.holding(permit.clone());
        let engine = RunningEngine::new(self.backups.local_engine(target).await?);
        let action = format!("verify {}", job.repository);
        let mut checked = Box::pin(engine.run(action, move |engine| engine.check(job)));
        loop {
            if let Ok(result) = timeout(WATCH_INTERVAL, &mut checked).await {
                return result;
            }
            let is_wanted = permit.as_deref().is_some_and(BackgroundUse::must_end);
            if is_wanted || self.is_leaving() || layout.known_disks() != disks {
                return Err(self.busy());
            }
        }
    }

    pub(super) async fn in_target<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Repository) -> io::Result<T> + Send + 'static,
    ) -> Result<T> {
        let permit = self.permit()?;
        let target = self.backups.repository(&self.target, false).await?.holding(permit);
        let action = format!("access {}", self.location);
        on_thread(move || work(&target).map_err(|error| failure(&action, &error))).await
    }

    pub(super) async fn in_repository<T: Send + 'static>(
        &self,
        name: &RepositoryName,
        work: fn(&Repository, &RepositoryName) -> io::Result<T>,
    ) -> Result<T> {
        let name = name.clone();
        self.in_target(move |target| work(target, &name)).await
    }

    /// The name of a repository's volume, if this cluster still uses that.
    pub(super) fn current_volume(&self, name: &RepositoryName) -> Option<String> {
        let map = self.backups.cluster.map();
        let mut current = map.volumes.values().filter(|volume| !volume.is_superseded);
        let volume = current.find(|volume| series_of(volume.node, &volume.copy) == name.series)?;
        Some(volume.copy.name.clone())
    }

    pub(super) fn is_enrolled(&self) -> bool {
        self.backups.state.saved().upkeep.contains_key(&self.location)
    }

    pub(super) fn remembered(&self) -> TargetUpkeep {
        self.backups.state.saved().upkeep.get(&self.location).cloned().unwrap_or_default()
    }

    pub(super) async fn update(&self, change: impl FnOnce(&mut TargetUpkeep)) {
        let update = self.backups.state.update(|saved| {
            if let Some(upkeep) = saved.upkeep.get_mut(&self.location) {
                change(upkeep);
            }
        });
        update.await;
        self.backups.state.status_changed.notify_one();
    }

    pub(super) async fn note(&self, name: &RepositoryName, change: impl FnOnce(&mut Findings)) {
        let volume = self.current_volume(name).unwrap_or_else(|| name.stem.clone());
        let update = self.update(|upkeep| {
            let new = Findings { volume, ..Findings::default() };
            change(upkeep.findings.entry(name.directory()).or_insert(new));
            upkeep.findings.retain(|_, findings| !findings.is_empty());
        });
        update.await;
    }

    /// A directory needs none.
    fn permit(&self) -> Result<Option<Arc<BackgroundUse>>> {
        let BackupTarget::Volume { name, .. } = &self.target else { return Ok(None) };
        match self.backups.engine.supervisor().use_in_background(name) {
            Some(permit) if !self.is_leaving() => Ok(Some(Arc::new(permit))),
            _ => Err(self.busy()),
        }
    }

    /// Whether the target's volume is being moved or converted.
    fn is_leaving(&self) -> bool {
        let BackupTarget::Volume { name, .. } = &self.target else { return false };
        let node = self.backups.cluster.node();
        self.backups.cluster.map().volumes.values().any(|volume| {
            volume.node == node
                && volume.copy.name == *name
                && copy_obstacle(volume, node).is_some()
        })
    }

    fn busy(&self) -> BackupError {
        BackupError::Unavailable(format!("another operation is using {}", self.location))
    }
}

pub(super) fn unix_time() -> u64 {
    now().as_millis() / 1_000
}

/// Ends the problem for the damage that a repository records now. Its backups stay as they are.
pub(super) fn accept_damage(target: &Repository, name: &RepositoryName) -> io::Result<()> {
    let health = target.catalog(name)?.health()?;
    if health.damaged.is_empty() || is_accepted(target, name, &health)? {
        return Ok(());
    }
    target.mark(&acceptance_marker(name, &health))
}

fn is_accepted(target: &Repository, name: &RepositoryName, health: &Health) -> io::Result<bool> {
    target.has_any([acceptance_marker(name, health)].iter())
}

/// Further damage changes the name.
fn acceptance_marker(name: &RepositoryName, health: &Health) -> String {
    let losses = health.losses.chars().filter(char::is_ascii_hexdigit).take(16);
    format!(".{}-{}.lost", name.series, String::from_iter(losses))
}

fn read_facts(target: &Repository, name: &RepositoryName) -> io::Result<Facts> {
    let catalog = target.catalog(name)?;
    let records = catalog.records()?;
    let health = catalog.health()?;
    let damaged = records.iter().filter(|record| health.damaged.contains(&record.snapshot));
    let damage = Damage {
        backups: damaged.map(|record| name.backup(record).to_string()).collect(),
        found_at: health.damaged_at,
        needs_repair: health.needs_repair,
        is_accepted: !health.damaged.is_empty() && is_accepted(target, name, &health)?,
    };
    Ok(Facts {
        backups: records.len(),
        verified_at: health.verified_at,
        idle_time: catalog.idle_time()?,
        stored_bytes: health.stored_bytes,
        is_tiered: catalog.thinning_floor()?.is_some(),
        damage: (!damage.backups.is_empty()).then_some(damage),
    })
}
