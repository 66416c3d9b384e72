//! Makes room on a target that is short of space.

use std::time::Duration;

use bramble_planner::backup::upkeep::{Chore, Room};
use tokio::time::sleep;

use super::visit::{Visit, unix_time};
use crate::backup::{
    error::{BackupError, Result},
    repository::{Repository, RepositoryName},
};

/// ZFS and Btrfs report freed space only after their next commit.
const COMMIT_INTERVAL: Duration = Duration::from_secs(40);

/// The outcome of pruning a repository, in bytes.
#[derive(Default)]
struct Pruned {
    freed: u64,
    /// What an unfinished backup had written. Its next attempt needs at least as much.
    pending: u64,
    /// What thinning may free.
    reclaimable: u64,
}

/// Prunes all repositories, and then gives up old backups for as long as that helps.
pub(super) async fn relieve(visit: &Visit, names: &[RepositoryName]) -> Result<()> {
    if room(visit).await?.shortfall(0) == 0 {
        return Ok(());
    }
    let mut pending = 0;
    let mut reclaimable = Vec::new();
    let mut outcome = Ok(());
    for name in names {
        let pruned = prune(visit, name).await;
        if let Err(busy @ BackupError::Unavailable(_)) = &pruned {
            outcome = Err(busy.clone());
        }
        // The repository's verification reports other errors.
        let pruned = pruned.unwrap_or_default();
        pending += pruned.pending;
        reclaimable.push(pruned.reclaimable);
    }
    // Pruning a busy repository later may be enough.
    outcome?;
    loop {
        let before = room(visit).await?;
        let Some(position) = before.next_to_thin(pending, &reclaimable) else { return Ok(()) };
        let name = &names[position];
        if !visit.in_repository(name, thin_if_tiered).await? {
            reclaimable[position] = 0;
            continue;
        }
        tracing::warn!(repository = name.directory(), "deleted old backups to make space");
        visit.note(name, |findings| findings.thinned_at = Some(unix_time())).await;
        let pruned = prune(visit, name).await?;
        reclaimable[position] = pruned.reclaimable;
        if room(visit).await?.has_gained_nothing(before, pruned.freed) {
            sleep(COMMIT_INTERVAL).await;
            if room(visit).await?.has_gained_nothing(before, pruned.freed) {
                visit.update(|upkeep| upkeep.futile_at = Some(unix_time())).await;
                return Ok(());
            }
        }
    }
}

/// Repeats the prune, because the space that one frees raises the budget of the next.
async fn prune(visit: &Visit, name: &RepositoryName) -> Result<Pruned> {
    let recorded_bytes = visit.observe(name).await?.stored_bytes;
    let mut report = visit.check(name, Chore::Prune).await?;
    let mut freed = report.freed_bytes;
    let pending = (report.health.stored_bytes + freed).saturating_sub(recorded_bytes).min(freed);
    while report.freed_bytes > 0 {
        report = visit.check(name, Chore::Prune).await?;
        freed += report.freed_bytes;
    }
    if visit.current_volume(name).is_none() {
        return Ok(Pruned { freed, ..Pruned::default() });
    }
    let facts = visit.observe(name).await?;
    let may_thin = visit.remembered().may_thin(&facts, unix_time());
    Ok(Pruned { freed, pending, reclaimable: if may_thin { report.history_bytes } else { 0 } })
}

/// A backup may have changed the retention while other repositories were pruned.
fn thin_if_tiered(target: &Repository, name: &RepositoryName) -> std::io::Result<bool> {
    let Some(last) = target.catalog(name)?.thinning_floor()? else { return Ok(false) };
    target.thin(name.series, last)
}

async fn room(visit: &Visit) -> Result<Room> {
    visit.in_target(Repository::room).await
}
