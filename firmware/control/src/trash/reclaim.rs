//! Frees a nearly full disk of this node: first of spare checkpoints and unused images, and then of
//! the entries that backups also hold, oldest first. An entry goes as a whole, and any doubt keeps it.

use std::{
    collections::BTreeMap,
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

use bramble_api_types::volume::BackupFile;
use bramble_cluster::{BackupName, NodeId};
use bramble_planner::trash::may_hold;
use bramble_storage::{
    backup::Part,
    trash::{Place, Record},
};
use futures_util::FutureExt;

use super::{
    listing::list,
    survey::{Entry, Survey},
};
use crate::{
    Control, ControlError,
    backups::{local, stored},
};

const INTERVAL: Duration = Duration::from_secs(30);
/// A comparison reads whole backups, so one that has failed is seldom repeated.
const RETRY_INTERVAL: Duration = Duration::from_secs(24 * 3_600);
/// How many backups are compared with one item. Volumes on several nodes can have the same name.
const MAX_CANDIDATES: usize = 3;

/// Frees space on this node whenever a disk with entries is nearly full.
pub async fn reclaim(control: Arc<Control>) -> ! {
    let mut compared = BTreeMap::<String, Instant>::new();
    loop {
        tokio::time::sleep(INTERVAL).await;
        compared.retain(|_, time| time.elapsed() < RETRY_INTERVAL);
        if let Err(error) = free_space(&control, &mut compared).boxed().await {
            tracing::warn!(%error, "failed to free space in the trash");
        }
    }
}

async fn free_space(
    control: &Arc<Control>,
    compared: &mut BTreeMap<String, Instant>,
) -> Result<(), ControlError> {
    let backups = local(control);
    if let Err(error) = backups.sweep_spares().await {
        tracing::warn!(%error, "failed to sweep the spare checkpoints");
    }
    let crowding = backups.crowding_entries().await?;
    if crowding.is_empty() {
        return Ok(());
    }
    // The next round sees the space of these images.
    let has_evicted =
        backups.is_data_disk_short().await? && control.images.evict_unused(true).await > 0;
    if has_evicted || crowding.iter().all(|id| compared.contains_key(id)) {
        return Ok(());
    }
    let mut entries = own_entries(control).boxed().await;
    entries.retain(|entry| crowding.contains(&entry.id) && !compared.contains_key(&entry.id));
    if entries.is_empty() {
        return Ok(());
    }
    let files = stored::reachable(control).boxed().await;
    while let Some(entry) = entries.pop() {
        if is_locked(control, &entry) || !backups.crowding_entries().await?.contains(&entry.id) {
            continue;
        }
        let mut holders = Vec::new();
        for item in &entry.items {
            let Some(file) = find_holder(control, &item.record, &files).boxed().await else {
                break;
            };
            holders.push(file);
        }
        if holders.len() < entry.items.len() {
            compared.insert(entry.id, Instant::now());
        } else if backups.crowding_entries().await?.contains(&entry.id)
            && !is_locked(control, &entry)
        {
            tracing::info!(entry = entry.id, ?holders, "deleting a trash entry that backups hold");
            for item in &entry.items {
                backups.delete_from_trash(&item.record.key).await?;
            }
        }
    }
    Ok(())
}

/// Whether this node's state has an operation on an entry's volumes, which may be restoring it.
fn is_locked(control: &Control, entry: &Entry) -> bool {
    let state = control.cluster.state();
    entry.items.iter().any(|item| state.check_volume_unlocked(&item.record.volume).is_err())
}

/// The entries that are known to be complete and only on this node, newest first.
async fn own_entries(control: &Arc<Control>) -> Vec<Entry> {
    // Only the leader knows whether an operation has more items to add.
    let listing = list(control).await;
    let mut survey = Survey::take(control).await;
    let is_certain = survey.warnings.is_empty() && listing.warnings.is_empty();
    survey.entries.retain(|entry| {
        let listed = listing.entries.iter().find(|listed| listed.id == entry.id);
        let is_complete = is_certain && listed.is_some_and(|listed| listed.missing.is_empty());
        let is_own = entry.items.iter().all(|item| {
            item.node == control.cluster.node && !matches!(item.record.place, Place::Kept { .. })
        });
        is_own && (is_complete || !entry.record().has_operation)
    });
    survey.entries
}

/// The name of a backup that has all of an item's files.
async fn find_holder(
    control: &Arc<Control>,
    record: &Record,
    files: &[BackupFile],
) -> Option<String> {
    // The journals of a database are beside it.
    let directory =
        record.path.as_deref().and_then(|path| Path::new(path.trim_start_matches('/')).parent());
    let part = Part { path: directory.map(Into::into).unwrap_or_default(), is_listing: false };
    for file in candidates(record, files) {
        let node: NodeId = file.node.parse().ok()?;
        let opening = stored::open_part(control, &file.file, &file.location, node, part.clone());
        let Ok(backup) = opening.await else {
            continue;
        };
        match local(control).require_backed_up(&record.key, backup).await {
            Ok(()) => return Some(file.file.clone()),
            Err(error) => tracing::debug!(file = file.file, %error, "cannot rely on a backup"),
        }
    }
    None
}

/// The newest of `files`, which are sorted oldest first, that may hold an item.
fn candidates<'a>(record: &Record, files: &'a [BackupFile]) -> Vec<&'a BackupFile> {
    let suitable = files.iter().rev().filter(|file| !file.is_damaged()).filter(|file| {
        BackupName::parse(&file.file)
            .is_some_and(|name| may_hold(&name, &record.volume, record.created_at))
    });
    suitable.take(MAX_CANDIDATES).collect()
}
