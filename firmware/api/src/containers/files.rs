//! Container files: `/containers/{id}/archive`, `export` and `changes`.
//!
//! Read-only clients may not copy files, which can include keys and databases.

use std::{io, sync::Arc};

use axum::{
    Json,
    body::Body,
    extract::{Path, State},
    http::{HeaderValue, StatusCode},
    response::{IntoResponse, Response},
};
use base64::{Engine, engine::general_purpose::STANDARD};
use bramble_api_types::json::rfc3339;
use bramble_cluster::Timestamp;
use bramble_containers::ContainerRoot;
use bramble_control::{
    Control, ControlError,
    containers::Subject,
    transfers::{on_thread, reader, written},
};
use bramble_images::{DifferenceKind, FileInfo, Files, FilesError, UnpackOptions};
use serde_json::{Value, json};

use crate::{error::ApiError, parameters::Parameters, streams};

/// The header with file metadata as base64-encoded JSON.
const STAT: &str = "X-Docker-Container-Path-Stat";

/// `HEAD /containers/{id}/archive`
pub(super) async fn stat_path(
    State(control): State<Arc<Control>>,
    Path(id): Path<String>,
    parameters: Parameters,
) -> Result<Response, ApiError> {
    let path = path(&parameters)?;
    let root = Subject::find(&control, &id)?.root(&control).await?;
    let info = on_thread(move || files(&root)?.stat_path(&path)).await?;
    let info = info.map_err(|error| to_control_error(&id, &error))?;
    Ok([(STAT, stat_header(&info))].into_response())
}

/// `GET /containers/{id}/archive`
pub(super) async fn copy_out(
    State(control): State<Arc<Control>>,
    Path(id): Path<String>,
    parameters: Parameters,
) -> Result<Response, ApiError> {
    let path = path(&parameters)?;
    let root = Subject::find(&control, &id)?.root(&control).await?;
    let stat_target = path.clone();
    let (root, info) = on_thread(move || {
        let info = files(&root).and_then(|files| files.stat_path(&stat_target));
        (root, info)
    })
    .await?;
    let info = info.map_err(|error| to_control_error(&id, &error))?;
    let mut response = streams::tar(written(move |output| files(&root)?.pack(&path, output)));
    response.headers_mut().insert(STAT, stat_header(&info));
    Ok(response)
}

/// `PUT /containers/{id}/archive`
pub(super) async fn copy_in(
    State(control): State<Arc<Control>>,
    Path(id): Path<String>,
    parameters: Parameters,
    body: Body,
) -> Result<StatusCode, ApiError> {
    let path = path(&parameters)?;
    let container = Subject::find(&control, &id)?;
    let owner = match parameters.flag("copyUIDGID") {
        true => Some(container.user(&control).await?),
        false => None,
    };
    let keeps_file_types = parameters.flag("noOverwriteDirNonDir");
    let options = UnpackOptions { keeps_file_types, owner, ..UnpackOptions::default() };
    let root = container.root(&control).await?;
    let archive = reader(body);
    let unpacked = on_thread(move || files(&root)?.unpack(&path, archive, options)).await?;
    unpacked
        .map(|()| StatusCode::OK)
        .map_err(|error| to_control_error(&id, &error))
        .map_err(ApiError)
}

/// `GET /containers/{id}/export`
pub(super) async fn export(
    State(control): State<Arc<Control>>,
    Path(id): Path<String>,
) -> Result<Response, ApiError> {
    let directory = Subject::find(&control, &id)?.rootfs(&control).await?;
    Ok(streams::tar(written(move |output| Files::below(&directory)?.pack_all(output))))
}

/// `GET /containers/{id}/changes`
pub(super) async fn changes(
    State(control): State<Arc<Control>>,
    Path(id): Path<String>,
) -> Result<Json<Value>, ApiError> {
    let name = Subject::find(&control, &id)?.rootfs_name(&control).await?;
    let changes = control.images.differences(&name).await;
    let changes = changes.map_err(|error| ControlError::internal(&error))?;
    let kind = |kind| match kind {
        DifferenceKind::Modified => 0,
        DifferenceKind::Added => 1,
        DifferenceKind::Removed => 2,
    };
    let changes = changes.iter().map(|it| json!({"Path": it.path, "Kind": kind(it.kind)}));
    let changes: Vec<Value> = changes.collect();
    // Docker returns null for an empty list.
    Ok(Json(if changes.is_empty() { Value::Null } else { changes.into() }))
}

fn path(parameters: &Parameters) -> Result<String, ControlError> {
    let path = parameters.non_empty("path");
    let missing = || ControlError::BadRequest("missing required parameter: path".to_owned());
    path.map(str::to_owned).ok_or_else(missing)
}

fn files(root: &ContainerRoot) -> Result<Files, FilesError> {
    let directory = root.directory.try_clone();
    directory.map(Files::new).map_err(|source| FilesError::Io { path: "/".to_owned(), source })
}

/// Encodes file metadata for Docker's client.
fn stat_header(info: &FileInfo) -> HeaderValue {
    let (seconds, _) = info.modified;
    let modified = Timestamp::from_millis(u64::try_from(seconds).unwrap_or(0) * 1_000);
    let text = json!({
        "name": info.name,
        "size": info.size,
        "mode": go_mode(info.mode),
        "mtime": rfc3339(modified),
        "linkTarget": info.link_target,
    });
    // Base64 is always a valid header value.
    HeaderValue::try_from(STANDARD.encode(text.to_string())).unwrap_or(HeaderValue::from_static(""))
}

/// Converts `st_mode` to Go's `FileMode`.
fn go_mode(mode: u32) -> u32 {
    let kind = match mode & 0o170_000 {
        0o040_000 => 1 << 31,
        0o120_000 => 1 << 27,
        0o060_000 => 1 << 26,
        0o020_000 => (1 << 26) | (1 << 21),
        0o010_000 => 1 << 25,
        0o140_000 => 1 << 24,
        _ => 0,
    };
    let extra = [(0o4000, 23), (0o2000, 22), (0o1000, 20)];
    let extra = extra.iter().filter(|(bit, _)| mode & bit != 0).map(|(_, shift)| 1 << shift);
    kind | extra.sum::<u32>() | (mode & 0o777)
}

fn to_control_error(container: &str, error: &FilesError) -> ControlError {
    match error {
        FilesError::Missing { path } => ControlError::Missing(format!(
            "Could not find the file {path} in container {container}"
        )),
        FilesError::Io { source, .. } if is_invalid_archive(source) => ControlError::invalid(error),
        FilesError::Io { .. } | FilesError::Write(_) => ControlError::internal(error),
        _ => ControlError::invalid(error),
    }
}

fn is_invalid_archive(error: &io::Error) -> bool {
    use io::ErrorKind::{InvalidData, InvalidFilename, InvalidInput, UnexpectedEof};
    matches!(error.kind(), InvalidData | InvalidFilename | InvalidInput | UnexpectedEof)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_truncated_archive_is_a_bad_request_but_a_full_disk_is_not() {
        let is_bad_request = |kind: io::ErrorKind| {
            let error = FilesError::Io { path: "file".to_owned(), source: kind.into() };
            matches!(to_control_error("web", &error), ControlError::BadRequest(_))
        };
        assert!(is_bad_request(io::ErrorKind::UnexpectedEof));
        assert!(!is_bad_request(io::ErrorKind::StorageFull));
    }

    #[test]
    fn modes_use_the_go_encoding() {
        // Values observed in Docker's responses to `docker cp`.
        assert_eq!(go_mode(0o040_755), 0o20_000_000_755);
        assert_eq!(go_mode(0o120_777), (1 << 27) | 0o777);
        assert_eq!(go_mode(0o104_755), (1 << 23) | 0o755);
        assert_eq!(go_mode(0o041_777), (1 << 31) | (1 << 20) | 0o777);
    }
}
