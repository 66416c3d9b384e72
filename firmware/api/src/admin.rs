//! `/bramble/owner`: the admin password.

use std::sync::Arc;

use axum::{
    Json,
    extract::State,
    http::StatusCode,
    routing::{get, post},
};
use bramble_api_types::credential::Bundle;
use bramble_control::{
    Control,
    admin::{self, Attempt, PasswordChange, PasswordStatus},
};

use crate::{
    body::JsonBody,
    error::ApiError,
    routes::{Routes, Target},
};

pub(crate) fn routes() -> Routes {
    Routes::on(Target::Leader)
        .read("/bramble/owner", get(status))
        .change("/bramble/owner/password", post(choose).put(set))
        .change("/bramble/owner/password/change", post(change))
        .change("/bramble/owner/password/import", post(import))
        .change("/bramble/owner/check", post(check))
        .change("/bramble/owner/access", post(issue))
}

async fn status(State(control): State<Arc<Control>>) -> Result<Json<PasswordStatus>, ApiError> {
    Ok(Json(admin::status_on_leader(&control)?))
}

async fn choose(
    State(control): State<Arc<Control>>,
    JsonBody(attempt): JsonBody<Attempt>,
) -> Result<StatusCode, ApiError> {
    admin::choose_on_leader(&control, attempt).await?;
    Ok(StatusCode::CREATED)
}

async fn set(
    State(control): State<Arc<Control>>,
    JsonBody(text): JsonBody<String>,
) -> Result<Json<String>, ApiError> {
    Ok(Json(admin::set_on_leader(&control, text).await?))
}

async fn import(
    State(control): State<Arc<Control>>,
    JsonBody(hash): JsonBody<String>,
) -> Result<(), ApiError> {
    Ok(admin::import_on_leader(&control, &hash).await?)
}

async fn change(
    State(control): State<Arc<Control>>,
    JsonBody(request): JsonBody<PasswordChange>,
) -> Result<(), ApiError> {
    Ok(admin::change_on_leader(&control, &request).await?)
}

async fn check(
    State(control): State<Arc<Control>>,
    JsonBody(attempt): JsonBody<Attempt>,
) -> Result<(), ApiError> {
    Ok(admin::check_on_leader(&control, &attempt).await?)
}

async fn issue(
    State(control): State<Arc<Control>>,
    JsonBody(attempt): JsonBody<Attempt>,
) -> Result<Json<Bundle>, ApiError> {
    Ok(Json(admin::issue_on_leader(&control, &attempt).await?))
}

#[cfg(test)]
mod tests;
