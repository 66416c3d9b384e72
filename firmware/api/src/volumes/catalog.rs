//! Routes that read or change the cluster's volume catalog. The leader answers them.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use axum::{
    Json,
    body::Body,
    extract::{Path, State},
    http::{Method, StatusCode},
};
use bramble_cluster::{ClusterState, Command, NodeId, Version, Volume, VolumeCommand, VolumeId};
use bramble_manager::volumes::{best_node_for, needed_names};
use serde::de::DeserializeOwned;
use tokio::time::{sleep, timeout};

use crate::{
    api::Api,
    error::ApiError,
    leader,
    membership::Standing,
    parameters::{Parameters, parameter},
    routes::Right,
};

/// How long the cluster may take to record a volume of this node.
const REGISTER_TIMEOUT: Duration = Duration::from_secs(15);
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(25);

/// `POST /bramble/volumes/{id}/use[?replaces=ID]`
pub(super) async fn choose(
    State(api): State<Arc<Api>>,
    Path(id): Path<String>,
    parameters: Parameters,
) -> Result<StatusCode, ApiError> {
    let state = api.cluster.state();
    let known = |id: &str| by_id(&state, id).map(|volume| volume.copy.id);
    let (id, replaces) = (known(&id)?, parameter(&parameters, "replaces").map(known).transpose()?);
    api.cluster.change(Command::Volume(VolumeCommand::Use { id, replaces })).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// `POST /bramble/volumes/{id}/discard`
pub(super) async fn discard(
    State(api): State<Arc<Api>>,
    Path(id): Path<String>,
) -> Result<StatusCode, ApiError> {
    let id = by_id(&api.cluster.state(), &id)?.copy.id;
    api.cluster.change(Command::Volume(VolumeCommand::Discard { id })).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// `GET /bramble/volumes/{id}/destination`: the node on which to restore a volume.
pub(super) async fn destination(
    State(api): State<Arc<Api>>,
    Path(id): Path<String>,
) -> Result<Json<String>, ApiError> {
    let state = api.cluster.state();
    let volume = by_id(&state, &id)?;
    best_node_for(&state, volume).map(|node| Json(node.to_string())).ok_or_else(|| {
        ApiError::Conflict(format!(
            "no active node without a volume {} meets the constraints of its services: choose one \
             with --node",
            volume.copy.name
        ))
    })
}

/// `GET /bramble/volumes/{name}/places`: the nodes on which services have a volume.
pub(super) async fn places(
    State(api): State<Arc<Api>>,
    Path(name): Path<String>,
) -> Json<BTreeSet<NodeId>> {
    let state = api.cluster.state();
    let tracked = state.volumes().named(&name).filter(|it| !state.services_using(it).is_empty());
    let users =
        state.services().values().filter(|it| it.spec.task.local_volumes().any(|n| n == name));
    let untracked = users.flat_map(|service| service.volumes.values().map(|place| place.node));
    Json(tracked.map(|volume| volume.node).chain(untracked).collect())
}

/// `GET /bramble/needed-volumes`: the names that a prune keeps.
pub(super) async fn needed(State(api): State<Arc<Api>>) -> Json<BTreeSet<String>> {
    Json(needed_names(&api.cluster.state()))
}

/// The same, from any node. A member that cannot reach the leader must not prune.
pub(super) async fn fetch_needed(api: &Api) -> Result<BTreeSet<String>, ApiError> {
    if api.membership.standing() != Standing::Member {
        return Ok(BTreeSet::new());
    }
    let needed = ask(api, "/bramble/needed-volumes", |state| Ok(needed_names(state))).await;
    needed.map_err(|error| {
        ApiError::Unavailable(format!("failed to find out which volumes services need: {error}"))
    })
}

/// Waits until the cluster has recorded a volume of this node.
pub(crate) async fn register(api: &Api, name: &str) -> Result<VolumeId, ApiError> {
    let identity = api.engine.volumes().identity(name).await;
    let id = identity.map_err(|error| ApiError::internal(&error))?.id;
    let is_pending = || {
        let map = api.board.network_map();
        map.survey.is_some() && !map.volumes.contains_key(&id)
    };
    let recorded = async {
        while is_pending() {
            sleep(POLL_INTERVAL).await;
        }
    };
    timeout(REGISTER_TIMEOUT, recorded).await.map(|()| id).map_err(|_| {
        let cause = "the cluster has not recorded it yet; check that there is a leader";
        ApiError::Unavailable(format!("volume {name} exists on this node, but {cause}"))
    })
}

/// The record of a volume of this node.
pub(super) async fn record_of(api: &Api, name: &str) -> Option<Arc<Volume>> {
    let map = api.board.network_map();
    let is_ours = |it: &&Arc<Volume>| it.node == api.cluster.node && it.copy.name == name;
    map.volumes.values().find(is_ours)?;
    let id = api.engine.volumes().identity(name).await.ok()?.id;
    map.volumes.get(&id).filter(is_ours).cloned()
}

/// Records that a person deleted a volume. If this fails, the volume counts as missing, and its
/// services wait until it is discarded.
pub(super) async fn forget(api: &Api, volume: &Volume) {
    let command = VolumeCommand::Remove { id: volume.copy.id, version: Version(0) };
    match api.cluster.change(Command::Volume(command)).await {
        Ok(_) | Err(ApiError::Missing(_)) => {}
        Err(error) => {
            tracing::warn!(volume.copy.name, %error, "failed to record a volume's removal")
        }
    }
}

/// Queries the leader, or evaluates `own` if this node is the leader.
pub(super) async fn ask<T: DeserializeOwned>(
    api: &Api,
    path: &str,
    own: impl FnOnce(&ClusterState) -> Result<T, ApiError>,
) -> Result<T, ApiError> {
    match leader::ask(api, Right::Change, Method::GET, path, Body::empty()).await? {
        Some(answer) => serde_json::from_slice(&answer).map_err(|error| ApiError::internal(&error)),
        None => own(&api.cluster.state()),
    }
}

/// Fails while some node runs a release without the catalog.
pub(super) fn check_support(state: &ClusterState) -> Result<(), ApiError> {
    let Some(node) = state.node_without_volume_support() else { return Ok(()) };
    Err(ApiError::Conflict(format!(
        "node {} runs a release that does not track volumes: update or remove it first",
        node.description.hostname
    )))
}

fn by_id<'a>(state: &'a ClusterState, id: &str) -> Result<&'a Volume, ApiError> {
    check_support(state)?;
    let volume = id.parse().ok().and_then(|id| state.volumes().get(id));
    volume.ok_or_else(|| ApiError::NotFound { kind: "volume", name: id.to_owned() })
}
