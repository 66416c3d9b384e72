//! The application catalogue.

use std::{collections::BTreeMap, sync::Arc};

use axum::{
    Json,
    extract::{Path, State},
    http::{StatusCode, header},
    response::{IntoResponse, Response},
    routing::{delete, get, post},
};
use bramble_api_types::{
    apps::{
        AppDetails, AppStatus, Catalog, InstallRequest, Installation, InstalledApp, NewSource,
        SignIn, Source, UninstallRequest, Uninstalled,
    },
    stack_update::AppUpdates,
};
use bramble_control::{
    Control,
    apps::{
        browse::{self, Search},
        icon::{self, Icon},
        install, installed, sources, uninstall,
    },
    stacks::updates::daily,
};

use crate::{
    body::JsonBody,
    error::ApiError,
    parameters::Parameters,
    routes::{Routes, Target},
};

pub(crate) fn routes() -> Routes {
    Routes::on(Target::Leader)
        .read("/bramble/apps", get(search))
        .read("/bramble/apps/{source}/{id}", get(show))
        .read("/bramble/apps/{source}/{id}/icon", get(icon))
        .read("/bramble/apps/{source}/{id}/screenshots/{index}", get(screenshot))
        .change("/bramble/apps/{source}/{id}/install", post(install))
        .read("/bramble/installed-apps", get(list_installed))
        .read("/bramble/stacks/{name}/app", get(check))
        .change("/bramble/stacks/{name}/passwords", get(passwords))
        .change("/bramble/stacks/{name}/sign-in", get(sign_in))
        .change("/bramble/stacks/{name}/uninstall", post(uninstall))
        .read("/bramble/app-updates", get(last_checks))
        .read("/bramble/app-sources", get(list_sources))
        .change("/bramble/app-sources", post(add_source))
        .change("/bramble/app-sources/{name}", delete(remove_source))
}

async fn search(
    State(control): State<Arc<Control>>,
    parameters: Parameters,
) -> Result<Json<Catalog>, ApiError> {
    let search = Search {
        words: parameters.text("search"),
        reads_descriptions: parameters.flag("descriptions"),
        category: parameters.non_empty("category"),
        source: parameters.non_empty("source"),
        refreshes: parameters.flag("refresh"),
    };
    Ok(Json(browse::search(&control, &search).await?))
}

async fn show(
    State(control): State<Arc<Control>>,
    Path((source, id)): Path<(String, String)>,
    parameters: Parameters,
) -> Result<Json<AppDetails>, ApiError> {
    Ok(Json(install::show(&control, (&source, &id), parameters.non_empty("stack")).await?))
}

async fn icon(
    State(control): State<Arc<Control>>,
    Path((source, id)): Path<(String, String)>,
) -> Result<Response, ApiError> {
    Ok(as_image(icon::get(&control, &source, &id).await?))
}

async fn screenshot(
    State(control): State<Arc<Control>>,
    Path((source, id, index)): Path<(String, String, usize)>,
) -> Result<Response, ApiError> {
    Ok(as_image(icon::screenshot(&control, &source, &id, index).await?))
}

/// Scripts do not run in an `<img>` element. These headers keep a browser from opening the image in
/// any other way.
fn as_image(icon: Icon) -> Response {
    let headers = [
        (header::CONTENT_TYPE, icon.media_type),
        (header::CONTENT_DISPOSITION, "attachment"),
        (header::CONTENT_SECURITY_POLICY, "default-src 'none'; sandbox"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::CACHE_CONTROL, "private, max-age=86400"),
    ];
    (headers, icon.bytes).into_response()
}

async fn install(
    State(control): State<Arc<Control>>,
    Path((source, id)): Path<(String, String)>,
    parameters: Parameters,
    JsonBody(request): JsonBody<InstallRequest>,
) -> Result<Json<Installation>, ApiError> {
    Ok(Json(install::install(control, (&source, &id), request, parameters.flag("dry-run")).await?))
}

async fn uninstall(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
    JsonBody(request): JsonBody<UninstallRequest>,
) -> Result<Json<Uninstalled>, ApiError> {
    Ok(Json(uninstall::uninstall(&control, name, &request).await?))
}

async fn list_installed(State(control): State<Arc<Control>>) -> Json<Vec<InstalledApp>> {
    Json(bramble_threads::blocking(move || installed::list(&control)).await)
}

async fn check(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
) -> Json<Option<AppStatus>> {
    Json(installed::check(&control, &name).await)
}

async fn passwords(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
) -> Result<Json<BTreeMap<String, String>>, ApiError> {
    Ok(Json(installed::sign_in(&control, &name)?.passwords))
}

async fn sign_in(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
) -> Result<Json<SignIn>, ApiError> {
    Ok(Json(installed::sign_in(&control, &name)?))
}

async fn last_checks(State(control): State<Arc<Control>>) -> Json<AppUpdates> {
    Json(daily::results(&control))
}

async fn list_sources(State(control): State<Arc<Control>>) -> Json<Vec<Source>> {
    Json(sources::list(&control.cluster.state()))
}

async fn add_source(
    State(control): State<Arc<Control>>,
    JsonBody(source): JsonBody<NewSource>,
) -> Result<StatusCode, ApiError> {
    sources::add(&control, source).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn remove_source(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
) -> Result<StatusCode, ApiError> {
    sources::remove(&control, &name).await?;
    Ok(StatusCode::NO_CONTENT)
}
