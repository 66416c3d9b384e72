//! Verifies and prunes the repositories in the targets that this node serves.
//!
//! A target is visited shortly after each backup, and otherwise about daily. The repositories record
//! their own health, so the nodes on a share see each other's work.

mod shortage;
mod visit;

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use bramble_api_types::volume::VerifiedBackups;
use bramble_cluster::{BackupName, BackupTarget, Medium};
use bramble_planner::backup::upkeep::{AFTER_BACKUP, Chore, RETRY};
use tokio::{sync::oneshot, task::JoinHandle, time::sleep};

use self::visit::Visit;
use super::{
    context::Backups,
    error::{BackupError, Result},
    repository::{Repository, RepositoryName},
    state::BackupState,
};

const POLL_INTERVAL: Duration = Duration::from_secs(15);
/// Longer than the lock of a crashed backup lasts.
const BUSY_TIMEOUT: Duration = Duration::from_secs(150);
const BUSY_INTERVAL: Duration = Duration::from_secs(1);

impl Backups {
    /// Visits targets forever. Each has one worker, so that a hung target delays no other.
    pub async fn maintain_repositories(self) -> ! {
        let known = self.state.saved().upkeep.clone();
        for (location, upkeep) in known {
            self.schedule_visit(&location, RETRY);
            if !upkeep.findings.is_empty() {
                self.state.status_changed.notify_one();
            }
        }
        let mut workers = BTreeMap::<String, JoinHandle<()>>::new();
        loop {
            sleep(POLL_INTERVAL).await;
            workers.retain(|_, worker| !worker.is_finished());
            let visits = self.state.visits().clone();
            for (location, due_at) in visits {
                let Some(target) = BackupTarget::parse(&location) else { continue };
                if due_at <= Instant::now() {
                    let start = || bramble_threads::spawn(self.clone().maintain_target(target));
                    workers.entry(location).or_insert_with(start);
                }
            }
        }
    }

    /// Reads back and prunes the repository that the volume of `backup` has in a target of this node.
    pub async fn verify_repository(
        &self,
        target: &BackupTarget,
        backup: &BackupName,
        accepts_damage: bool,
    ) -> Result<VerifiedBackups> {
        let visit = Visit::new(self, target);
        let names = when_free(|| visit.repositories()).await?;
        let Some(name) = RepositoryName::of(backup).filter(|name| names.contains(name)) else {
            return Ok(VerifiedBackups::default());
        };
        if when_free(|| visit.observe(&name)).await?.backups == 0 {
            return Ok(VerifiedBackups::default());
        }
        self.enroll_target(target).await;
        self.schedule_visit(&visit.location, RETRY);
        let mut report = when_free(|| visit.check(&name, Chore::ReadAll)).await?;
        let read_bytes = report.read_bytes;
        let mut freed_bytes = report.freed_bytes;
        while report.freed_bytes > 0 {
            report = when_free(|| visit.check(&name, Chore::Prune)).await?;
            freed_bytes += report.freed_bytes;
        }
        if accepts_damage {
            when_free(|| visit.in_repository(&name, visit::accept_damage)).await?;
        }
        let facts = when_free(|| visit.observe(&name)).await?;
        let damage = facts.damage.unwrap_or_default();
        Ok(VerifiedBackups {
            backups: facts.backups,
            read_bytes,
            freed_bytes,
            damaged_backups: damage.backups,
            is_accepted: damage.is_accepted,
            damaged_files: report.damaged_files,
            damaged_file_count: report.damaged_file_count,
        })
    }

    /// Remembers that a target of this node has repositories.
    pub(super) async fn enroll_target(&self, target: &BackupTarget) {
        let target = target.on_node(None);
        let is_share = matches!(self.target_medium(&target).await, Medium::Share(_));
        let update = self.state.update(|saved| {
            saved.upkeep.entry(target.to_string()).or_default().is_share = is_share;
        });
        update.await;
    }

    /// Has a target visited once a backup has closed it, whatever the outcome.
    pub(super) fn visit_after(&self, target: &BackupTarget, repository: Repository) -> Repository {
        let (open, closed) = oneshot::channel::<()>();
        let visit = Visit::new(self, target);
        bramble_threads::spawn(async move {
            let _ = closed.await;
            if !visit.is_enrolled() {
                return;
            }
            visit.backups.schedule_visit(&visit.location, AFTER_BACKUP);
            // A repair ends its problem at once. The visit handles any error.
            for directory in visit.remembered().findings.into_keys() {
                if let Some(name) = RepositoryName::parse(&directory) {
                    let _ = visit.observe(&name).await;
                }
            }
        });
        repository.holding(open)
    }

    /// An earlier visit stays as it is.
    fn schedule_visit(&self, location: &str, delay: Duration) {
        let latest = Instant::now() + delay;
        let mut visits = self.state.visits();
        let due_at = visits.entry(location.to_owned()).or_insert(latest);
        *due_at = latest.min(*due_at);
    }

    async fn maintain_target(self, target: BackupTarget) {
        let visit = Visit::new(&self, &target);
        let location = visit.location.as_str();
        self.state.visits().remove(location);
        match maintain_all(&visit).await {
            Ok(()) => {}
            Err(BackupError::Unavailable(_)) => self.schedule_visit(location, RETRY),
            // If the disk returns, its repositories still record their damage.
            Err(BackupError::NotFound(_)) => {
                visit.update(|upkeep| upkeep.findings.clear()).await;
                if !self.can_be_mounted(&target).await {
                    return self.state.update(|saved| drop(saved.upkeep.remove(location))).await;
                }
            }
            Err(error) => tracing::warn!(%error, location, "failed to maintain a backup target"),
        }
        self.schedule_visit(location, visit.remembered().interval());
    }
}

impl BackupState {
    /// Ends the upkeep and the problems of the targets in a volume that was removed.
    pub async fn end_upkeep(self: &Arc<Self>, volume: &str) {
        let prefix = format!("{volume}:");
        self.visits().retain(|location, _| !location.starts_with(&prefix));
        self.update(|saved| saved.upkeep.retain(|location, _| !location.starts_with(&prefix)))
            .await;
        self.status_changed.notify_one();
    }
}

async fn maintain_all(visit: &Visit) -> Result<()> {
    let names = visit.repositories().await?;
    let present = Vec::from_iter(names.iter().map(RepositoryName::directory));
    visit.update(|upkeep| upkeep.findings.retain(|name, _| present.contains(name))).await;
    let mut outcome = shortage::relieve(visit, &names).await;
    for name in &names {
        let maintained = visit.maintain(name).await;
        outcome = maintained.and(outcome);
    }
    outcome
}

/// Repeats an attempt for a while, as long as the repository or its target is busy.
async fn when_free<T, F: Future<Output = Result<T>>>(attempt: impl Fn() -> F) -> Result<T> {
    let mut busy_since = None;
    loop {
        let result = attempt().await;
        let waited = busy_since.get_or_insert_with(Instant::now).elapsed();
        if !matches!(result, Err(BackupError::Unavailable(_))) || waited >= BUSY_TIMEOUT {
            return result;
        }
        sleep(BUSY_INTERVAL).await;
    }
}
