//! `/bramble/operations` and `/bramble/restores`.

use std::sync::Arc;

use axum::{
    Json,
    body::Body,
    extract::{Path, State},
    routing::{get, post},
};
use bramble_api_types::operation::{OperationStatus, VolumesRestore};
use bramble_control::{
    Control,
    operations::{
        self,
        jobs::{self, Job, JobFailure, JobOutput},
        restore, update,
    },
    peer::NodeRequest,
};

use crate::{
    body::{self, JsonBody},
    error::ApiError,
    parameters::Parameters,
    routes::{Routes, Target},
};

/// A job holds a service's secrets and configs.
const JOB_BYTES: usize = 32 << 20;

pub(crate) fn routes() -> Routes {
    Routes::on(Target::Leader)
        .read("/bramble/operations", get(list))
        .read("/bramble/operations/{id}", get(inspect))
        .change("/bramble/operations/{id}/cancel", post(cancel))
        .change("/bramble/operations/{id}/accept", post(accept))
        .change(restore::ROUTE, post(start_restore))
        .and_on(Target::Local)
        .change(jobs::ROUTE, post(run_job))
        .change(update::jobs::ROUTE, post(run_update_job))
}

async fn list(State(control): State<Arc<Control>>) -> Result<Json<Vec<OperationStatus>>, ApiError> {
    Ok(Json(operations::list(&control)?))
}

async fn inspect(
    State(control): State<Arc<Control>>,
    Path(id): Path<String>,
) -> Result<Json<OperationStatus>, ApiError> {
    Ok(Json(operations::get(&control, &id)?))
}

async fn cancel(
    State(control): State<Arc<Control>>,
    Path(id): Path<String>,
    parameters: Parameters,
) -> Result<Json<OperationStatus>, ApiError> {
    Ok(Json(operations::cancel(&control, &id, parameters.flag("force")).await?))
}

async fn start_restore(
    State(control): State<Arc<Control>>,
    JsonBody(request): JsonBody<VolumesRestore>,
) -> Result<Json<OperationStatus>, ApiError> {
    Ok(Json(restore::start_volumes(&control, request).await?))
}

async fn run_job(
    State(control): State<Arc<Control>>,
    body: Body,
) -> Result<Json<Result<JobOutput, JobFailure>>, ApiError> {
    let job = Job::decode(&body::bytes(body, JOB_BYTES).await?)?;
    Ok(Json(job.run(&control).await?))
}

async fn accept(
    State(control): State<Arc<Control>>,
    Path(id): Path<String>,
) -> Result<Json<OperationStatus>, ApiError> {
    Ok(Json(operations::accept(&control, &id).await?))
}

async fn run_update_job(
    State(control): State<Arc<Control>>,
    body: Body,
) -> Result<Json<update::jobs::JobResponse>, ApiError> {
    let job = update::jobs::Job::decode(&body::bytes(body, JOB_BYTES).await?)?;
    Ok(Json(job.run(&control).await?))
}
