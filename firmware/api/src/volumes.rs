//! `/volumes`: this node's volumes. `/bramble/volumes`: those of any node, their files and migrations.

mod files;
mod replication;

use std::{collections::BTreeSet, sync::Arc};

use axum::{
    Json,
    body::Body,
    extract::{Path, State},
    http::{HeaderMap, StatusCode, header},
    response::{IntoResponse, Response},
    routing::{delete, get, post, put},
};
use bramble_api_types::{
    files::JOURNALS_HEADER,
    initial_data::SuppliedData,
    submitted::Submitted,
    volume::{NewVolume, Volume, VolumeList, VolumesPruned},
};
use bramble_cluster::{BackupKind, NodeId};
use bramble_control::{
    Control, ControlError, backups,
    peer::FORWARDED,
    transfers::{reader, streamed},
    volumes::{
        self, catalog,
        files::VolumeFile,
        listing::{self, Scope},
        migration::{self, MigrationPlan},
        replication::CHECK_ROUTE,
        status,
        transport::{self, Received},
    },
};
use bramble_images::Compression;
use bramble_storage::initial_data::InitialData;

use bramble_control::containers::compose;

use crate::{
    body::JsonBody,
    error::ApiError,
    parameters::Parameters,
    partial::partial_json,
    routes::{Routes, Target},
    streams,
    view::View,
};

const FILTERS: [&str; 4] = ["dangling", "driver", "label", "name"];
const PRUNE_FILTERS: [&str; 3] = ["all", "label", "label!"];
const TAR: &str = "application/x-tar";
const DUMP: &str = "application/octet-stream";

pub(crate) fn routes() -> Routes {
    files::routes()
        .and_on(Target::Local)
        .read("/volumes", get(list))
        .change("/volumes/create", post(create))
        .change("/volumes/prune", post(prune))
        .read("/volumes/{name}", get(inspect))
        .change("/volumes/{name}", delete(remove))
        .read(status::LOCAL_ROUTE, get(replication::local))
        .and_on(Target::NamedNode)
        .read("/bramble/volumes", get(list_with_records))
        .change("/bramble/volumes", post(create))
        .change("/bramble/volumes/{name}", delete(remove))
        .change("/bramble/volumes/{name}/move", post(migrate))
        .change("/bramble/volumes/{name}/arrival", post(receive).delete(withdraw))
        .change("/bramble/volumes/{name}/initial-data", put(supply))
        // Reading files needs write access, because volumes hold keys and databases.
        .change("/bramble/volumes/{name}/archive", get(copy_out).put(files::copy_in))
        .and_on(Target::Leader)
        .read("/bramble/volumes/{name}/together", get(plan_migration))
        .read("/bramble/volumes/{name}/places", get(nodes_of))
        .read("/bramble/volumes/{name}/destination", get(destination))
        .change("/bramble/volumes/{name}/use", post(choose))
        .change("/bramble/volumes/{name}/use-all", post(choose_all))
        .change("/bramble/volumes/{name}/dismiss", post(dismiss))
        .change("/bramble/volumes/{name}/discard", post(discard))
        .read("/bramble/needed-volumes", get(needed))
        .read(status::ROUTE, get(replication::list))
        .read(CHECK_ROUTE, get(replication::check))
        .read("/bramble/volumes/{name}/replication", get(replication::inspect))
        .change("/bramble/volumes/{name}/replicate", post(replication::replicate))
        .change("/bramble/volumes/{name}/promote", post(replication::promote))
        .change("/bramble/volumes/{name}/verify", post(replication::verify))
        .change("/bramble/volumes/{name}/repair", post(replication::repair))
}

async fn list(
    State(control): State<Arc<Control>>,
    parameters: Parameters,
) -> Result<Json<VolumeList>, ApiError> {
    let filters = parameters.filters(&FILTERS)?;
    Ok(Json(VolumeList { volumes: volumes::list(&control, &filters).await, warnings: None }))
}

/// `GET /bramble/volumes[?node=][&all=1][&backups=1]`
async fn list_with_records(
    State(control): State<Arc<Control>>,
    parameters: Parameters,
    headers: HeaderMap,
) -> Response {
    let is_local = headers.contains_key(FORWARDED) || parameters.get("node").is_some();
    let scope = Scope { is_local, has_unlisted: parameters.flag("all") };
    let mut volumes = listing::list(&control, scope).await;
    if parameters.flag("backups") {
        backups::protection::assess(&control, &mut volumes.value).await;
    }
    partial_json(volumes)
}

async fn inspect(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
) -> Result<Json<Volume>, ApiError> {
    Ok(Json(volumes::inspect(&control, &name).await?))
}

async fn create(
    State(control): State<Arc<Control>>,
    headers: HeaderMap,
    JsonBody(request): JsonBody<Submitted<NewVolume>>,
) -> Result<(StatusCode, Json<Volume>), ApiError> {
    // An import copies Compose's labels.
    if View::of(&headers) == View::Compose {
        compose::refuse_stack_name(&control, &request.value.labels)?;
    }
    Ok((StatusCode::CREATED, Json(volumes::create(&control, request).await?)))
}

async fn remove(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
    headers: HeaderMap,
    parameters: Parameters,
) -> Result<StatusCode, ApiError> {
    if View::of(&headers) == View::Compose {
        volumes::protect_from_compose(&control, &name).await?;
    }
    let (force, delete_backups) = (parameters.flag("force"), parameters.flag("delete-backups"));
    let uses_trash = parameters.flag("trash");
    let options = volumes::RemoveOptions { force, delete_backups, uses_trash };
    volumes::remove(&control, &name, options).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn prune(
    State(control): State<Arc<Control>>,
    parameters: Parameters,
) -> Result<Json<VolumesPruned>, ApiError> {
    let filters = parameters.filters(&PRUNE_FILTERS)?;
    Ok(Json(volumes::prune(&control, &filters).await?))
}

/// `POST /bramble/volumes/{name}/move?to=NODE`
async fn migrate(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
    parameters: Parameters,
) -> Result<Response, ApiError> {
    Ok(streams::progress(migration::start(control, &name, parameters.text("to")).await?))
}

/// `GET /bramble/volumes/{name}/together?from=NODE&to=NODE`
async fn plan_migration(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
    parameters: Parameters,
) -> Result<Json<MigrationPlan>, ApiError> {
    let node = |key| parameters.text(key);
    Ok(Json(migration::plan(&control.cluster.state(), &name, node("from"), node("to"))?))
}

async fn receive(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
    body: Body,
) -> Result<Json<Received>, ApiError> {
    Ok(Json(transport::receive(&control, &name, reader(body)).await?))
}

/// `PUT /bramble/volumes/{name}/initial-data[?labels=JSON][&strip=1][&archive=1][&listing=][&origin=]`
async fn supply(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
    parameters: Parameters,
    body: Body,
) -> Result<Json<SuppliedData>, ApiError> {
    let invalid =
        |key, expected| ControlError::BadRequest(format!("invalid {key}: expected {expected}"));
    let labels = serde_json::from_str(parameters.get("labels").unwrap_or("{}"));
    let listing = parameters.get("listing").map(|text| u128::from_str_radix(text, 16));
    let data = InitialData {
        labels: labels.map_err(|_| invalid("labels", "a JSON object of strings"))?,
        is_archive: parameters.flag("archive"),
        strips: parameters.flag("strip"),
        listing: listing.transpose().map_err(|_| invalid("listing", "a hexadecimal checksum"))?,
    };
    let request = (data, parameters.text("origin"));
    Ok(Json(volumes::initial_data::receive(&control, &name, request, reader(body)).await?))
}

async fn withdraw(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
) -> Result<StatusCode, ApiError> {
    transport::withdraw(&control, &name).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// `GET /bramble/volumes/{name}/archive`: with `path`, one file or directory, renamed to `name`.
/// Otherwise a backup: the dump if a label names a command and `files` is not set, or else all files.
async fn copy_out(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
    parameters: Parameters,
) -> Result<Response, ApiError> {
    let compression = parameters.text("compression");
    let compression = compression.parse::<Compression>();
    let compression = compression.map_err(|error| ControlError::BadRequest(error.to_string()))?;
    let owned = |key| parameters.get(key).map(str::to_owned);
    let mut journals = None;
    let (content_type, chunks) = match owned("path") {
        Some(path) => {
            let file = VolumeFile { volume: name, path };
            let adds_journals = parameters.flag("journals");
            let archive =
                file.copy_out(&control, owned("name"), adds_journals, compression).await?;
            journals = archive.journals.map(|suffixes| [(JOURNALS_HEADER, suffixes.join(","))]);
            (TAR, archive.chunks)
        }
        None => {
            let files_only = parameters.flag("files");
            let capture = backups::local(&control).export(&name, files_only, compression).await?;
            (if capture.kind == BackupKind::Dump { DUMP } else { TAR }, streamed(capture.data))
        }
    };
    Ok(([(header::CONTENT_TYPE, content_type)], journals, Body::from_stream(chunks))
        .into_response())
}

/// `POST /bramble/volumes/{id}/use[?replaces=ID]`
async fn choose(
    State(control): State<Arc<Control>>,
    Path(id): Path<String>,
    parameters: Parameters,
) -> Result<StatusCode, ApiError> {
    catalog::choose(&control, &id, parameters.get("replaces")).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn choose_all(
    State(control): State<Arc<Control>>,
    Path(id): Path<String>,
) -> Result<Json<Vec<String>>, ApiError> {
    Ok(Json(catalog::choose_all(&control, &id).await?))
}

async fn dismiss(
    State(control): State<Arc<Control>>,
    Path(id): Path<String>,
) -> Result<Json<Vec<String>>, ApiError> {
    Ok(Json(catalog::dismiss(&control, &id).await?))
}

async fn discard(
    State(control): State<Arc<Control>>,
    Path(id): Path<String>,
) -> Result<StatusCode, ApiError> {
    catalog::discard(&control, &id).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn destination(
    State(control): State<Arc<Control>>,
    Path(id): Path<String>,
) -> Result<Json<String>, ApiError> {
    Ok(Json(catalog::destination(&control.cluster.state(), &id)?.to_string()))
}

async fn nodes_of(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
) -> Json<BTreeSet<NodeId>> {
    Json(catalog::nodes_of(&control.cluster.state(), &name))
}

async fn needed(State(control): State<Arc<Control>>) -> Json<BTreeSet<String>> {
    Json(catalog::needed_names(&control.cluster.state()))
}

#[cfg(test)]
mod tests;
