//! A volume's files, as archives: `/bramble/volumes/{name}/archive`.
//!
//! Who may only look at the cluster may not copy its files: there are keys and databases among them.

use std::sync::Arc;

use axum::{
    Json,
    body::Body,
    extract::{Path, State},
    http::{StatusCode, header},
    response::{IntoResponse, Response},
    routing::get,
};
use bramble_api_types::volume::FileInVolume;
use bramble_cluster::{BackupKind, Labels, chain};
use bramble_containers::{CreateVolumeError, VisitedVolume};
use bramble_control::{Control, ControlError};
use bramble_images::{Compression, Compressor, Files, FilesError, Unpacking};

use super::{missing, tell};
use crate::{
    backups::backups,
    error::ApiError,
    parameters::{Parameters, flag, parameter},
    routes::{Answerer, Routes},
    transfers::{archive, on_thread, reader, streamed},
};

/// What is no archive of files.
const DUMP: &str = "application/octet-stream";

/// What of a file's mode is its kind, and the kind of folders.
const FILE_TYPE: u32 = 0o170_000;
const FOLDER: u32 = 0o040_000;

pub(crate) fn routes() -> Routes {
    Routes::answered_by(Answerer::NamedBoard)
        .change("/bramble/volumes/{name}/archive", get(copy_out).put(copy_in))
        .change("/bramble/volumes/{name}/file", get(look))
}

/// `GET /bramble/volumes/{name}/file`: what `path` is.
async fn look(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
    parameters: Parameters,
) -> Result<Json<FileInVolume>, ApiError> {
    let visit = visit(&control, &name).await?;
    let path = parameter(&parameters, "path").unwrap_or("/").to_owned();
    let looked = on_thread(move || Files::of_volume(&visit.path())?.look(&path)).await?;
    let info = looked.map_err(|error| refused(&name, &error))?;
    let is_folder = info.mode & FILE_TYPE == FOLDER;
    Ok(Json(FileInVolume { name: info.name, size: info.size, is_folder }))
}

/// `GET /bramble/volumes/{name}/archive`: all its files, with the containers that use it paused, so that
/// they fit together. If a label names a command for backups, what that writes comes instead, unless `files`
/// are asked for. With `path`, that file or folder alone, by another `name` if there is one, and nobody is
/// paused.
async fn copy_out(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
    parameters: Parameters,
) -> Result<Response, ApiError> {
    let compression = parameter(&parameters, "compression").unwrap_or_default();
    let compression = compression.parse::<Compression>();
    let compression = compression.map_err(|error| ControlError::BadRequest(error.to_string()))?;
    let Some(path) = parameter(&parameters, "path").map(str::to_owned) else {
        let capture =
            backups(&control).export(&name, flag(&parameters, "files"), compression).await?;
        let kind = if capture.kind == BackupKind::Dump { DUMP } else { "application/x-tar" };
        return Ok(([(header::CONTENT_TYPE, kind)], streamed(capture.data)).into_response());
    };
    let visit = visit(&control, &name).await?;
    let (folder, looked) = (visit.path(), path.clone());
    let looked = on_thread(move || Files::of_volume(&folder)?.look(&looked)).await?;
    looked.map_err(|error| refused(&name, &error))?;
    let new_name = parameter(&parameters, "name").map(str::to_owned);
    Ok(archive(move |pieces| {
        let mut pieces = Compressor::new(pieces, compression);
        let files = Files::of_volume(&visit.path())?;
        match new_name {
            Some(name) => files.pack_as(&path, &name, &mut pieces)?,
            None => files.pack(&path, &mut pieces)?,
        }
        pieces.finish().map(drop).map_err(FilesError::Write)
    }))
}

/// `PUT /bramble/volumes/{name}/archive`: puts files into the folder `path`, whoever uses it. A volume that
/// is not there is made.
async fn copy_in(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
    parameters: Parameters,
    body: Body,
) -> Result<StatusCode, ApiError> {
    if make(&control, &name).await? {
        tell(&control, "create", &name);
    }
    let visit = visit(&control, &name).await?;
    let path = parameter(&parameters, "path").unwrap_or("/").to_owned();
    let archive = reader(body);
    let unpacked = on_thread(move || {
        Files::of_volume(&visit.path())?.unpack(&path, archive, Unpacking::default())
    });
    unpacked
        .await?
        .map(|()| StatusCode::NO_CONTENT)
        .map_err(|error| refused(&name, &error))
        .map_err(ApiError)
}

/// Makes a volume that is not there, and says whether it did.
async fn make(control: &Control, name: &str) -> Result<bool, ControlError> {
    let volumes = control.engine.volumes();
    if volumes.find(name).await.is_some() {
        return Ok(false);
    }
    let created = volumes.create(name, Labels::new(), Labels::new()).await;
    created.map(|_| true).map_err(|error| match error {
        CreateVolumeError::Volume(error) => ControlError::internal(&error),
        error => ControlError::BadRequest(error.to_string()),
    })
}

async fn visit(control: &Control, name: &str) -> Result<VisitedVolume, ControlError> {
    control.engine.volumes().find(name).await.ok_or_else(|| missing(name))?;
    control.engine.keeper().visit_volume(name).await.map_err(|error| ControlError::internal(&error))
}

fn refused(volume: &str, error: &FilesError) -> ControlError {
    match error {
        FilesError::Missing { path } => {
            ControlError::Missing(format!("no such file in volume {volume}: {path}"))
        }
        FilesError::Io { .. } | FilesError::Write(_) => ControlError::internal(error),
        _ => ControlError::BadRequest(chain(error)),
    }
}
