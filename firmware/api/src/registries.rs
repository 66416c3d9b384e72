//! The cluster's registry logins.

use std::sync::Arc;

use axum::{
    Extension, Json,
    extract::{Path, State},
    http::StatusCode,
    routing::{delete, get, post},
};
use bramble_api_types::registry::{LOGINS_ROUTE, ListedLogin};
use bramble_control::{Control, ControlError, images::stored_logins};
use bramble_images::Credentials;
use serde_json::Value;

use crate::{
    body::JsonBody,
    connections::Client,
    error::ApiError,
    routes::{Routes, Target},
};

pub(crate) fn routes() -> Routes {
    Routes::on(Target::Leader)
        .read(LOGINS_ROUTE, get(list))
        .change(LOGINS_ROUTE, post(store))
        .change("/bramble/registries/{registry}", delete(remove))
        // Never forwarded: a client's request would arrive as a node's.
        .and_on(Target::Local)
        .change(stored_logins::NODE_ROUTE, post(credentials))
}

async fn list(State(control): State<Arc<Control>>) -> Json<Vec<ListedLogin>> {
    Json(stored_logins::list(&control.cluster.state()))
}

async fn store(
    State(control): State<Arc<Control>>,
    JsonBody(body): JsonBody<Value>,
) -> Result<StatusCode, ApiError> {
    // The parser's error would quote the value.
    let credentials = serde_json::from_value(body).map_err(|_| {
        let message = "invalid login: expected the strings serveraddress, username and password";
        ControlError::BadRequest(message.to_owned())
    })?;
    stored_logins::store(&control, credentials).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn remove(
    State(control): State<Arc<Control>>,
    Path(registry): Path<String>,
) -> Result<StatusCode, ApiError> {
    stored_logins::remove(&control, &registry).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn credentials(
    State(control): State<Arc<Control>>,
    client: Option<Extension<Client>>,
    JsonBody(registry): JsonBody<String>,
) -> Result<Json<Option<Credentials>>, ApiError> {
    if !matches!(client, Some(Extension(Client::Node(_)))) {
        let message = "only nodes can read registry credentials".to_owned();
        return Err(ControlError::Refused { status: StatusCode::FORBIDDEN, message }.into());
    }
    Ok(Json(stored_logins::local(&control, &registry)))
}
