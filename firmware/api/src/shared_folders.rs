//! Shared folders, and the SMB server for them.

use std::sync::Arc;

use axum::{
    Json,
    extract::{Path, State},
    http::StatusCode,
    routing::{delete, get, post, put},
};
use bramble_api_types::shared_folders::{
    AddSharedFolder, AddedSharedFolder, BackupChoice, SharedFolderList, SharingLogin,
    SharingRequest,
};
use bramble_control::{
    Control,
    peer::NodeRequest,
    shared_folders::{self, Job, moving, sharing},
};

use crate::{
    body::JsonBody,
    error::ApiError,
    routes::{Routes, Target},
};

pub(crate) fn routes() -> Routes {
    Routes::on(Target::Leader)
        .read("/bramble/shared-folders", get(list))
        .change("/bramble/shared-folders", post(add))
        .change("/bramble/shared-folders/{name}", delete(remove))
        .change("/bramble/shared-folders/{name}/backup", put(choose_backup))
        .change("/bramble/stacks/{name}/share-files", post(start_move))
        .change("/bramble/file-sharing", get(login).put(enable).delete(disable))
        .and_on(Target::Local)
        .change(Job::ROUTE, post(run_job))
}

async fn list(State(control): State<Arc<Control>>) -> Json<SharedFolderList> {
    Json(bramble_threads::blocking(move || shared_folders::list(&control)).await)
}

async fn add(
    State(control): State<Arc<Control>>,
    JsonBody(request): JsonBody<AddSharedFolder>,
) -> Result<Json<AddedSharedFolder>, ApiError> {
    Ok(Json(shared_folders::add(&control, request).await?))
}

async fn remove(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
) -> Result<StatusCode, ApiError> {
    shared_folders::remove(&control, &name).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn choose_backup(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
    JsonBody(choice): JsonBody<BackupChoice>,
) -> Result<StatusCode, ApiError> {
    shared_folders::choose_backup(&control, &name, choice).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn start_move(
    State(control): State<Arc<Control>>,
    Path(stack): Path<String>,
) -> Result<StatusCode, ApiError> {
    moving::start(&control, stack).await?;
    Ok(StatusCode::ACCEPTED)
}

async fn login(State(control): State<Arc<Control>>) -> Result<Json<SharingLogin>, ApiError> {
    Ok(Json(sharing::login(&control)?))
}

async fn enable(
    State(control): State<Arc<Control>>,
    JsonBody(request): JsonBody<SharingRequest>,
) -> Result<Json<SharingLogin>, ApiError> {
    Ok(Json(sharing::enable(&control, request).await?))
}

async fn disable(State(control): State<Arc<Control>>) -> Result<StatusCode, ApiError> {
    sharing::disable(&control).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn run_job(
    State(control): State<Arc<Control>>,
    JsonBody(job): JsonBody<Job>,
) -> Result<Json<Vec<String>>, ApiError> {
    Ok(Json(job.run(&control).await?))
}
