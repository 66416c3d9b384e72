//! `/bramble/stack-backups`, and the route that backs up a stack.

use std::sync::Arc;

use axum::{
    Json,
    body::Body,
    extract::{Path, State},
    http::StatusCode,
    response::Response,
    routing::{get, post},
};
use bramble_api_types::stack_backup::StackBackupList;
use bramble_control::{
    Control, ControlError,
    backups::{
        self, BARRIER_ROUTE, location,
        stack::{
            self, Inventories,
            jobs::{Capture, CheckShrinkage, Encrypt, Finish, Prepare},
        },
    },
    peer::NodeRequest,
    protection::encryption::ConfirmKeys,
    transfers::{reader, streamed},
};
use bramble_storage::backup::{Arrival, StackFile};

use super::{required, wanted_targets};
use crate::{
    body::JsonBody,
    error::ApiError,
    parameters::Parameters,
    routes::{Routes, Target},
    streams::progress,
};

pub(super) fn add_routes(routes: Routes) -> Routes {
    routes
        .and_on(Target::Leader)
        .change("/bramble/stacks/{name}/backups", post(back_up))
        .and_on(Target::Local)
        .read("/bramble/stack-backups", get(list))
        .read("/bramble/stack-backups/local", get(list_local))
        .change("/bramble/stack-backups/files/{file}", get(download).put(receive))
        .change(Prepare::ROUTE, post(run_job::<Prepare>))
        .change(Capture::ROUTE, post(run_job::<Capture>))
        .change(Encrypt::ROUTE, post(run_job::<Encrypt>))
        .change(Finish::ROUTE, post(run_job::<Finish>))
        .change(CheckShrinkage::ROUTE, post(run_job::<CheckShrinkage>))
        .change(ConfirmKeys::ROUTE, post(run_job::<ConfirmKeys>))
        .change(BARRIER_ROUTE, post(arrive))
}

/// `POST /bramble/stacks/{name}/backups[?to=][&scheduled=1]`
async fn back_up(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
    parameters: Parameters,
) -> Result<Response, ApiError> {
    let target = parameters.get("to").map(location).transpose()?;
    Ok(progress(stack::start(control, name, target, parameters.flag("scheduled"))?))
}

/// `GET /bramble/stack-backups[?stack=][&location=]`
async fn list(
    State(control): State<Arc<Control>>,
    parameters: Parameters,
) -> Result<Json<StackBackupList>, ApiError> {
    let only = parameters.get("location").map(location).transpose()?;
    Ok(Json(stack::list(&control, parameters.get("stack"), only).await))
}

async fn list_local(
    State(control): State<Arc<Control>>,
    parameters: Parameters,
) -> Result<Json<Inventories>, ApiError> {
    Ok(Json(stack::list_local(&control, &wanted_targets(&parameters)?).await))
}

async fn download(
    State(control): State<Arc<Control>>,
    Path(file): Path<String>,
    parameters: Parameters,
) -> Result<Body, ApiError> {
    let target = location(required(&parameters, "location")?)?;
    let data = backups::local(&control).open_stack_file(&target, &file_name(&file)?).await?;
    Ok(Body::from_stream(streamed(data)))
}

async fn receive(
    State(control): State<Arc<Control>>,
    Path(file): Path<String>,
    parameters: Parameters,
    body: Body,
) -> Result<StatusCode, ApiError> {
    let target = location(required(&parameters, "location")?)?;
    backups::local(&control).store_stack_file(&target, file_name(&file)?, reader(body)).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub(super) async fn run_job<J: NodeRequest>(
    State(control): State<Arc<Control>>,
    JsonBody(job): JsonBody<J>,
) -> Result<Json<J::Output>, ApiError> {
    Ok(Json(job.run(&control).await?))
}

async fn arrive(JsonBody(arrival): JsonBody<Arrival>) -> Result<Json<bool>, ApiError> {
    Ok(Json(arrival.record().await?))
}

fn file_name(file: &str) -> Result<StackFile, ControlError> {
    let invalid = || format!("`{file}` is not the file name of a manifest or an image");
    StackFile::parse(file).ok_or_else(|| ControlError::BadRequest(invalid()))
}
