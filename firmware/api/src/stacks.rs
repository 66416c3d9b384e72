//! `/bramble/stacks`: applications from Compose files.

mod trials;

use std::sync::Arc;

use axum::{
    Json,
    body::Body,
    extract::{Path, State},
    http::HeaderMap,
    response::Response,
    routing::{get, post},
};
use bramble_api_types::{
    initial_data::{DataPlan, DataRequest},
    stack::{
        Accepted, Base, ImageUpdate, Layout, LayoutRequest, ListedStack, Revision, StackPlan,
        StackSources, StackSpec,
    },
    stack_restore::{SharedVolume, StackRestore},
};
use bramble_control::{
    Control, ControlError,
    backups::offsite::Events,
    images::ensure_local,
    stacks::{self, DeployOptions, layout, rollback, stored, transaction, updates, upload},
    transfers::async_reader,
    volume_survey,
};

use crate::{
    body::{self, JsonBody},
    error::ApiError,
    images::credentials,
    parameters::Parameters,
    routes::{Routes, Target},
    streams::progress,
};

/// The size limit of a Compose file and the files that come with it.
const BYTES: usize = 8 * 1_024 * 1_024;

pub(crate) fn routes() -> Routes {
    trials::routes()
        .and_on(Target::Local)
        .read("/bramble/stacks/{name}/check", post(submit::<true>))
        .change("/bramble/stacks/{name}/apply", post(submit::<false>))
        .change("/bramble/stacks/{name}", post(deploy).delete(remove))
        .change("/bramble/stack-files/{digest}", post(fetch_files).put(receive_files))
        .change(volume_survey::ROUTE, post(survey))
        .and_on(Target::Leader)
        .read("/bramble/stacks", get(list))
        .read("/bramble/stacks/{name}/history", get(history))
        .change("/bramble/stacks/{name}/export", get(export))
        .change("/bramble/stacks/{name}/rollback", post(roll_back))
        .change("/bramble/stacks/{name}/restore", post(restore))
        .change("/bramble/stacks/{name}/restore-plan", post(preview_restore))
        .change("/bramble/stacks/{name}/stop", post(set_stopped::<true>))
        .change("/bramble/stacks/{name}/start", post(set_stopped::<false>))
        .change("/bramble/stacks/{name}/restart", post(restart))
        .read("/bramble/stacks/{name}/layout", post(plan_layout))
        .read("/bramble/stacks/{name}/data-plan", post(plan_data))
        .read("/bramble/stacks/{name}/skipped-files", get(skipped_files))
        .change("/bramble/stacks/{name}/spec", get(spec))
        .change("/bramble/stacks/{name}/rollback-plan", get(preview_rollback))
        .read("/bramble/stacks/{name}/updates", get(check_updates))
        .change("/bramble/stacks/{name}/update", post(install_updates))
}

async fn list(State(control): State<Arc<Control>>) -> Result<Json<Vec<ListedStack>>, ApiError> {
    Ok(Json(stored::list(&control)?))
}

async fn deploy(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
    parameters: Parameters,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<StackPlan>, ApiError> {
    let sources = body::read(body::json_within(BYTES, &headers, body).await?)?;
    let resolve_image = parameters.get("resolve-image").map(str::parse).transpose();
    let options = DeployOptions {
        resolve_image: resolve_image.map_err(|reason| {
            ControlError::BadRequest(format!("invalid resolve-image: {reason}"))
        })?,
        prunes: parameters.flag("prune"),
        is_dry_run: parameters.flag("dry-run"),
        credentials: credentials::of_request(&headers),
        base: base(&parameters)?,
        base_time: parameters.get("base-time").map(str::to_owned),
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

async fn submit<const IS_CHECK: bool>(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<Accepted>, ApiError> {
    // Secrets and configs are in the request twice: as objects and as files.
    let request = body::read(body::json_within(3 * BYTES, &headers, body).await?)?;
    let options = (IS_CHECK, credentials::of_request(&headers));
    Ok(Json(transaction::submit(&control, &name, &request, options).await?))
}

async fn history(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
) -> Result<Json<Vec<Revision>>, ApiError> {
    Ok(Json(stored::history(&control, &name)?))
}

async fn export(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
    parameters: Parameters,
) -> Result<Json<StackSources>, ApiError> {
    Ok(Json(stored::export(&control, &name, revision(&parameters)?)?))
}

async fn roll_back(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
    parameters: Parameters,
) -> Result<Json<Accepted>, ApiError> {
    Ok(Json(rollback::start(&control, &name, revision(&parameters)?, base(&parameters)?).await?))
}

async fn preview_rollback(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
    parameters: Parameters,
) -> Result<Json<StackPlan>, ApiError> {
    Ok(Json(stacks::preview_rollback(&control, name, revision(&parameters)?).await?))
}

async fn restore(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
    JsonBody(request): JsonBody<StackRestore>,
) -> Response {
    progress(Events::of(|events| stacks::restore::start(control, name, request, events)))
}

async fn preview_restore(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
    JsonBody(request): JsonBody<StackRestore>,
) -> Result<Json<Vec<SharedVolume>>, ApiError> {
    Ok(Json(stacks::restore::preview(&control, &name, &request).await?))
}

async fn spec(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
    parameters: Parameters,
) -> Result<Json<StackSpec>, ApiError> {
    Ok(Json(stored::spec(&control, &name, revision(&parameters)?)?))
}

async fn check_updates(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
) -> Result<Json<Vec<ImageUpdate>>, ApiError> {
    Ok(Json(updates::check(&control, &name).await?))
}

async fn install_updates(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
    parameters: Parameters,
) -> Result<Json<Vec<ImageUpdate>>, ApiError> {
    let selected = parameters.all("service");
    Ok(Json(updates::install(&control, &name, &selected).await?))
}

async fn set_stopped<const IS_STOPPED: bool>(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
) -> Result<(), ApiError> {
    Ok(stored::set_stopped(&control, name, IS_STOPPED).await?)
}

async fn restart(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
) -> Result<(), ApiError> {
    Ok(stored::restart(&control, &name).await?)
}

fn revision(parameters: &Parameters) -> Result<Option<u64>, ControlError> {
    let invalid = |_| ControlError::BadRequest("invalid revision: expected a number".to_owned());
    parameters.get("revision").map(|text| text.parse().map_err(invalid)).transpose()
}

fn base(parameters: &Parameters) -> Result<Option<Base>, ControlError> {
    match parameters.get("base") {
        None => Ok(None),
        Some("new") => Ok(Some(Base::New)),
        Some(text) => text.parse().map(|number| Some(Base::Revision(number))).map_err(|_| {
            ControlError::BadRequest("invalid base: expected a revision number or `new`".to_owned())
        }),
    }
}

/// Fetches a content image from another node. Responds with whether this node has it now.
async fn fetch_files(
    State(control): State<Arc<Control>>,
    Path(digest): Path<String>,
) -> Json<bool> {
    Json(ensure_local(&control, &digest).await.is_some())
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
    JsonBody(mut request): JsonBody<LayoutRequest>,
) -> Json<Layout> {
    // The comparison with a volume's files would confirm a guess at their contents.
    if headers.contains_key(bramble_control::peer::READ_ONLY) {
        request.paths.values_mut().for_each(|path| path.files.clear());
    }
    Json(layout::plan(&control, stack, request, credentials::of_request(&headers)).await)
}

async fn plan_data(
    State(control): State<Arc<Control>>,
    Path(stack): Path<String>,
    JsonBody(request): JsonBody<DataRequest>,
) -> Result<Json<DataPlan>, ApiError> {
    Ok(Json(stacks::initial_data::plan(&control, &stack, &request).await?))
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
