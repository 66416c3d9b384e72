//! `/bramble/ingress`: routes and the settings of their proxy.

use std::{collections::BTreeSet, sync::Arc};

use axum::{
    Json,
    extract::{Path, State},
    routing::{get, post},
};
use bramble_api_types::ingress::{IngressStatus, Settings, SettingsUpdate};
use bramble_cluster::ParseIdError;
use bramble_control::{Control, ControlError, ingress};

use crate::{
    body::JsonBody,
    error::ApiError,
    routes::{Routes, Target},
};

pub(crate) fn routes() -> Routes {
    Routes::on(Target::Leader)
        .read("/bramble/ingress", get(status))
        .read("/bramble/ingress/settings", get(settings))
        .change("/bramble/ingress/settings", post(configure))
        .and_on(Target::Local)
        .read("/bramble/listeners/{task}", get(listeners))
}

async fn listeners(
    State(control): State<Arc<Control>>,
    Path(task): Path<String>,
) -> Result<Json<Option<BTreeSet<u16>>>, ApiError> {
    let task =
        task.parse().map_err(|error: ParseIdError| ControlError::BadRequest(error.to_string()))?;
    Ok(Json(ingress::listeners::local(&control, task).await))
}

async fn status(State(control): State<Arc<Control>>) -> Json<IngressStatus> {
    Json(ingress::status(&control))
}

async fn settings(State(control): State<Arc<Control>>) -> Json<Settings> {
    Json(control.cluster.state().ingress_settings().into())
}

async fn configure(
    State(control): State<Arc<Control>>,
    JsonBody(update): JsonBody<SettingsUpdate>,
) -> Result<Json<Settings>, ApiError> {
    Ok(Json(ingress::configure(&control, update).await?))
}

#[cfg(test)]
mod tests;
