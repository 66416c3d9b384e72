//! Backups and restores over HTTP. The `storage` crate does the work.
//!
//! Routes that return a volume's data need write access, because volumes hold keys and databases.

mod cluster_access;
mod restore;
mod stored;

use std::sync::Arc;

use axum::{
    Json,
    extract::{Path, State},
    routing::{get, post, put},
};
use bramble_api_types::volume::FinishedBackup;
use bramble_control::{Control, ControlError, lookup};
use bramble_storage::backup::{ServiceRules, service_rules, targets};

use crate::{
    error::ApiError,
    parameters::{Parameters, parameter},
    routes::{Answerer, Routes},
};

pub use self::cluster_access::backups;

pub(crate) fn routes() -> Routes {
    Routes::answered_by(Answerer::NamedBoard)
        .change("/bramble/volumes/{name}/restore", post(restore::restore))
        .change("/bramble/volumes/{name}/backups", put(stored::receive_legacy).post(back_up_now))
        .read("/bramble/backups/local", get(stored::list_local))
        .change("/bramble/backups/files/{file}", get(stored::download).put(stored::receive))
        .and_by(Answerer::ThisBoard)
        .read("/bramble/backups/files", get(stored::list))
        .and_by(Answerer::Leader)
        .read("/bramble/backups", get(rules))
        .read("/bramble/backups/targets", get(all_targets))
}

async fn back_up_now(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
) -> Result<Json<FinishedBackup>, ApiError> {
    // In its own task, which continues if the client disconnects.
    let backup = bramble_threads::spawn(async move { backups(&control).back_up_now(&name).await });
    let (file, bytes) = backup.await.map_err(|error| ControlError::internal(&error))??;
    Ok(Json(FinishedBackup { file, bytes }))
}

/// `GET /bramble/backups?of=NODE`
async fn rules(
    State(control): State<Arc<Control>>,
    parameters: Parameters,
) -> Result<Json<ServiceRules>, ApiError> {
    let state = control.cluster.state();
    let node = lookup::node(&state, parameter(&parameters, "of").unwrap_or_default())?;
    Ok(Json(service_rules(&state, node.id)))
}

async fn all_targets(State(control): State<Arc<Control>>) -> Json<Vec<String>> {
    Json(targets(&control.cluster.state()).into_iter().collect())
}

#[cfg(test)]
mod tests;
