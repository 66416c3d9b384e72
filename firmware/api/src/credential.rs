//! `/bramble/accesses`: client credentials.

pub(crate) mod token;

use std::sync::Arc;

use axum::{
    Json,
    extract::{Path, State},
    http::StatusCode,
    routing::{delete, get, post},
};
use bramble_api_types::credential::ListedCredential;
use bramble_api_types::{
    credential::{Bundle, NewCredential, NewMetricsCredential},
    json::rfc3339,
};
use bramble_control::{Control, credentials, sessions};

use crate::{
    body::JsonBody,
    error::ApiError,
    routes::{Routes, Target},
};

pub(crate) fn routes() -> Routes {
    Routes::on(Target::Leader)
        .read("/bramble/accesses", get(list))
        .change("/bramble/accesses", post(add))
        .change("/bramble/metrics/credentials", post(add_for_metrics))
        .change("/bramble/accesses/{name}", delete(revoke_credentials))
}

async fn add(
    State(control): State<Arc<Control>>,
    JsonBody(request): JsonBody<NewCredential>,
) -> Result<Json<Bundle>, ApiError> {
    Ok(Json(credentials::issue(&control, request).await?))
}

async fn add_for_metrics(
    State(control): State<Arc<Control>>,
    JsonBody(request): JsonBody<NewMetricsCredential>,
) -> Result<Json<Bundle>, ApiError> {
    Ok(Json(credentials::issue_for_metrics(&control, request).await?))
}

async fn list(State(control): State<Arc<Control>>) -> Json<Vec<ListedCredential>> {
    let now = (control.cluster.now)();
    let state = control.cluster.state();
    let credentials = state.credentials().values().map(|credential| ListedCredential {
        id: credential.id.to_string(),
        name: credential.name.clone(),
        is_read_only: credential.is_read_only,
        is_metrics_only: credential.metrics_only.is_some(),
        created_at: rfc3339(credential.created_at),
        expires_at: rfc3339(credential.expires_at),
        has_expired: credential.has_expired(now),
        session: sessions::describe(&credential.name),
    });
    Json(credentials.collect())
}

async fn revoke_credentials(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
) -> Result<StatusCode, ApiError> {
    credentials::revoke(&control, name).await?;
    Ok(StatusCode::NO_CONTENT)
}

#[cfg(test)]
mod tests;
