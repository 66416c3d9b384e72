//! The routes for updates with a trial, their checkpoints, and unattended updates.

use std::sync::Arc;

use axum::{
    Json,
    body::Body,
    extract::{Path, State},
    http::HeaderMap,
    routing::{delete, get, post},
};
use bramble_api_types::{
    operation::OperationStatus,
    stack_update::{AutoUpdate, AvailableUpdate, Checkpoint, UpdatePlan},
};
use bramble_control::{
    Control, ControlError,
    operations::update,
    stacks::{
        stored,
        updates::{available, trial, unattended},
    },
};
use futures_util::FutureExt;

use super::BYTES;
use crate::{
    body::{self, JsonBody},
    error::ApiError,
    images::credentials,
    parameters::Parameters,
    routes::{Routes, Target},
};

pub(super) fn routes() -> Routes {
    Routes::on(Target::Local)
        .change("/bramble/stacks/{name}/trial-plan", post(submit::<true>))
        .change("/bramble/stacks/{name}/trial", post(submit::<false>))
        .and_on(Target::Leader)
        .read("/bramble/stack-updates", get(list))
        .read("/bramble/stacks/{name}/checkpoint", get(checkpoint))
        .change("/bramble/stacks/{name}/checkpoint", delete(discard))
        .change("/bramble/stacks/{name}/checkpoint/rollback-plan", get(preview_rollback))
        .change("/bramble/stacks/{name}/checkpoint/rollback", post(roll_back))
        .read("/bramble/stacks/{name}/auto-update", get(setting))
        .change("/bramble/stacks/{name}/auto-update", post(turn_on).delete(turn_off))
}

async fn submit<const IS_PLAN: bool>(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<UpdatePlan>, ApiError> {
    let request = body::read(body::json_within(3 * BYTES, &headers, body).await?)?;
    let options = (IS_PLAN, credentials::of_request(&headers));
    Ok(Json(trial::submit(&control, &name, &request, options).await?))
}

async fn list(
    State(control): State<Arc<Control>>,
    parameters: Parameters,
) -> Result<Json<Vec<AvailableUpdate>>, ApiError> {
    Ok(Json(available::list(&control, parameters.get("stack")).await?))
}

async fn checkpoint(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
) -> Result<Json<Option<Checkpoint>>, ApiError> {
    let checkpoint = update::checkpoint(&control, &name);
    if checkpoint.is_none() && stored::list(&control)?.iter().all(|stack| stack.name != name) {
        return Err(ControlError::NotFound { kind: "stack", name }.into());
    }
    Ok(Json(checkpoint))
}

async fn discard(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
) -> Result<(), ApiError> {
    Ok(update::discard(&control, &name).await?)
}

async fn preview_rollback(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
) -> Result<Json<Checkpoint>, ApiError> {
    Ok(Json(update::preview_rollback(&control, &name).boxed().await?))
}

async fn roll_back(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
    parameters: Parameters,
) -> Result<Json<OperationStatus>, ApiError> {
    let missing =
        || ControlError::BadRequest("missing id: expected the checkpoint's ID".to_owned());
    let id = parameters.get("id").ok_or_else(missing)?;
    Ok(Json(update::roll_back(&control, &name, id).boxed().await?))
}

async fn setting(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
) -> Result<Json<Option<AutoUpdate>>, ApiError> {
    Ok(Json(unattended::get(&control, &name)?))
}

async fn turn_on(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
    JsonBody(setting): JsonBody<AutoUpdate>,
) -> Result<(), ApiError> {
    Ok(unattended::set(&control, &name, Some(setting)).await?)
}

async fn turn_off(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
) -> Result<(), ApiError> {
    Ok(unattended::set(&control, &name, None).await?)
}
