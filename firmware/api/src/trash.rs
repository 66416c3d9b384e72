//! `/bramble/trash`.

use std::sync::Arc;

use axum::{
    Json,
    extract::{Path, RawQuery, State},
    routing::{delete, get, post},
};
use bramble_api_types::trash::{TrashDeleted, TrashListing, TrashRestore, TrashRestored};
use bramble_control::{
    Control, ControlError, backups,
    peer::NodeRequest,
    trash::{self, jobs},
};
use bramble_storage::backup::NodeTrash;

use crate::{
    body::JsonBody,
    error::ApiError,
    routes::{Routes, Target},
};

/// Even the list needs write access, because it has the names of private files.
pub(crate) fn routes() -> Routes {
    Routes::on(Target::Local)
        .change("/bramble/trash", get(list))
        .change("/bramble/trash/{id}", delete(remove))
        .change(trash::ENTRIES_ROUTE, get(list_here))
        .change(jobs::ROUTE, get(items).post(run_job))
        .and_on(Target::LeaderIfAny)
        .change("/bramble/trash/{id}/restore", post(restore))
}

async fn list(State(control): State<Arc<Control>>) -> Json<TrashListing> {
    Json(trash::list(&control).await)
}

async fn list_here(State(control): State<Arc<Control>>) -> Json<TrashListing> {
    Json(trash::list_here(&control).await)
}

async fn remove(
    State(control): State<Arc<Control>>,
    Path(id): Path<String>,
) -> Result<Json<TrashDeleted>, ApiError> {
    Ok(Json(trash::delete(&control, &id).await?))
}

async fn restore(
    State(control): State<Arc<Control>>,
    Path(id): Path<String>,
    JsonBody(request): JsonBody<TrashRestore>,
) -> Result<Json<TrashRestored>, ApiError> {
    Ok(Json(trash::restore(&control, &id, &request).await?))
}

async fn items(
    State(control): State<Arc<Control>>,
    RawQuery(query): RawQuery,
) -> Result<Json<NodeTrash>, ApiError> {
    let measures = query.as_deref() != Some("sizes=false");
    Ok(Json(backups::local(&control).list_trash(measures).await.map_err(ControlError::from)?))
}

async fn run_job(
    State(control): State<Arc<Control>>,
    JsonBody(job): JsonBody<jobs::Job>,
) -> Result<Json<TrashRestored>, ApiError> {
    Ok(Json(job.run(&control).await?))
}
