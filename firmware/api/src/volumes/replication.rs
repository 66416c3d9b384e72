//! The status, conversion, verification and promotion of replicated volumes.

use std::sync::Arc;

use axum::{
    Json,
    extract::{Path, State},
};
use bramble_api_types::replication::Replication;
use bramble_cluster::VolumeId;
use bramble_control::{
    Control,
    volumes::{
        replication,
        status::{self, MirrorStatus},
    },
};

use crate::{error::ApiError, parameters::Parameters};

pub(super) async fn list(State(control): State<Arc<Control>>) -> Json<Vec<Replication>> {
    Json(status::list(&control).await)
}

pub(super) async fn local(
    State(control): State<Arc<Control>>,
) -> Json<Vec<(VolumeId, MirrorStatus)>> {
    Json(status::local(&control))
}

/// `GET /bramble/replication-check?primary=NODE`
pub(super) async fn check(
    State(control): State<Arc<Control>>,
    parameters: Parameters,
) -> Result<(), ApiError> {
    Ok(replication::check(&control.cluster.state(), parameters.text("primary"))?)
}

pub(super) async fn inspect(
    State(control): State<Arc<Control>>,
    Path(id): Path<String>,
) -> Result<Json<Replication>, ApiError> {
    Ok(Json(replication::inspect(&control, &id).await?))
}

/// `POST /bramble/volumes/{id}/replicate?size=SIZE`, or `?replicas=1`
pub(super) async fn replicate(
    State(control): State<Arc<Control>>,
    Path(id): Path<String>,
    parameters: Parameters,
) -> Result<Json<Replication>, ApiError> {
    Ok(Json(
        replication::replicate(&control, &id, parameters.get("replicas"), parameters.get("size"))
            .await?,
    ))
}

/// `POST /bramble/volumes/{id}/promote?accept-loss=1[&to=NODE]`
pub(super) async fn promote(
    State(control): State<Arc<Control>>,
    Path(id): Path<String>,
    parameters: Parameters,
) -> Result<Json<Replication>, ApiError> {
    // Docker's booleans would also take `off` as consent.
    let accepts_loss = matches!(parameters.text("accept-loss"), "1" | "true");
    Ok(Json(replication::promote(&control, &id, parameters.non_empty("to"), accepts_loss).await?))
}

/// `POST /bramble/volumes/{id}/verify`
pub(super) async fn verify(
    State(control): State<Arc<Control>>,
    Path(id): Path<String>,
) -> Result<Json<Replication>, ApiError> {
    Ok(Json(replication::verify(&control, &id).await?))
}

/// `POST /bramble/volumes/{id}/repair?keep=NODE`
pub(super) async fn repair(
    State(control): State<Arc<Control>>,
    Path(id): Path<String>,
    parameters: Parameters,
) -> Result<Json<Replication>, ApiError> {
    Ok(Json(replication::repair(&control, &id, parameters.text("keep")).await?))
}

#[cfg(test)]
mod tests;
