//! `POST /bramble/volumes/{name}/move?to=NODE`: starts a migration and streams its progress. The
//! leader drives it, so it continues if the client disconnects.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use axum::{
    Json,
    extract::{Path, State},
    response::Response,
};
use bramble_api_types::volume::MoveProgress;
use bramble_cluster::{ClusterState, Command, NodeId, Version, VolumeCommand, VolumeId};
use bramble_control::{Control, ControlError, lookup};
use bramble_manager::volumes::{MoveError, plan_move};
use serde::{Deserialize, Serialize};
use tokio::{
    sync::mpsc,
    time::{sleep, timeout},
};

use super::{
    catalog::{self, POLL_INTERVAL},
    missing,
};
use crate::{
    error::ApiError,
    parameters::{Parameters, parameter},
    progress,
};

/// How long the response waits for the source's copies to be deleted.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(5);

/// The volumes that move together.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct MigrationPlan {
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
}

/// `GET /bramble/volumes/{name}/together?from=NODE&to=NODE`
pub(super) async fn together(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
    parameters: Parameters,
) -> Result<Json<MigrationPlan>, ApiError> {
    let node = |key| parameter(&parameters, key).unwrap_or_default();
    Ok(Json(plan(&control.cluster.state(), &name, node("from"), node("to"))?))
}

pub(super) async fn start(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
    parameters: Parameters,
) -> Result<Response, ApiError> {
    control.engine.volumes().find(&name).await.ok_or_else(|| missing(&name))?;
    let id = catalog::register(&control, &name).await?;
    let (from, to) =
        (control.cluster.node.to_string(), parameter(&parameters, "to").unwrap_or_default());
    let escaped: String = form_urlencoded::byte_serialize(to.as_bytes()).collect();
    let path = format!("/bramble/volumes/{name}/together?from={from}&to={escaped}");
    let plan = catalog::ask(&control, &path, |state| plan(state, &name, &from, to)).await?;
    let users = control.engine.volume_users();
    if let Some((name, user)) = plan.names.iter().find_map(|it| Some((it, users.get(it)?.first()?)))
    {
        let message = format!("volume {name} is in use by container {user}: remove it first");
        return Err(ControlError::Conflict(message).into());
    }
    let command = VolumeCommand::StartMigration { ids: plan.ids.clone(), to: plan.to };
    control.cluster.change(Command::Volume(command)).await?;
    let (lines, stream) = mpsc::channel(progress::LINES);
    bramble_threads::spawn(async move {
        let last = tokio::select! {
            last = follow(&control, id, &plan, &lines) => last,
            () = lines.closed() => return,
        };
        drop(lines.send(last).await);
    });
    Ok(progress::answer(stream))
}

fn plan(
    state: &ClusterState,
    name: &str,
    from: &str,
    to: &str,
) -> Result<MigrationPlan, ControlError> {
    catalog::check_support(state)?;
    let (from, to) = (lookup::node(state, from)?, lookup::node(state, to)?);
    let volume = state.volumes().local(name, from.id).ok_or_else(|| missing(name))?;
    let group = plan_move(state, volume, to).map_err(|error| match error {
        MoveError::SameNode(..) => ControlError::BadRequest(error.to_string()),
        _ => ControlError::Conflict(error.to_string()),
    })?;
    Ok(MigrationPlan {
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
        match control.node.network_map().volumes.get(&id) {
            None => return MoveProgress::Failed("the volume was removed".to_owned()),
            Some(it) if it.last_epoch >= plan.epoch && it.migration.is_none() => break it.clone(),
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
    let _ = timeout(CLEANUP_TIMEOUT, deleted).await;
    MoveProgress::Moved { hostname: plan.hostname.clone() }
}
