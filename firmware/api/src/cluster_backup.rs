//! Cluster backup and restore. Every route needs write access, because a backup holds all secrets.

use std::sync::Arc;

use axum::{
    Json,
    body::Body,
    extract::State,
    http::{HeaderMap, header},
    response::{IntoResponse, Response},
    routing::{get, post},
};
use bramble_api_types::cluster_backup::{RECOVERY_KEY_HEADER, Restored};
use bramble_control::{
    Control, ControlError,
    cluster_backup::{self, RecoveryKey, STATE_BYTES, STATE_ROUTE},
    transfers::reader,
};

use crate::{
    body,
    error::ApiError,
    parameters::Parameters,
    routes::{Routes, Target},
};

pub(crate) fn routes() -> Routes {
    Routes::on(Target::Local)
        .change("/bramble/cluster/backup", post(back_up))
        .change("/bramble/cluster/restore", post(restore))
        .change("/bramble/cluster/recovery-key", post(generate_key))
        .change("/bramble/cluster/recovery-key/check", post(check_key))
        .change("/bramble/cluster/state/import", post(import_state))
        .and_on(Target::Leader)
        .change(STATE_ROUTE, get(export_state))
}

/// `POST /bramble/cluster/backup[?skip-unavailable=1]`
async fn back_up(
    State(control): State<Arc<Control>>,
    parameters: Parameters,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let may_skip = parameters.flag("skip-unavailable");
    let chunks = cluster_backup::back_up(control, key(&headers)?, may_skip).await?;
    let headers = [
        (header::CONTENT_TYPE, "application/octet-stream"),
        (header::CONTENT_DISPOSITION, "attachment; filename=\"cluster.backup\""),
    ];
    Ok((headers, Body::from_stream(chunks)).into_response())
}

async fn restore(
    State(control): State<Arc<Control>>,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<Restored>, ApiError> {
    Ok(Json(cluster_backup::restore(control, key(&headers)?, reader(body)).await?))
}

/// The node does not store the key.
async fn generate_key() -> Result<Response, ApiError> {
    Ok(reveal(&RecoveryKey::generate().map_err(|error| ControlError::internal(&error))?))
}

/// Finds the key in a text or file, and returns it in the form that fits a header.
async fn check_key(body: Body) -> Result<Response, ApiError> {
    let key = RecoveryKey::from_file_contents(&body::bytes(body, RecoveryKey::TEXT_BYTES).await?);
    Ok(reveal(&key.map_err(|error| ControlError::invalid(&error))?))
}

fn reveal(key: &RecoveryKey) -> Response {
    ([(header::CACHE_CONTROL, "no-store")], Json(key.expose())).into_response()
}

async fn export_state(State(control): State<Arc<Control>>) -> Result<Response, ApiError> {
    Ok(([(header::CACHE_CONTROL, "no-store")], cluster_backup::local_state(&control)?)
        .into_response())
}

/// Nodes send this directly to the leader, because the body is too large for a forwarded route.
async fn import_state(
    State(control): State<Arc<Control>>,
    parameters: Parameters,
    body: Body,
) -> Result<Json<Restored>, ApiError> {
    let state = body::bytes(body, STATE_BYTES).await?;
    Ok(Json(cluster_backup::install_state(&control, &state, parameters.flag("dry-run")).await?))
}

fn key(headers: &HeaderMap) -> Result<RecoveryKey, ControlError> {
    let missing =
        || ControlError::BadRequest(format!("missing required header: {RECOVERY_KEY_HEADER}"));
    let value = headers.get(RECOVERY_KEY_HEADER).ok_or_else(missing)?;
    RecoveryKey::from_file_contents(value.as_bytes()).map_err(|error| ControlError::invalid(&error))
}
