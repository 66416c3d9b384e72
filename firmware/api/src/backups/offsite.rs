//! `/bramble/offsite`. Routes that open the repository are slow, so they respond with a stream.

use std::sync::Arc;

use axum::{
    Json,
    extract::State,
    http::StatusCode,
    response::Response,
    routing::{get, post},
};
use bramble_api_types::offsite::{OffsiteRequest, OffsiteSettings, OffsiteStatus};
use bramble_control::{
    Control,
    backups::offsite::{self, Events, jobs::SaveJob},
    peer::NodeRequest,
};

use super::stack::run_job;
use crate::{
    body::JsonBody,
    error::ApiError,
    routes::{Routes, Target},
    streams::progress,
};

pub(super) fn routes() -> Routes {
    Routes::on(Target::Leader)
        .read("/bramble/offsite", get(status))
        .change("/bramble/offsite/enable", post(enable))
        .change("/bramble/offsite/disable", post(disable))
        .change("/bramble/offsite/run", post(run))
        .change("/bramble/offsite/list", post(list))
        .change("/bramble/offsite/verify", post(verify))
        .change("/bramble/offsite/restore", post(restore))
        .and_on(Target::Local)
        .change(SaveJob::ROUTE, post(run_job::<SaveJob>))
}

async fn status(State(control): State<Arc<Control>>) -> Json<OffsiteStatus> {
    Json(offsite::status(&control))
}

async fn enable(
    State(control): State<Arc<Control>>,
    JsonBody(settings): JsonBody<OffsiteSettings>,
) -> Response {
    progress(Events::of(|_| offsite::enable(control, settings)))
}

async fn disable(State(control): State<Arc<Control>>) -> Result<StatusCode, ApiError> {
    offsite::disable(&control).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn run(State(control): State<Arc<Control>>) -> Result<Json<OffsiteStatus>, ApiError> {
    Ok(Json(offsite::request(&control).await?))
}

async fn list(
    State(control): State<Arc<Control>>,
    JsonBody(request): JsonBody<OffsiteRequest>,
) -> Response {
    progress(Events::of(|events| offsite::list(control, request, events)))
}

async fn verify(
    State(control): State<Arc<Control>>,
    JsonBody(request): JsonBody<OffsiteRequest>,
) -> Response {
    progress(Events::of(|events| offsite::verify(control, request, events)))
}

async fn restore(
    State(control): State<Arc<Control>>,
    JsonBody(request): JsonBody<OffsiteRequest>,
) -> Response {
    progress(Events::of(|events| offsite::restore(control, request, events)))
}
