//! `/bramble/backups`, and the backup and restore routes of volumes.
//!
//! Routes that return a volume's data need write access, because volumes hold keys and databases.

mod offsite;
mod protection;
mod repositories;
mod stack;

use std::{collections::BTreeSet, str::FromStr, sync::Arc, time::Duration};

use axum::{
    Json,
    body::Body,
    extract::{Path, State},
    http::StatusCode,
    response::{IntoResponse, Response},
    routing::{get, post, put},
};
use bramble_api_types::{
    storage::{ReplacedVolume, Storage},
    trash::ENTRY_HEADER,
    volume::{BackupList, FinishedBackup, VOLUME_ID_HEADER},
};
use bramble_cluster::{BackupRule, Labels, ParseIdError, operation::RestoreSource};
use bramble_control::{
    Control, ControlError,
    backups::{
        self, file_name, framing, location,
        report::{self, LocalReport},
        restore::{self, Restore},
        stored,
    },
    operations,
    transfers::{reader, reader_with_timeout, streamed},
};
use bramble_storage::backup::{Deposit, Part, ServiceRules, StoredBackup};

use crate::{
    body::JsonBody,
    error::ApiError,
    parameters::Parameters,
    routes::{Routes, Target},
};

/// A dump command may write nothing for a long time.
const RECEIVE_TIMEOUT: Duration = Duration::from_secs(1_800);

pub(crate) fn routes() -> Routes {
    protection::add_routes(stack::add_routes(offsite::routes()))
        .and_on(Target::NamedNode)
        .change("/bramble/volumes/{name}/restore", post(restore))
        .change("/bramble/volumes/{name}/backups", put(receive_legacy).post(back_up_now))
        .read("/bramble/backups/local", get(list_local))
        .change("/bramble/backups/verify", post(repositories::verify))
        .change("/bramble/backups/files/{file}", get(download).put(receive))
        .and_on(Target::Local)
        .read("/bramble/backups/files", get(list))
        .change(backups::CONNECTION_ROUTE, post(repositories::connect))
        .change("/bramble/backups/check", post(check_rule))
        .read("/bramble/storage", get(storage))
        .read(report::LOCAL_ROUTE, get(local_storage))
        .and_on(Target::Leader)
        .read("/bramble/backups", get(rules))
        .read("/bramble/backups/targets", get(targets))
}

async fn back_up_now(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
    parameters: Parameters,
) -> Result<Json<FinishedBackup>, ApiError> {
    if parameters.flag("accept-shrink") {
        backups::local(&control).accept_shrinkage(&name).await?;
    }
    Ok(Json(backups::back_up_now(&control, name).await?))
}

/// `POST /bramble/volumes/{name}/restore`: from the request's body, which may be a `dump`, or from the
/// stored `backup` in `location` on the node `holder`.
async fn restore(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
    parameters: Parameters,
    body: Body,
) -> Result<Response, ApiError> {
    // Clients of earlier releases send a second request to load a dump.
    if parameters.flag("pending") && !backups::local(&control).is_awaiting_dump(&name).await? {
        return Ok(StatusCode::NO_CONTENT.into_response());
    }
    let source = match parameters.get("backup") {
        Some(backup) => RestoreSource::Stored {
            file: file_name(backup)?.to_string(),
            location: required(&parameters, "location")?.to_owned(),
            holder: id(&parameters, "holder")?.unwrap_or(control.cluster.node),
        },
        None => RestoreSource::Uploaded { is_dump: parameters.flag("dump") },
    };
    let switches = parameters.flag("switch");
    if switches {
        required(&parameters, "replaces")?;
    }
    let request = Restore {
        name,
        source,
        may_stop: parameters.flag("stop"),
        starts_empty: parameters.flag("empty"),
        replaces: id(&parameters, "replaces")?,
        switches,
        operation: operations::id_or_new(parameters.get("operation"))?,
    };
    let restore::Restored { id, trash } =
        restore::restore(control, request, Box::new(reader(body))).await?;
    if let Some(id) = id.filter(|_| switches) {
        return Ok(
            Json(ReplacedVolume { id: id.to_string(), is_dump_pending: false }).into_response()
        );
    }
    let header = id.map(|id| [(VOLUME_ID_HEADER, id.to_string())]);
    let entry = trash.map(|entry| [(ENTRY_HEADER, entry)]);
    Ok((StatusCode::NO_CONTENT, header, entry, ()).into_response())
}

/// `GET /bramble/storage[?location=]`
async fn storage(
    State(control): State<Arc<Control>>,
    parameters: Parameters,
) -> Result<Json<Storage>, ApiError> {
    let only = parameters.get("location").map(location).transpose()?;
    Ok(Json(report::all(&control, only).await))
}

/// A deployment accepts any backup labels, because a volume's labels may complete them.
async fn check_rule(JsonBody(labels): JsonBody<Labels>) -> Result<StatusCode, ApiError> {
    BackupRule::of(&labels)?;
    Ok(StatusCode::NO_CONTENT)
}

async fn local_storage(State(control): State<Arc<Control>>) -> Json<LocalReport> {
    Json(report::local(&control).await)
}

/// `GET /bramble/backups?of=NODE[&labelled=VOLUME,...]`
async fn rules(
    State(control): State<Arc<Control>>,
    parameters: Parameters,
) -> Result<Json<ServiceRules>, ApiError> {
    let node = parameters.text("of");
    Ok(Json(backups::rules(&control.cluster.state(), node, parameters.text("labelled"))?))
}

async fn targets(State(control): State<Arc<Control>>) -> Json<BTreeSet<String>> {
    Json(bramble_storage::backup::targets(&control.cluster.state()))
}

/// `GET /bramble/backups/files[?location=]`
async fn list(
    State(control): State<Arc<Control>>,
    parameters: Parameters,
) -> Result<Json<BackupList>, ApiError> {
    let only = parameters.get("location").map(location).transpose()?;
    Ok(Json(backups::protection::list_backups(&control, only).await))
}

/// `GET /bramble/backups/local?targets=JSON`: this node's part of the list.
async fn list_local(
    State(control): State<Arc<Control>>,
    parameters: Parameters,
) -> Result<Json<BackupList>, ApiError> {
    Ok(Json(stored::list_local(&control, &wanted_targets(&parameters)?).await))
}

fn wanted_targets(parameters: &Parameters) -> Result<BTreeSet<String>, ControlError> {
    serde_json::from_str(parameters.get("targets").unwrap_or("[]"))
        .map_err(|error| ControlError::BadRequest(format!("invalid targets: {error}")))
}

/// `GET /bramble/backups/files/{file}?location=`. Another node adds `part`, and gets frames.
async fn download(
    State(control): State<Arc<Control>>,
    Path(file): Path<String>,
    parameters: Parameters,
) -> Result<Response, ApiError> {
    let target = location(required(&parameters, "location")?)?;
    let part = parameters.get("part").map(serde_json::from_str::<Part>).transpose();
    let part = part.map_err(|error| ControlError::BadRequest(format!("invalid part: {error}")))?;
    let is_framed = part.is_some();
    let name = file_name(&file)?;
    let chunks =
        streamed(backups::local(&control).open(&target, name, part.unwrap_or_default()).await?);
    if is_framed {
        let body = Body::from_stream(framing::encode(chunks));
        return Ok(([(framing::HEADER, "1")], body).into_response());
    }
    Ok(Body::from_stream(chunks).into_response())
}

/// `PUT /bramble/backups/files/{file}?location=&keep=`: a backup from another node.
async fn receive(
    State(control): State<Arc<Control>>,
    Path(file): Path<String>,
    parameters: Parameters,
    body: Body,
) -> Result<Json<FinishedBackup>, ApiError> {
    let stored =
        store(&control, required(&parameters, "location")?, &file, &parameters, body).await?;
    Ok(Json(FinishedBackup {
        file: stored.name.to_string(),
        bytes: stored.bytes,
        is_snapshot: false,
    }))
}

/// `PUT /bramble/volumes/{name}/backups`: a backup from a node of the previous release.
async fn receive_legacy(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
    parameters: Parameters,
    body: Body,
) -> Result<Json<u64>, ApiError> {
    let target = format!("{name}:{}", parameters.text("folder"));
    let stored =
        store(&control, &target, required(&parameters, "file")?, &parameters, body).await?;
    Ok(Json(stored.bytes))
}

fn required<'a>(parameters: &'a Parameters, name: &str) -> Result<&'a str, ControlError> {
    let missing = || ControlError::BadRequest(format!("missing required parameter: {name}"));
    parameters.get(name).ok_or_else(missing)
}

async fn store(
    control: &Arc<Control>,
    target: &str,
    file: &str,
    parameters: &Parameters,
    body: Body,
) -> Result<StoredBackup, ControlError> {
    let keep = required(parameters, "keep")?.parse().map_err(ControlError::BadRequest)?;
    let deposit = Deposit { target: location(target)?, name: file_name(file)?, keep };
    Ok(backups::local(control).store(deposit, reader_with_timeout(body, RECEIVE_TIMEOUT)).await?)
}

fn id<T: FromStr<Err = ParseIdError>>(
    parameters: &Parameters,
    name: &str,
) -> Result<Option<T>, ControlError> {
    let parsed = parameters.get(name).map(str::parse).transpose();
    parsed.map_err(|error| ControlError::BadRequest(format!("{name}: {error}")))
}

#[cfg(test)]
mod tests;
