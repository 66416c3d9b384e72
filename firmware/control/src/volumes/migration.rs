//! Starts volume migrations and reports their progress. The leader drives a migration, so it continues
//! if the client disconnects.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use bramble_api_types::{escape_component, volume::MoveProgress};
use bramble_cluster::{ClusterState, Command, Feature, NodeId, Version, VolumeCommand, VolumeId};
use bramble_planner::{
    backup::protection::{is_beside, target_of},
    volumes::{MoveError, plan_move},
};
use serde::{Deserialize, Serialize};
use tokio::{
    sync::mpsc,
    time::{sleep, timeout},
};

use super::{
    catalog::{self, POLL_INTERVAL},
    find, missing,
};
use crate::{Control, ControlError, lookup, transfers::PROGRESS_LINES};

/// How long the last progress line waits for the source's copies to be deleted.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(5);

/// The volumes that move together.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct MigrationPlan {
    names: BTreeSet<String>,
    to: NodeId,
    hostname: String,
    version: Version,
    /// Empty if the leader does not track volumes.
    #[serde(default)]
    ids: BTreeSet<VolumeId>,
    /// The epoch that the requested volume's new copy will have.
    #[serde(default)]
    epoch: u64,
    /// The effects on the volumes' backups.
    #[serde(default)]
    warnings: Vec<String>,
}

/// Starts to move a volume of this node to the node `to`, and returns its progress.
pub async fn start(
    control: Arc<Control>,
    name: &str,
    to: &str,
) -> Result<mpsc::Receiver<MoveProgress>, ControlError> {
    find(&control, name).await?;
    let id = catalog::register(&control, name).await?;
    let from = control.cluster.node.to_string();
    let path = format!("/bramble/volumes/{name}/together?from={from}&to={}", escape_component(to));
    let plan =
        catalog::read_from_leader(&control, &path, |state| plan(state, name, &from, to)).await?;
    let users = control.engine.volume_users();
    if let Some((name, user)) = plan.names.iter().find_map(|it| Some((it, users.get(it)?.first()?)))
    {
        let message = format!("volume {name} is in use by container {user}: remove it first");
        return Err(ControlError::Conflict(message));
    }
    let command = VolumeCommand::StartMigration { ids: plan.ids.clone(), to: plan.to };
    control.cluster.change(Command::Volume(command)).await?;
    let (lines, progress) = mpsc::channel(PROGRESS_LINES);
    bramble_threads::spawn(async move {
        let last = tokio::select! {
            last = follow(&control, id, &plan, &lines) => last,
            () = lines.closed() => return,
        };
        drop(lines.send(last).await);
    });
    Ok(progress)
}

/// Checks a migration and finds the volumes that must move with `name`.
pub fn plan(
    state: &ClusterState,
    name: &str,
    from: &str,
    to: &str,
) -> Result<MigrationPlan, ControlError> {
    state.require(Feature::Volumes)?;
    let (from, to) = (lookup::node(state, from)?, lookup::node(state, to)?);
    let volume = state.volumes().local(name, from.id).ok_or_else(|| missing(name))?;
    let group = plan_move(state, volume, to).map_err(|error| match error {
        MoveError::SameNode(..) => ControlError::BadRequest(error.to_string()),
        _ => ControlError::Conflict(error.to_string()),
    })?;
    let warnings = group.iter().filter_map(|volume| {
        let target = target_of(state, volume).filter(|target| is_beside(state, to, target))?;
        Some(format!(
            "losing {} would lose both volume {} and its backups in {target}; choose another backup \
             target",
            to.description.hostname, volume.copy.name
        ))
    });
    Ok(MigrationPlan {
        warnings: warnings.collect(),
        names: group.iter().map(|it| it.copy.name.clone()).collect(),
        to: to.id,
        hostname: to.description.hostname.clone(),
        version: state.version(),
        ids: group.iter().map(|it| it.copy.id).collect(),
        epoch: volume.last_epoch + 1,
    })
}

/// Sends progress until the migration ends, and returns the last line. A slow reader misses some.
async fn follow(
    control: &Control,
    id: VolumeId,
    plan: &MigrationPlan,
    lines: &mpsc::Sender<MoveProgress>,
) -> MoveProgress {
    for name in &plan.names {
        drop(lines.try_send(MoveProgress::Stopping { volume: name.clone() }));
    }
    let mut sent = control.cluster.transfers.subscribe();
    let volume = loop {
        let map = control.node.network_map();
        let is_moving = plan.ids.iter().filter_map(|id| map.volumes.get(id)).any(|it| {
            it.migration.is_some() || it.replication.as_ref().is_some_and(|it| it.move_to.is_some())
        });
        match map.volumes.get(&id) {
            None => return MoveProgress::Failed("the volume was removed".to_owned()),
            Some(it) if it.last_epoch >= plan.epoch && !is_moving => break it.clone(),
            Some(_) => {}
        }
        if sent.has_changed().is_ok_and(|has_changed| has_changed) {
            let (volume, bytes, total) = sent.borrow_and_update().clone();
            if plan.names.contains(&volume) {
                drop(lines.try_send(MoveProgress::Copying { volume, bytes, total }));
            }
        }
        sleep(POLL_INTERVAL).await;
    };
    if volume.node != plan.to {
        let (name, host, cause) = (&volume.copy.name, &volume.hostname, &volume.migration_error);
        return MoveProgress::Failed(format!("volume {name} stays on {host}: {cause}"));
    }
    let deleted = async {
        while control.engine.volumes().list().await.iter().any(|it| plan.names.contains(&it.name)) {
            sleep(POLL_INTERVAL).await;
        }
    };
    // The former primary of a replicated volume keeps its copy.
    if volume.replication.is_none() {
        let _ = timeout(CLEANUP_TIMEOUT, deleted).await;
    }
    MoveProgress::Moved { hostname: plan.hostname.clone(), warnings: plan.warnings.clone() }
}
