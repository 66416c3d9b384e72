//! Carries `storage`'s volume streams between nodes, over `/bramble/volumes/{name}/arrival`.

use std::sync::Arc;

use axum::{
    Json,
    body::Body,
    extract::{Path, Request, State},
    http::StatusCode,
};
use bramble_cluster::{Command, NodeId, chain};
use bramble_storage::{
    Disk, Reconciler,
    transfer::{self, Outgoing, ReceiveError},
};
use futures_util::TryStreamExt;
use serde::Serialize;

use super::{catalog, missing, tell};
use crate::{
    api::Api,
    error::ApiError,
    forward, leader,
    transfers::{on_thread, reader, written},
};

/// The response to a complete transfer.
#[derive(Debug, Serialize)]
pub(super) struct Received {
    /// The total size of the files; `None` for a mount.
    bytes: Option<u64>,
}

/// This node's volume reconciler, connected to the other nodes through the API.
pub fn volume_reconciler(api: &Arc<Api>) -> Reconciler {
    let (node, hostname) = (api.cluster.node, api.board.facts().description.hostname);
    let (proposer, sender) = (Arc::clone(api), Arc::clone(api));
    Reconciler {
        disk: Disk { node, hostname, engine: api.engine.clone() },
        propose: Arc::new(move |command| {
            let api = Arc::clone(&proposer);
            Box::pin(async move {
                let applied = api.cluster.change(Command::Volume(command)).await;
                applied.map(drop).map_err(|error| error.to_string())
            })
        }),
        deliver: Arc::new(move |(to, outgoing)| {
            let api = Arc::clone(&sender);
            Box::pin(async move { send(&api, to, outgoing).await.map_err(|it| it.to_string()) })
        }),
    }
}

async fn send(api: &Api, to: NodeId, outgoing: Outgoing) -> Result<(), ApiError> {
    let (name, total, mut bytes) = (outgoing.name.clone(), outgoing.bytes(), 0);
    let request = Request::post(format!("/bramble/volumes/{name}/arrival"));
    let progress = api.cluster.transfers.clone();
    let chunks = written(move |stream| outgoing.write(stream)).into_data_stream();
    let chunks = chunks.inspect_ok(move |chunk| {
        bytes += chunk.len() as u64;
        progress.send_replace((name.clone(), bytes, total.max(bytes)));
    });
    let request = request.body(Body::from_stream(chunks)).map_err(|it| ApiError::internal(&it))?;
    leader::success(forward::to(api, to, request).await?).await.map(drop)
}

/// `POST`
pub(super) async fn receive(
    State(api): State<Arc<Api>>,
    Path(name): Path<String>,
    body: Body,
) -> Result<Json<Received>, ApiError> {
    let arriving = api.engine.keeper().begin_migration(&name).await;
    let arriving = arriving.map_err(|error| ApiError::Conflict(chain(&error)))?;
    let arriving =
        arriving.ok_or_else(|| ApiError::BadRequest(format!("invalid volume name `{name}`")))?;
    if api.engine.volume_users().contains_key(&name) {
        return Err(ApiError::Conflict(ReceiveError::Taken.to_string()));
    }
    let stream = reader(body);
    on_thread(move || transfer::receive(arriving, stream)).await?.map_err(|error| match error {
        ReceiveError::Taken => ApiError::Conflict(error.to_string()),
        ReceiveError::Volume(_) => ApiError::internal(&error),
        _ => ApiError::BadRequest(chain(&error)),
    })?;
    tell(&api, "create", &name);
    let volume = api.engine.volumes().find(&name).await.ok_or_else(|| missing(&name))?;
    Ok(Json(Received { bytes: api.engine.volumes().size(&volume).await }))
}

/// `DELETE`: a format-2 source withdraws its copy. Copies that the catalog knows are never deleted.
pub(super) async fn withdraw(
    State(api): State<Arc<Api>>,
    Path(name): Path<String>,
) -> Result<StatusCode, ApiError> {
    let is_migrated = api.engine.volumes().identity(&name).await.is_ok_and(|it| it.epoch > 0);
    if is_migrated || catalog::record_of(&api, &name).await.is_some_and(|it| !it.users.is_empty()) {
        return Ok(StatusCode::NO_CONTENT);
    }
    let (keeper, removed) = (api.engine.keeper().clone(), name.clone());
    let removed = on_thread(move || keeper.remove_arrival(&removed)).await?;
    if removed.map_err(|error| ApiError::internal(&error))? {
        tell(&api, "destroy", &name);
    }
    Ok(StatusCode::NO_CONTENT)
}
