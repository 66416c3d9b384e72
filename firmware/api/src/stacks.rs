//! `/bramble/stacks`: applications from Compose files.

use std::sync::Arc;

use axum::{
    Json,
    body::Body,
    extract::{Path, State},
    http::HeaderMap,
    routing::{get, post},
};
use bramble_api_types::stack::{Layout, LayoutRequest, ListedStack, StackPlan};
use bramble_control::{
    Control, ControlError,
    images::bring,
    stacks::{self, DeployOptions, layout, upload},
    transfers::async_reader,
    volume_survey,
};

use crate::{
    body::{self, JsonBody},
    error::ApiError,
    images::credentials,
    parameters::Parameters,
    routes::{Routes, Target},
};

/// The size limit of a Compose file and the files that come with it.
const BYTES: usize = 8 * 1_024 * 1_024;

pub(crate) fn routes() -> Routes {
    Routes::on(Target::Local)
        .read("/bramble/stacks", get(list))
        .change("/bramble/stacks/{name}", post(deploy).delete(remove))
        .change("/bramble/stack-files/{digest}", post(fetch_files).put(receive_files))
        .change(volume_survey::ROUTE, post(survey))
        .and_on(Target::Leader)
        .read("/bramble/stacks/{name}/layout", post(plan_layout))
        .read("/bramble/stacks/{name}/skipped-files", get(skipped_files))
}

async fn list(State(control): State<Arc<Control>>) -> Result<Json<Vec<ListedStack>>, ApiError> {
    Ok(Json(stacks::list(&control).await?))
}

async fn deploy(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
    parameters: Parameters,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<StackPlan>, ApiError> {
    let sources = body::read(body::json_within(BYTES, &headers, body).await?)?;
    let options = DeployOptions {
        prunes: parameters.flag("prune"),
        is_dry_run: parameters.flag("dry-run"),
        credentials: credentials::of_request(&headers),
    };
    Ok(Json(stacks::deploy(&control, name, sources, options).await?))
}

async fn remove(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
    parameters: Parameters,
) -> Result<Json<StackPlan>, ApiError> {
    Ok(Json(stacks::remove(&control, name, parameters.flag("dry-run")).await?))
}

/// Fetches a content image from another node. Responds with whether this node has it now.
async fn fetch_files(
    State(control): State<Arc<Control>>,
    Path(digest): Path<String>,
) -> Json<bool> {
    Json(bring(&control, &digest).await.is_some())
}

/// The body is the archive of a content image.
async fn receive_files(
    State(control): State<Arc<Control>>,
    Path(digest): Path<String>,
    body: Body,
) -> Result<(), ApiError> {
    let digest = digest.parse().map_err(|error| ControlError::invalid(&error))?;
    let archive = async_reader(body);
    Ok(upload::store(&control, digest, archive).await?)
}

async fn plan_layout(
    State(control): State<Arc<Control>>,
    Path(stack): Path<String>,
    headers: HeaderMap,
    JsonBody(request): JsonBody<LayoutRequest>,
) -> Json<Layout> {
    Json(layout::plan(&control, stack, request, credentials::of_request(&headers)).await)
}

async fn skipped_files(
    State(control): State<Arc<Control>>,
    Path(stack): Path<String>,
) -> Json<Vec<String>> {
    Json(layout::skipped_files(&control, &stack).await)
}

async fn survey(
    State(control): State<Arc<Control>>,
    body::JsonBody(query): body::JsonBody<volume_survey::Query>,
) -> Json<volume_survey::Report> {
    Json(volume_survey::report(&control, query).await)
}

#[cfg(test)]
mod tests;
