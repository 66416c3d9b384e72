//! `/images`: the images of the cluster, and `/distribution`: what their names mean.
//!
//! What any board has can be used on every board, so images are shown and changed as the cluster's: a
//! list is the same wherever it is asked for, and what is removed is removed everywhere. `?node=` asks
//! for one board's. What they take is about a board's disk, so `/system/df` tells of one.

pub(crate) mod bring;
mod create;
pub(crate) mod credentials;
pub(crate) mod declared_volumes;
pub(crate) mod held;
mod history;
mod import;
mod inspect;
mod known;
mod load;
mod push;
mod removal;
mod save;
mod search;
mod selection;

use std::sync::Arc;

use axum::{
    Json,
    extract::{Path, RawQuery, State},
    http::{HeaderMap, StatusCode},
    response::{IntoResponse, Response},
    routing::{delete, get, post},
};
use bramble_api_types::image::ImageSummary;
use bramble_cluster::{ImageName, chain};
use bramble_control::{
    Control, ControlError,
    images::resolve::{self, Meaning},
};
use bramble_images::ConfigError;
use serde_json::{Value, json};

use self::{
    known::{HELD, KnownImage, find, known},
    removal::{NEEDED, Order},
    selection::Selection,
};
use crate::{
    containers,
    error::ApiError,
    parameters::{Parameters, every, flag, parameter, without_suffix},
    routes::{Answerer, Routes},
    volumes,
};

pub(crate) fn routes() -> Routes {
    Routes::answered_by(Answerer::NamedBoard)
        .read("/images/json", get(list))
        .change("/auth", post(credentials::log_in))
        .change("/images/create", post(import::create))
        .read("/images/get", get(save::several))
        .read("/images/search", get(search::search))
        .change("/images/load", post(load::load))
        .change("/images/prune", post(removal::prune))
        // Names hold slashes: what follows them cannot be told by axum.
        .read("/images/{*path}", get(look))
        .change("/images/{*path}", post(act))
        .change("/images/{*path}", delete(removal::remove))
        .read("/system/df", get(disk_usage))
        .read(HELD, get(held::tell))
        .change(HELD, post(removal::obey))
        .read("/bramble/images/archive", get(save::for_others))
        .read("/bramble/images/{digest}/config", get(config))
        .and_by(Answerer::Leader)
        .read(NEEDED, get(removal::needed))
        .and_by(Answerer::LeaderIfAny)
        .read("/distribution/{*path}", get(distribution))
}

async fn list(
    State(control): State<Arc<Control>>,
    parameters: Parameters,
) -> Result<Json<Vec<ImageSummary>>, ApiError> {
    let images = known(&control, &parameters).await;
    let (map, now) = (control.node.network_map(), (control.cluster.now)());
    let selection = Selection::parse(&parameters, &images, &map, now)?;
    let is_shared_wanted = flag(&parameters, "shared-size");
    let meant = images.iter().filter(|image| selection.admits(image));
    let mut images: Vec<_> = meant.map(|image| inspect::summary(image, is_shared_wanted)).collect();
    for image in &mut images {
        selection.keep_meant(&mut image.repo_tags);
        selection.keep_meant(&mut image.repo_digests);
    }
    images.sort_by_key(|image| std::cmp::Reverse(image.created));
    Ok(Json(images))
}

/// `GET /images/{name}/json`, `…/history` and `…/get`
async fn look(
    State(control): State<Arc<Control>>,
    Path(path): Path<String>,
    parameters: Parameters,
) -> Result<Response, ApiError> {
    if let Some(name) = without_suffix(&path, "/get") {
        return save::save(&control, &parameters, &[name.to_owned()]).await.map_err(ApiError);
    }
    let (name, show): (_, fn(&KnownImage, &Value) -> Value) =
        match (without_suffix(&path, "/json"), without_suffix(&path, "/history")) {
            (Some(name), _) => (name, inspect::inspect),
            (_, Some(name)) => (name, history::history),
            _ => {
                return Err(ControlError::Missing(format!("page not found: /images/{path}")).into());
            }
        };
    let images = known(&control, &parameters).await;
    let image = find(&images, &control.node.network_map(), name)?;
    Ok(Json(show(image, &image.config(&control).await?)).into_response())
}

/// `GET /bramble/images/{digest}/config`: an image's configuration, for a board that has not got it.
async fn config(
    State(control): State<Arc<Control>>,
    Path(digest): Path<String>,
) -> Result<Json<Value>, ApiError> {
    let digest = digest.parse().map_err(|error| ControlError::BadRequest(chain(&error)))?;
    let config = control.images.config_document(digest).await.map_err(|error| match error {
        ConfigError::Unknown { .. } => ControlError::Missing(error.to_string()),
        _ => ControlError::internal(&error),
    })?;
    serde_json::from_slice(&config)
        .map(Json)
        .map_err(|error| ControlError::internal(&error))
        .map_err(ApiError)
}

/// `POST /images/{name}/tag` and `…/push`
async fn act(
    State(control): State<Arc<Control>>,
    Path(path): Path<String>,
    parameters: Parameters,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    if let Some(name) = without_suffix(&path, "/push") {
        return push::push(control, name, &parameters, headers).await.map_err(ApiError);
    }
    let Some(name) = without_suffix(&path, "/tag") else {
        let advice = "use `docker load` or `bramble image load` to add images";
        let message = format!("POST /images/{path} is not supported: {advice}");
        return Err(ControlError::Unsupported(message).into());
    };
    let repository = parameter(&parameters, "repo").unwrap_or_default();
    // Without a tag of its own, the repository may name one: `redis:7`.
    let new: Result<ImageName, _> = match parameter(&parameters, "tag") {
        None | Some("") => repository.parse(),
        Some(tag) => format!("{repository}:{tag}").parse(),
    };
    let new = new.map_err(|error| ControlError::BadRequest(chain(&error)))?;
    if new.digest().is_some() {
        let message = "refusing to create a tag with a digest reference";
        return Err(ControlError::BadRequest(message.to_owned()).into());
    }
    let images = known(&control, &parameters).await;
    let image = find(&images, &control.node.network_map(), name)?;
    // On all boards that have it: so the name is not lost with one of them.
    let (digest, tag) = (image.image.digest.clone(), Some(new.full()));
    removal::carry_out(&control, image, &Order { digest, tag, ..Order::default() }).await?;
    Ok(StatusCode::CREATED.into_response())
}

/// `GET /system/df`: what is on this board's disk, or on that of the one that the request names. `?type=`
/// asks for a part of it.
async fn disk_usage(
    State(control): State<Arc<Control>>,
    RawQuery(query): RawQuery,
) -> Result<Json<Value>, ApiError> {
    let kinds = every(&query.unwrap_or_default(), "type");
    let known = ["container", "image", "volume", "build-cache"];
    if let Some(kind) = kinds.iter().find(|kind| !known.contains(&kind.as_str())) {
        let message = format!("unknown object type: {kind}: expected one of {}", known.join(", "));
        return Err(ControlError::BadRequest(message).into());
    }
    let is_wanted = |kind: &str| kinds.is_empty() || kinds.iter().any(|wanted| wanted == kind);
    let mut usage = json!({
        "LayersSize": 0, "Images": null, "Containers": null, "Volumes": null, "BuildCache": null,
    });
    if is_wanted("image") {
        let images = known::here(&control).await;
        let images: Vec<_> = images.iter().map(|image| inspect::summary(image, true)).collect();
        usage["LayersSize"] = json!(control.images.usage().await.total());
        usage["Images"] = json!(images);
    }
    if is_wanted("container") {
        usage["Containers"] = json!(containers::disk_usage(&control).await);
    }
    if is_wanted("volume") {
        usage["Volumes"] = json!(volumes::disk_usage(&control).await);
    }
    if is_wanted("build-cache") {
        usage["BuildCache"] = json!([]);
    }
    Ok(Json(usage))
}

/// What an image's name means: Docker's client pins services to this digest, and to boards that can run
/// it.
async fn distribution(
    State(control): State<Arc<Control>>,
    Path(path): Path<String>,
    headers: HeaderMap,
) -> Result<Json<Value>, ApiError> {
    let name = without_suffix(&path, "/json")
        .ok_or_else(|| ControlError::Missing(format!("page not found: /distribution/{path}")))?;
    let meaning = resolve::of(&control, name, credentials::of_request(&headers)).await?;
    let Meaning { digest, size, media_type, platforms } = meaning;
    let platforms =
        platforms.iter().map(|it| json!({"architecture": it.architecture, "os": it.os}));
    Ok(Json(json!({
        "Descriptor": {"mediaType": media_type, "digest": digest.to_string(), "size": size},
        "Platforms": platforms.collect::<Vec<_>>(),
    })))
}

#[cfg(test)]
mod tests;
