//! `POST /bramble/volumes/{name}/restore`.
//!
//! The input is the request's body, or the stored `backup` in `location` on the node `holder`.
//! With `dump`, it goes to the restore command. A dump for a lost volume takes two requests:
//! `replaces` creates the volume, and `pending` loads the dump once its service has switched.

use std::{collections::BTreeMap, io::Read, str::FromStr, sync::Arc};

use axum::{
    body::Body,
    extract::{Path, State},
    http::{Method, StatusCode},
    response::{IntoResponse, Response},
};
use bramble_api_types::volume::VOLUME_ID_HEADER;
use bramble_cluster::{BackupKind, BackupName, ParseIdError};
use bramble_control::{Control, ControlError};
use bramble_engine::Event;
use bramble_storage::backup::RestoreOptions;

use super::{
    cluster_access::{backups, file_path},
    stored::{file_name, location, required},
};
use crate::{
    error::ApiError,
    forward,
    parameters::{Parameters, flag, parameter},
    transfers::reader,
};

pub(super) async fn restore(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
    parameters: Parameters,
    body: Body,
) -> Result<Response, ApiError> {
    // In its own task, so that stopped containers are restarted even if the client disconnects.
    let task = bramble_threads::spawn(async move { run(&control, &name, &parameters, body).await });
    task.await.map_err(|error| ControlError::internal(&error))?.map_err(ApiError)
}

async fn run(
    control: &Arc<Control>,
    name: &str,
    parameters: &Parameters,
    body: Body,
) -> Result<Response, ControlError> {
    let (backups, done) = (backups(control), StatusCode::NO_CONTENT);
    let options = RestoreOptions {
        may_stop: flag(parameters, "stop"),
        replaces: id(parameters, "replaces")?,
        backup: parameter(parameters, "backup").map(file_name).transpose()?,
    };
    if flag(parameters, "pending") && !backups.is_awaiting_dump(name) {
        return Ok(done.into_response());
    }
    let (input, is_dump): (Box<dyn Read + Send>, _) = match &options.backup {
        Some(backup) => (open(control, backup, parameters).await?, backup.kind == BackupKind::Dump),
        None => (Box::new(reader(body)), flag(parameters, "dump")),
    };
    let is_new = match (is_dump, options.replaces) {
        (true, None) => backups.restore_dump(name, input).await.map(|()| false)?,
        (true, Some(_)) => backups.create_for_dump(name, &options, input).await?,
        (false, _) => backups.restore_files(name, &options, input).await?,
    };
    if is_new {
        let attributes = BTreeMap::from([("driver".to_owned(), "local".to_owned())]);
        control.engine.tell(Event::new("volume", "create", name, attributes));
    }
    if options.replaces.is_none() {
        return Ok(done.into_response());
    }
    Ok((done, [(VOLUME_ID_HEADER, backups.wait_until_recorded(name).await?.to_string())])
        .into_response())
}

async fn open(
    control: &Arc<Control>,
    backup: &BackupName,
    parameters: &Parameters,
) -> Result<Box<dyn Read + Send>, ControlError> {
    let place = required(parameters, "location")?;
    let Some(holder) = id(parameters, "holder")?.filter(|node| *node != control.cluster.node)
    else {
        return Ok(backups(control).open(&location(place)?, backup.clone()).await?);
    };
    let response = forward::send(control, holder, Method::GET, &file_path(backup, place)).await?;
    if response.status().is_success() {
        return Ok(Box::new(reader(response.into_body())));
    }
    Err(bramble_control::peer::success(response).await.expect_err("the status is an error"))
}

fn id<T: FromStr<Err = ParseIdError>>(
    parameters: &Parameters,
    name: &str,
) -> Result<Option<T>, ControlError> {
    let parsed = parameter(parameters, name).map(str::parse).transpose();
    parsed.map_err(|error| ControlError::BadRequest(format!("{name}: {error}")))
}
