//! Disks and network shares.

use std::sync::Arc;

use axum::{
    Json,
    extract::{Path, State},
    http::StatusCode,
    routing::{delete, get, post},
};
use bramble_api_types::disk::{
    AddRequest, CheckRequest, Device, DiskList, EraseRequest, MoveDataRequest, NodeDisks,
};
use bramble_control::{
    Control, ControlError,
    disks::{self, Trial},
};

use crate::{
    body::JsonBody,
    error::ApiError,
    routes::{Routes, Target},
};

pub(crate) fn routes() -> Routes {
    Routes::on(Target::LeaderIfAny)
        .read("/bramble/disks", get(list))
        .and_on(Target::Leader)
        .change("/bramble/disks", post(add))
        .change("/bramble/disks/{name}", delete(remove))
        .and_on(Target::NamedNode)
        .read("/bramble/node-disks", get(of_node))
        .change("/bramble/node-disks/test", post(test))
        .change("/bramble/node-disks/erase", post(erase))
        .change("/bramble/node-disks/check", post(check))
        .change("/bramble/node-disks/data", post(move_data))
}

async fn list(State(control): State<Arc<Control>>) -> Json<DiskList> {
    Json(disks::list(&control).await)
}

async fn add(
    State(control): State<Arc<Control>>,
    JsonBody(request): JsonBody<AddRequest>,
) -> Result<StatusCode, ApiError> {
    disks::add(&control, request).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn remove(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
) -> Result<StatusCode, ApiError> {
    disks::remove(&control, name).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn of_node(State(control): State<Arc<Control>>) -> Result<Json<NodeDisks>, ApiError> {
    Ok(Json(disks::local(&control).await?))
}

async fn test(
    State(control): State<Arc<Control>>,
    JsonBody(trial): JsonBody<Trial>,
) -> Result<StatusCode, ApiError> {
    disks::test(&control, &trial).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn erase(
    State(control): State<Arc<Control>>,
    JsonBody(EraseRequest { device, identity }): JsonBody<EraseRequest>,
) -> Result<Json<Device>, ApiError> {
    Ok(Json(control.disks.erase(device, identity).await.map_err(ControlError::from)?))
}

async fn check(
    State(control): State<Arc<Control>>,
    JsonBody(CheckRequest { name, repair }): JsonBody<CheckRequest>,
) -> Result<StatusCode, ApiError> {
    control.disks.check(name, repair).await.map_err(ControlError::from)?;
    Ok(StatusCode::NO_CONTENT)
}

async fn move_data(
    State(control): State<Arc<Control>>,
    JsonBody(request): JsonBody<MoveDataRequest>,
) -> Result<StatusCode, ApiError> {
    disks::move_data(&control, request).await?;
    Ok(StatusCode::ACCEPTED)
}
