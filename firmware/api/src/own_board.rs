//! Asking this board's API from inside, as a client would from outside.

use std::convert::Infallible;

use axum::{
    Router,
    body::{Body, Bytes},
    extract::Request,
    http::{Method, header},
};
use bramble_control::{ControlError, peer::JSON_BYTES};
use serde::de::DeserializeOwned;
use serde_json::Value;
use tower::ServiceExt;

/// Bytes of an answer: all configs of a cluster fit.
const ANSWER_BYTES: usize = 8 * JSON_BYTES;

/// Sends a request to the board's API, and returns what it answers.
pub(crate) async fn ask<T: DeserializeOwned>(
    control: &Router,
    method: Method,
    path: &str,
    body: Value,
) -> Result<T, ControlError> {
    let body = if body.is_null() { Body::empty() } else { Body::from(body.to_string()) };
    let answer = send(control, method, path, body).await?;
    // No answer at all is JSON's `null`.
    let answer = if answer.is_empty() { b"null" } else { &answer[..] };
    serde_json::from_slice(answer).map_err(|error| ControlError::internal(&error))
}

/// The same, for what is not one value.
pub(crate) async fn send(
    control: &Router,
    method: Method,
    path: &str,
    body: Body,
) -> Result<Bytes, ControlError> {
    let request = Request::builder()
        .method(method)
        .uri(path)
        .header(header::CONTENT_TYPE, "application/json")
        .body(body)
        .map_err(|error| ControlError::internal(&error))?;
    let response = control.clone().oneshot(request).await;
    let response = response.unwrap_or_else(|never: Infallible| match never {});
    let status = response.status();
    let answer = axum::body::to_bytes(response.into_body(), ANSWER_BYTES).await;
    let answer = answer.map_err(|error| ControlError::internal(&error))?;
    if status.is_success() {
        return Ok(answer);
    }
    let answer: Value = serde_json::from_slice(&answer).unwrap_or_default();
    let message =
        answer["message"].as_str().unwrap_or("the operation failed on this node").to_owned();
    Err(ControlError::Refused { status, message })
}
