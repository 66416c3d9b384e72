//! Notification channels.

use std::sync::Arc;

use axum::{
    Json,
    extract::{Path, State},
    routing::{get, post},
};
use bramble_api_types::notifications::{ListedChannels, NOTIFICATIONS_ROUTE};
use bramble_control::{Control, ControlError, notifications};
use serde_json::Value;

use crate::{
    body::JsonBody,
    error::ApiError,
    routes::{Routes, Target},
};

pub(crate) fn routes() -> Routes {
    Routes::on(Target::Leader)
        .read(NOTIFICATIONS_ROUTE, get(list))
        .change("/bramble/notifications/{name}", post(add).delete(remove))
        .change("/bramble/notifications/{name}/test", post(test))
}

async fn list(State(control): State<Arc<Control>>) -> Json<ListedChannels> {
    Json(notifications::list(&control.cluster.state()))
}

async fn add(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
    JsonBody(body): JsonBody<Value>,
) -> Result<Json<ListedChannels>, ApiError> {
    // The parser's error would quote the value.
    let request = serde_json::from_value(body).map_err(|_| {
        ControlError::BadRequest(
            "invalid channel: expected Kind (ntfy, webhook, email or ping), the strings Url, \
             Username, Password, From, Template and Ca, the list To, and the booleans SkipTest \
             and Replace"
                .to_owned(),
        )
    })?;
    notifications::add(&control, &name, request).await?;
    Ok(list(State(control)).await)
}

async fn remove(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
) -> Result<Json<ListedChannels>, ApiError> {
    notifications::remove(&control, &name).await?;
    Ok(list(State(control)).await)
}

async fn test(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
) -> Result<Json<ListedChannels>, ApiError> {
    notifications::test(&control, &name).await?;
    Ok(list(State(control)).await)
}
