//! The settings for all nodes.

use std::sync::Arc;

use axum::{
    Json,
    extract::State,
    routing::{get, post},
};
use bramble_api_types::settings::{ListedSettings, SETTINGS_ROUTE};
use bramble_control::{Control, ControlError, settings};
use serde_json::Value;

use crate::{
    body::JsonBody,
    error::ApiError,
    routes::{Routes, Target},
};

pub(crate) fn routes() -> Routes {
    Routes::on(Target::Leader).read(SETTINGS_ROUTE, get(list)).change(SETTINGS_ROUTE, post(change))
}

async fn list(State(control): State<Arc<Control>>) -> Json<ListedSettings> {
    Json(settings::list(&control.cluster.state()))
}

async fn change(
    State(control): State<Arc<Control>>,
    JsonBody(body): JsonBody<Value>,
) -> Result<Json<ListedSettings>, ApiError> {
    // The parser's error would quote the value.
    let changes = serde_json::from_value(body).map_err(|_| {
        ControlError::BadRequest("invalid settings: expected an object of strings".to_owned())
    })?;
    settings::change(&control, &changes).await?;
    Ok(list(State(control)).await)
}
