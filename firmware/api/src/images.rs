//! `/images`, `/distribution` and `/system/df`.
//!
//! Image routes cover the whole cluster unless `?node=` names one node. `/system/df` always covers
//! one node.

pub(crate) mod credentials;
mod history;
mod import;
mod inspect;
mod layer_progress;
mod load;
mod pull;
mod push;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use axum::{
    Json,
    extract::{Path, State},
    http::{HeaderMap, StatusCode, header},
    response::{IntoResponse, Response},
    routing::{delete, get, post},
};
use bramble_api_types::{
    image::{DeletedImage, Distribution, ImagesPruned},
    partial::Partial,
    system::DiskUsage,
};
use bramble_control::{
    Control, ControlError,
    images::{
        NODE_ROUTE,
        catalog::{self, CatalogImage, Scope},
        edit::{self, Edit},
        inventory::{self, LocalImage},
        removal::{self, CHECKPOINTS_ROUTE, NEEDED_ROUTE},
        replaceable, resolve, save,
        selection::{self, FILTERS},
        usage,
    },
    peer::READ_ONLY,
    trash::entry_needing,
};
use serde_json::{Value, json};

use crate::{
    body::JsonBody,
    containers,
    error::ApiError,
    parameters::Parameters,
    partial::partial_json,
    routes::{Routes, Target},
    streams::tar,
    view::View,
};

pub(crate) fn routes() -> Routes {
    Routes::on(Target::NamedNode)
        .read("/images/json", get(list))
        .change("/auth", post(credentials::log_in))
        .change("/images/create", post(import::create))
        .read("/images/get", get(save_several))
        .read("/images/search", get(search))
        .change("/images/load", post(load::load))
        .change("/images/prune", post(prune))
        // Names contain slashes, so axum cannot route on what follows them.
        .read("/images/{*path}", get(read))
        .change("/images/{*path}", post(change))
        .change("/images/{*path}", delete(remove))
        .read("/system/df", get(disk_usage))
        .read(NODE_ROUTE, get(list_local))
        .change(NODE_ROUTE, post(edit_local))
        .read("/bramble/images/archive", get(save_local))
        .read("/bramble/images/{digest}/config", get(local_config))
        .read("/bramble/images/{digest}/pulled", get(pulled_tags))
        .and_on(Target::Local)
        .read("/bramble/images/usage", get(list_usage))
        .and_on(Target::Leader)
        .read(NEEDED_ROUTE, get(needed))
        .change(replaceable::ROUTE, post(confirm_replaceable))
        .read(CHECKPOINTS_ROUTE, get(checkpoint_images))
        .read("/bramble/images/{digest}/trash-entry", get(trash_entry))
        .and_on(Target::LeaderIfAny)
        .read("/distribution/{*path}", get(distribution))
}

/// A request with `?node=` has already been routed to that node.
fn scope(parameters: &Parameters) -> Scope {
    if parameters.get("node").is_some() { Scope::Node } else { Scope::Cluster }
}

/// Strips the action from a path. Image names contain slashes.
fn without_suffix<'a>(path: &'a str, suffix: &str) -> Option<&'a str> {
    path.strip_suffix(suffix).filter(|name| !name.is_empty())
}

async fn list(
    State(control): State<Arc<Control>>,
    parameters: Parameters,
) -> Result<Response, ApiError> {
    let (filters, has_shared_size) =
        (parameters.filters(&FILTERS)?, parameters.flag("shared-size"));
    Ok(partial_json(selection::list(&control, scope(&parameters), filters, has_shared_size).await?))
}

async fn search(
    State(control): State<Arc<Control>>,
    parameters: Parameters,
) -> Result<Response, ApiError> {
    let term = parameters.text("term");
    let limit = parameters.get("limit").and_then(|limit| limit.parse().ok());
    let Partial { value: repositories, unanswered } =
        catalog::search(&control, scope(&parameters), term).await?;
    let found = |name: &String| {
        json!({
            "name": name,
            "description": "an image in this cluster",
            "star_count": 0,
            "is_official": false,
            "is_automated": false,
        })
    };
    let value: Vec<Value> =
        repositories.iter().take(limit.unwrap_or(usize::MAX)).map(found).collect();
    Ok(partial_json(Partial { value, unanswered }))
}

/// `GET /images/{name}/json`, `…/history` and `…/get`
async fn read(
    State(control): State<Arc<Control>>,
    Path(path): Path<String>,
    parameters: Parameters,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    if let Some(name) = without_suffix(&path, "/get") {
        let names = [name.to_owned()];
        let is_read_only = headers.contains_key(READ_ONLY);
        return Ok(tar(save::save(&control, scope(&parameters), &names, is_read_only).await?));
    }
    let (name, render): (_, fn(&CatalogImage, &Value) -> Value) =
        match (without_suffix(&path, "/json"), without_suffix(&path, "/history")) {
            (Some(name), _) => (name, inspect::inspect),
            (_, Some(name)) => (name, history::history),
            _ => {
                return Err(ControlError::Missing(format!("page not found: /images/{path}")).into());
            }
        };
    let image = catalog::get(&control, scope(&parameters), name).await?;
    let config = serde_json::from_slice(&image.config(&control).await?);
    let config = config.map_err(|error| ControlError::internal(&error))?;
    Ok(Json(render(&image, &config)).into_response())
}

/// `POST /images/{name}/tag` and `…/push`
async fn change(
    State(control): State<Arc<Control>>,
    Path(path): Path<String>,
    parameters: Parameters,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    if let Some(name) = without_suffix(&path, "/push") {
        return Ok(push::push(control, scope(&parameters), name, &parameters, headers).await?);
    }
    let Some(name) = without_suffix(&path, "/tag") else {
        let advice = "use `docker load` or `bramble image load` to add images";
        let message = format!("POST /images/{path} is not supported: {advice}");
        return Err(ControlError::Unsupported(message).into());
    };
    edit::tag(&control, scope(&parameters), name, &parameters.image_name()?).await?;
    Ok(StatusCode::CREATED.into_response())
}

/// Parent images are never removed, so `noprune` has no effect.
async fn remove(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
    headers: HeaderMap,
    parameters: Parameters,
) -> Result<Json<Vec<DeletedImage>>, ApiError> {
    if View::of(&headers) == View::Compose {
        removal::protect_from_compose(&control, &name).await?;
    }
    let is_forced = parameters.flag("force");
    Ok(Json(removal::remove(&control, scope(&parameters), &name, is_forced).await?))
}

async fn prune(
    State(control): State<Arc<Control>>,
    parameters: Parameters,
) -> Result<Json<ImagesPruned>, ApiError> {
    let (filters, only) = (parameters.filters(&FILTERS)?, parameters.all("only"));
    Ok(Json(removal::prune(&control, scope(&parameters), filters, &only).await?))
}

async fn list_usage(State(control): State<Arc<Control>>) -> Result<Response, ApiError> {
    Ok(partial_json(usage::list(&control).await?))
}

/// `GET /images/get?names=a&names=b`
async fn save_several(
    State(control): State<Arc<Control>>,
    parameters: Parameters,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let names = parameters.all("names");
    let is_read_only = headers.contains_key(READ_ONLY);
    Ok(tar(save::save(&control, scope(&parameters), &names, is_read_only).await?))
}

async fn list_local(State(control): State<Arc<Control>>) -> Json<Vec<LocalImage>> {
    Json(inventory::list(&control).await)
}

async fn edit_local(
    State(control): State<Arc<Control>>,
    JsonBody(edit): JsonBody<Edit>,
) -> Result<Json<u64>, ApiError> {
    Ok(Json(edit::apply_locally(&control, &edit).await?))
}

async fn save_local(
    State(control): State<Arc<Control>>,
    parameters: Parameters,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let contents = serde_json::from_str(parameters.text("images"));
    let contents = contents.map_err(|error| ControlError::invalid(&error))?;
    Ok(tar(save::save_for_client(&control, contents, headers.contains_key(READ_ONLY)).await?))
}

async fn local_config(
    State(control): State<Arc<Control>>,
    Path(digest): Path<String>,
) -> Result<Response, ApiError> {
    let digest = digest.parse().map_err(|error| ControlError::invalid(&error))?;
    let config = catalog::local_config(&control, digest).await?;
    Ok(([(header::CONTENT_TYPE, "application/json")], config).into_response())
}

async fn pulled_tags(
    State(control): State<Arc<Control>>,
    Path(digest): Path<String>,
) -> Result<Json<BTreeSet<String>>, ApiError> {
    let digest = digest.parse().map_err(|error| ControlError::invalid(&error))?;
    Ok(Json(control.images.pulled_tags(digest).await))
}

async fn needed(State(control): State<Arc<Control>>) -> Json<BTreeSet<String>> {
    Json(removal::needed(&control.cluster.state()))
}

async fn confirm_replaceable(
    State(control): State<Arc<Control>>,
    JsonBody(question): JsonBody<replaceable::Question>,
) -> Json<BTreeSet<String>> {
    Json(replaceable::confirm(&control, &question).await)
}

async fn checkpoint_images(State(control): State<Arc<Control>>) -> Json<BTreeMap<String, String>> {
    Json(removal::checkpoint_images(&control.cluster.state()))
}

async fn trash_entry(
    State(control): State<Arc<Control>>,
    Path(digest): Path<String>,
) -> Result<Json<Option<String>>, ApiError> {
    let digest = digest.parse().map_err(|error| ControlError::invalid(&error))?;
    Ok(Json(entry_needing(&control, digest).await))
}

/// `GET /system/df`. `?type=` selects parts of it.
async fn disk_usage(
    State(control): State<Arc<Control>>,
    parameters: Parameters,
) -> Result<Json<Value>, ApiError> {
    let kinds = parameters.all("type");
    let known = ["container", "image", "volume", "build-cache"];
    if let Some(kind) = kinds.iter().find(|kind| !known.contains(&kind.as_str())) {
        let message = format!("unknown object type: {kind}: expected one of {}", known.join(", "));
        return Err(ControlError::BadRequest(message).into());
    }
    let is_wanted =
        |kind: &str| kinds.is_empty() || kinds.iter().any(|requested| requested == kind);
    let layers_size = if is_wanted("image") { control.images.usage().await.total() } else { 0 };
    let mut usage = json!(DiskUsage { layers_size });
    for key in ["Images", "Containers", "Volumes", "BuildCache"] {
        usage[key] = Value::Null;
    }
    if is_wanted("image") {
        let images = catalog::list(&control, Scope::Node).await;
        let images: Vec<_> = images.iter().map(|image| selection::summary(image, true)).collect();
        usage["Images"] = json!(images);
    }
    if is_wanted("container") {
        usage["Containers"] = json!(containers::disk_usage(&control).await);
    }
    if is_wanted("volume") {
        usage["Volumes"] = json!(bramble_control::volumes::disk_usage(&control).await);
    }
    if is_wanted("build-cache") {
        usage["BuildCache"] = json!([]);
    }
    Ok(Json(usage))
}

/// Resolves a name. Docker's client pins a service to the digest and platforms in the response.
async fn distribution(
    State(control): State<Arc<Control>>,
    Path(path): Path<String>,
    headers: HeaderMap,
) -> Result<Json<Distribution>, ApiError> {
    let name = without_suffix(&path, "/json")
        .ok_or_else(|| ControlError::Missing(format!("page not found: /distribution/{path}")))?;
    Ok(Json(resolve::distribution(&control, name, credentials::of_request(&headers)).await?))
}

#[cfg(test)]
mod tests;
