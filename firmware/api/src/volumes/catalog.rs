//! Routes that read or change the cluster's volume catalog. The leader answers them.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use axum::{
    Json,
    body::Body,
    extract::{Path, State},
    http::{Method, StatusCode},
};
use bramble_cluster::{ClusterState, Command, NodeId, Version, Volume, VolumeCommand, VolumeId};
use bramble_control::{Control, ControlError, membership::MembershipState};
use bramble_manager::volumes::{best_node_for, needed_names};
use serde::de::DeserializeOwned;
use tokio::time::{sleep, timeout};

use crate::{
    error::ApiError,
    leader,
    parameters::{Parameters, parameter},
    routes::Right,
};

/// How long the cluster may take to record a volume of this node.
const REGISTER_TIMEOUT: Duration = Duration::from_secs(15);
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(25);

/// `POST /bramble/volumes/{id}/use[?replaces=ID]`
pub(super) async fn choose(
    State(control): State<Arc<Control>>,
    Path(id): Path<String>,
    parameters: Parameters,
) -> Result<StatusCode, ApiError> {
    let state = control.cluster.state();
    let known = |id: &str| by_id(&state, id).map(|volume| volume.copy.id);
    let (id, replaces) = (known(&id)?, parameter(&parameters, "replaces").map(known).transpose()?);
    control.cluster.change(Command::Volume(VolumeCommand::Use { id, replaces })).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// `POST /bramble/volumes/{id}/discard`
pub(super) async fn discard(
    State(control): State<Arc<Control>>,
    Path(id): Path<String>,
) -> Result<StatusCode, ApiError> {
    let id = by_id(&control.cluster.state(), &id)?.copy.id;
    control.cluster.change(Command::Volume(VolumeCommand::Discard { id })).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// `GET /bramble/volumes/{id}/destination`: the node on which to restore a volume.
pub(super) async fn destination(
    State(control): State<Arc<Control>>,
    Path(id): Path<String>,
) -> Result<Json<String>, ApiError> {
    let state = control.cluster.state();
    let volume = by_id(&state, &id)?;
    best_node_for(&state, volume).map(|node| Json(node.to_string())).ok_or_else(|| {
        ControlError::Conflict(format!(
            "no active node without a volume {} meets the constraints of its services: choose one \
             with --node",
            volume.copy.name
        ))
    }).map_err(ApiError)
}

/// `GET /bramble/volumes/{name}/places`: the nodes on which services have a volume.
pub(super) async fn places(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
) -> Json<BTreeSet<NodeId>> {
    let state = control.cluster.state();
    let tracked = state.volumes().named(&name).filter(|it| !state.services_using(it).is_empty());
    let users =
        state.services().values().filter(|it| it.spec.task.local_volumes().any(|n| n == name));
    let untracked = users.flat_map(|service| service.volumes.values().map(|place| place.node));
    Json(tracked.map(|volume| volume.node).chain(untracked).collect())
}

/// `GET /bramble/needed-volumes`: the names that a prune keeps.
pub(super) async fn needed(State(control): State<Arc<Control>>) -> Json<BTreeSet<String>> {
    Json(needed_names(&control.cluster.state()))
}

/// The same, from any node. A member that cannot reach the leader must not prune.
pub(super) async fn fetch_needed(control: &Control) -> Result<BTreeSet<String>, ControlError> {
    if control.membership.state() != MembershipState::Member {
        return Ok(BTreeSet::new());
    }
    let needed = ask(control, "/bramble/needed-volumes", |state| Ok(needed_names(state))).await;
    needed.map_err(|error| {
        ControlError::Unavailable(format!(
            "failed to find out which volumes services need: {error}"
        ))
    })
}

/// Waits until the cluster has recorded a volume of this node.
pub(crate) async fn register(control: &Control, name: &str) -> Result<VolumeId, ControlError> {
    let identity = control.engine.volumes().identity(name).await;
    let id = identity.map_err(|error| ControlError::internal(&error))?.id;
    let is_pending = || {
        let map = control.node.network_map();
        map.survey.is_some() && !map.volumes.contains_key(&id)
    };
    let recorded = async {
        while is_pending() {
            sleep(POLL_INTERVAL).await;
        }
    };
    timeout(REGISTER_TIMEOUT, recorded).await.map(|()| id).map_err(|_| {
        let cause = "the cluster has not recorded it yet; check that there is a leader";
        ControlError::Unavailable(format!("volume {name} exists on this node, but {cause}"))
    })
}

/// The record of a volume of this node.
pub(super) async fn record_of(control: &Control, name: &str) -> Option<Arc<Volume>> {
    let map = control.node.network_map();
    let is_ours = |it: &&Arc<Volume>| it.node == control.cluster.node && it.copy.name == name;
    map.volumes.values().find(is_ours)?;
    let id = control.engine.volumes().identity(name).await.ok()?.id;
    map.volumes.get(&id).filter(is_ours).cloned()
}

/// Records that a person deleted a volume. If this fails, the volume counts as missing, and its
/// services wait until it is discarded.
pub(super) async fn forget(control: &Control, volume: &Volume) {
    let command = VolumeCommand::Remove { id: volume.copy.id, version: Version(0) };
    match control.cluster.change(Command::Volume(command)).await {
        Ok(_) | Err(ControlError::Missing(_)) => {}
        Err(error) => {
            tracing::warn!(volume.copy.name, %error, "failed to record a volume's removal")
        }
    }
}

/// Queries the leader, or evaluates `own` if this node is the leader.
pub(super) async fn ask<T: DeserializeOwned>(
    control: &Control,
    path: &str,
    own: impl FnOnce(&ClusterState) -> Result<T, ControlError>,
) -> Result<T, ControlError> {
    match leader::ask(control, Right::Change, Method::GET, path, Body::empty()).await? {
        Some(answer) => {
            serde_json::from_slice(&answer).map_err(|error| ControlError::internal(&error))
        }
        None => own(&control.cluster.state()),
    }
}

/// Fails while some node runs a release without the catalog.
pub(super) fn check_support(state: &ClusterState) -> Result<(), ControlError> {
    let Some(node) = state.node_without_volume_support() else { return Ok(()) };
    Err(ControlError::Conflict(format!(
        "node {} runs a release that does not track volumes: update or remove it first",
        node.description.hostname
    )))
}

fn by_id<'a>(state: &'a ClusterState, id: &str) -> Result<&'a Volume, ControlError> {
    check_support(state)?;
    let volume = id.parse().ok().and_then(|id| state.volumes().get(id));
    volume.ok_or_else(|| ControlError::NotFound { kind: "volume", name: id.to_owned() })
}
