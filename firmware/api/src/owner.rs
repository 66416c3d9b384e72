//! `/bramble/owner`: the owner's password, and an access to the cluster for whoever knows it.
//!
//! The leader answers, so that guesses are counted in one place whichever board is asked. The page
//! for browsers is what asks ([`crate::page`]), and counts its own visitors' as well.

pub(crate) mod guesses;
mod password;
pub(crate) mod recognition;

use std::sync::Arc;

use axum::{
    Json, Router,
    extract::State,
    http::{HeaderMap, Method, StatusCode},
    routing::{get, post},
};
use bramble_api_types::access::Bundle;
use bramble_cluster::Command;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::{
    access,
    api::Api,
    body,
    error::ApiError,
    own_board,
    routes::{Answerer, Routes},
};

/// How long an access from the page holds unless it says otherwise, in days.
const ACCESS_DAYS: u32 = 365;

/// What the page has to ask for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Situation {
    /// Whether the owner has a password.
    pub(crate) has_password: bool,
    /// Whether a visitor may choose one.
    pub(crate) is_first_visit: bool,
}

/// A password, and who sends it.
#[derive(Serialize, Deserialize)]
pub(crate) struct Attempt {
    pub(crate) password: String,
    /// The visitor's address.
    pub(crate) client: String,
    /// What the access will be called; unused when a password is chosen.
    #[serde(default)]
    pub(crate) name: String,
    /// How long the access holds; a computer's does for a year.
    #[serde(default)]
    pub(crate) days: Option<u32>,
}

pub(crate) fn routes() -> Routes {
    Routes::answered_by(Answerer::Leader)
        .read("/bramble/owner", get(situation))
        .change("/bramble/owner/password", post(choose).put(set))
        .change("/bramble/owner/check", post(check))
        .change("/bramble/owner/access", post(give_access))
}

/// `GET /bramble/owner`
async fn situation(State(api): State<Arc<Api>>) -> Result<Json<Situation>, ApiError> {
    let state = api.cluster.state();
    if state.cluster().is_none() {
        return Err(ApiError::Seeking);
    }
    let has_password = state.owner_password().is_some();
    Ok(Json(Situation { has_password, is_first_visit: state.is_first_visit((api.cluster.now)()) }))
}

/// `POST /bramble/owner/password`: the first visitor chooses the password.
async fn choose(
    State(api): State<Arc<Api>>,
    headers: HeaderMap,
    body: axum::body::Body,
) -> Result<StatusCode, ApiError> {
    let attempt: Attempt = body::read(body::json(&headers, body).await?)?;
    password::check(&attempt.password)?;
    if !api.cluster.state().is_first_visit((api.cluster.now)()) {
        let message = "the password can no longer be set on this page";
        return Err(ApiError::Conflict(message.to_owned()));
    }
    let password = api.owner.hash(attempt.password).await?;
    // Two visitors may be first; the log knows which of them was.
    api.cluster.change(Command::SetOwnerPassword { password, is_visitors: true }).await?;
    tracing::warn!(client = %attempt.client, "the admin password was set from the dashboard");
    Ok(StatusCode::CREATED)
}

/// `PUT /bramble/owner/password`: the password of a board's card becomes the owner's. The answer is
/// what may stand on the card in its place.
async fn set(
    State(api): State<Arc<Api>>,
    headers: HeaderMap,
    body: axum::body::Body,
) -> Result<Json<String>, ApiError> {
    let text: String = body::read(body::json(&headers, body).await?)?;
    let state = api.cluster.state();
    let known = state.owner_password();
    let password = match (password::from_text(&text), known) {
        // It was there before what the cluster knows now.
        (Some(_), Some(_)) => return Ok(Json(text)),
        (Some(password), None) => password,
        (None, _) => {
            password::check(&text)?;
            if let Some(known) = known
                && api.owner.is_right(known, text.clone()).await?
            {
                return Ok(Json(password::to_text(known)));
            }
            api.owner.hash(text).await?
        }
    };
    let text = password::to_text(&password);
    api.cluster.change(Command::SetOwnerPassword { password, is_visitors: false }).await?;
    tracing::info!("the admin password was set from bramble.toml");
    Ok(Json(text))
}

/// Makes the password of a board's card, or its hash, the owner's. Returns the hash, which may stand
/// on the card in its place.
///
/// # Errors
/// If no leader answers, or the text is too short for a password.
pub async fn set_owner_password(api: &Router, text: &str) -> Result<String, ApiError> {
    own_board::ask(api, Method::PUT, "/bramble/owner/password", json!(text)).await
}

/// `POST /bramble/owner/check`: whether somebody knows the password.
async fn check(
    State(api): State<Arc<Api>>,
    headers: HeaderMap,
    body: axum::body::Body,
) -> Result<(), ApiError> {
    recognise(&api, &headers, body).await.map(drop)
}

/// What a request attempts, if its password is the owner's.
async fn recognise(
    api: &Api,
    headers: &HeaderMap,
    body: axum::body::Body,
) -> Result<Attempt, ApiError> {
    let attempt: Attempt = body::read(body::json(headers, body).await?)?;
    let state = api.cluster.state();
    let expected = state
        .owner_password()
        .ok_or_else(|| ApiError::Conflict("no admin password is set yet".to_owned()))?;
    api.owner.recognise(expected, attempt.password.clone(), &attempt.client).await?;
    Ok(attempt)
}

/// `POST /bramble/owner/access`: an access to the cluster for whoever knows the password.
async fn give_access(
    State(api): State<Arc<Api>>,
    headers: HeaderMap,
    body: axum::body::Body,
) -> Result<Json<Bundle>, ApiError> {
    let Attempt { client, name, days, .. } = recognise(&api, &headers, body).await?;
    if api.cluster.state().access_by_name(&name).is_some() {
        let message =
            format!("a client credential named {name} already exists: choose another name");
        return Err(ApiError::Conflict(message));
    }
    let bundle = access::issue(&api, &name, false, days.unwrap_or(ACCESS_DAYS)).await?;
    tracing::info!(%client, %name, "issued a client credential from the dashboard");
    Ok(Json(bundle))
}

#[cfg(test)]
mod tests;
