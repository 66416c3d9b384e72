//! `/swarm`, and the leader's internal routes for joining nodes.

use std::sync::Arc;

use axum::{
    Json,
    extract::{Path, State},
    http::{HeaderMap, HeaderName, header},
    response::IntoResponse,
    routing::{get, post},
};
use bramble_api_types::swarm::NewKey;
use bramble_api_types::swarm::{Swarm, SwarmSpec};
use bramble_control::{
    Control, lookup,
    peer::READ_ONLY,
    swarm::{self, Rotation, init, join, leave, lock},
};

use crate::{
    body::JsonBody,
    error::ApiError,
    parameters::Parameters,
    routes::{Routes, Target},
};

/// Sent when the daemon is about to restart.
const CLOSE: [(HeaderName, &str); 1] = [(header::CONNECTION, "close")];

pub(crate) fn routes() -> Routes {
    Routes::on(Target::Leader)
        .read("/swarm", get(inspect))
        .change("/swarm/update", post(update))
        // Read-only clients must not get the unlock key.
        .change("/swarm/unlockkey", get(unlock_key))
        .change("/bramble/keys", post(rotate_keys))
        .change("/bramble/swarm/claims/{id}", post(claim))
        .change("/bramble/swarm/tokens/{id}", post(check_token))
        .and_on(Target::Local)
        .change("/swarm/init", post(initialize))
        .change("/swarm/join", post(join))
        .change("/swarm/leave", post(leave))
        .change("/swarm/unlock", post(unlock))
        .read(
            lock::STATUS_PATH,
            get(async |State(it): State<Arc<Control>>| Json(lock::status(&it))),
        )
}

async fn inspect(
    State(control): State<Arc<Control>>,
    headers: HeaderMap,
) -> Result<Json<Swarm>, ApiError> {
    Ok(Json(swarm::inspect(&control, !headers.contains_key(READ_ONLY))?))
}

async fn update(
    State(control): State<Arc<Control>>,
    parameters: Parameters,
    JsonBody(spec): JsonBody<SwarmSpec>,
) -> Result<(), ApiError> {
    let rotation = Rotation {
        worker_token: parameters.flag("rotateWorkerToken"),
        manager_token: parameters.flag("rotateManagerToken"),
        unlock_key: parameters.flag("rotateManagerUnlockKey"),
    };
    Ok(swarm::update(&control, parameters.version()?, spec, rotation).await?)
}

async fn unlock_key(State(control): State<Arc<Control>>) -> Result<Json<lock::Key>, ApiError> {
    Ok(Json(lock::key(&control)?))
}

async fn unlock(
    State(control): State<Arc<Control>>,
    JsonBody(key): JsonBody<lock::Key>,
) -> Result<(), ApiError> {
    Ok(lock::unlock(&control, &key).await?)
}

async fn rotate_keys(
    State(control): State<Arc<Control>>,
    JsonBody(next): JsonBody<NewKey>,
) -> Result<(), ApiError> {
    Ok(swarm::rotate_keys(&control, &next.key).await?)
}

async fn initialize(
    State(control): State<Arc<Control>>,
    JsonBody(request): JsonBody<init::InitRequest>,
) -> Result<Json<String>, ApiError> {
    init::init(&control, request).await?;
    Ok(Json(control.cluster.node.to_string()))
}

async fn claim(
    State(control): State<Arc<Control>>,
    Path(id): Path<String>,
    JsonBody(request): JsonBody<init::InitRequest>,
) -> Result<Json<()>, ApiError> {
    let node = lookup::node(&control.cluster.state(), &id)?.id;
    Ok(Json(init::claim(&control, node, &request).await?))
}

async fn check_token(
    State(control): State<Arc<Control>>,
    Path(id): Path<String>,
    JsonBody(query): JsonBody<join::TokenQuery>,
) -> Result<Json<join::TokenOrigin>, ApiError> {
    let node = lookup::node(&control.cluster.state(), &id)?.id;
    Ok(Json(join::check_token(&control, node, &query).await?))
}

async fn join(
    State(control): State<Arc<Control>>,
    JsonBody(request): JsonBody<join::JoinRequest>,
) -> Result<impl IntoResponse, ApiError> {
    let restarts = join::join(&control, request).await?;
    Ok((restarts.then_some(CLOSE), ()))
}

async fn leave(
    State(control): State<Arc<Control>>,
    parameters: Parameters,
) -> Result<impl IntoResponse, ApiError> {
    leave::leave(&control, parameters.flag("force")).await?;
    Ok(CLOSE)
}

#[cfg(test)]
mod tests;
