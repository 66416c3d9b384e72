//! The retirement of nodes, and the requests between nodes that it takes.

use std::sync::Arc;

use axum::{
    Json,
    extract::{Path, State},
    response::Response,
    routing::{get, post},
};
use bramble_api_types::retirement::{
    RemovalPlan, RetirementPlan, RetirementRequest, RetirementStatus,
};
use bramble_control::{
    Control,
    backups::{self, location},
    nodes::retirement::{
        self,
        belongings::{self, Belongings, Contents, Takeover},
    },
    transfers::written,
};

use crate::{
    body::JsonBody,
    error::ApiError,
    parameters::Parameters,
    routes::{Routes, Target},
    streams,
};

pub(super) fn routes() -> Routes {
    Routes::on(Target::Local)
        .read(belongings::ROUTE, get(list_belongings))
        .change(belongings::TAKEOVER_ROUTE, post(take_over))
        .read(belongings::CONTENTS_ROUTE, get(contents))
        .change(belongings::ENTRY_ROUTE, get(entry))
        .and_on(Target::Leader)
        .read("/bramble/nodes/{id}/removal-plan", get(removal_plan))
        .read("/bramble/nodes/{id}/retirement", get(status))
        .change("/bramble/nodes/{id}/retirement", post(start).delete(cancel))
}

/// `POST /bramble/nodes/{id}/retirement[?dry-run=1]`
async fn start(
    State(control): State<Arc<Control>>,
    Path(id): Path<String>,
    parameters: Parameters,
    JsonBody(request): JsonBody<RetirementRequest>,
) -> Result<Json<RetirementPlan>, ApiError> {
    Ok(Json(Box::pin(retirement::start(&control, &id, request, parameters.flag("dry-run"))).await?))
}

async fn status(
    State(control): State<Arc<Control>>,
    Path(id): Path<String>,
) -> Result<Json<RetirementStatus>, ApiError> {
    Ok(Json(retirement::status(&control, &id)?))
}

async fn cancel(
    State(control): State<Arc<Control>>,
    Path(id): Path<String>,
) -> Result<(), ApiError> {
    Ok(retirement::cancel(&control, &id).await?)
}

async fn removal_plan(
    State(control): State<Arc<Control>>,
    Path(id): Path<String>,
) -> Result<Json<RemovalPlan>, ApiError> {
    Ok(Json(retirement::removal_plan(&control, &id).await?))
}

async fn list_belongings(
    State(control): State<Arc<Control>>,
) -> Result<Json<Belongings>, ApiError> {
    Ok(Json(Box::pin(belongings::local(&control)).await?))
}

async fn take_over(
    State(control): State<Arc<Control>>,
    JsonBody(takeover): JsonBody<Takeover>,
) -> Result<(), ApiError> {
    Ok(belongings::take_over(&control, takeover).await?)
}

async fn contents(
    State(control): State<Arc<Control>>,
    parameters: Parameters,
) -> Result<Json<Option<Contents>>, ApiError> {
    Ok(Json(belongings::contents(&control, &location(parameters.text("location"))?).await?))
}

async fn entry(
    State(control): State<Arc<Control>>,
    parameters: Parameters,
) -> Result<Response, ApiError> {
    let target = location(parameters.text("location"))?;
    let name = parameters.text("name").to_owned();
    Ok(streams::tar(written(backups::local(&control).send_entry(&target, name).await?)))
}
