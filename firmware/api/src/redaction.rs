//! Redacts the JSON responses of every route for read-only credentials.

use std::sync::Arc;

use axum::{
    Json,
    body::{Body, HttpBody, to_bytes},
    extract::State,
    http::{HeaderName, HeaderValue, header},
    response::Response,
    routing::get,
};
use bramble_control::{Control, ControlError, confidential::Confidential, redaction};
use futures_util::StreamExt;

use crate::{
    error::ApiError,
    routes::{Routes, Target},
    streams::{JSON, NDJSON},
};

/// Marks a response that the serving node has redacted, so that a forwarding node does not.
const REDACTED: HeaderName = HeaderName::from_static("bramble-redacted");

pub(crate) fn routes() -> Routes {
    Routes::on(Target::Leader).change(redaction::ROUTE, get(confidential))
}

/// Redacts a response if it is JSON. Each chunk of a stream must consist of whole documents.
pub(crate) async fn redact(
    control: Arc<Control>,
    response: Response,
) -> Result<Response, ApiError> {
    if !is_json(&response) || response.headers().contains_key(REDACTED) {
        return Ok(response);
    }
    let (mut parts, body) = response.into_parts();
    parts.headers.insert(REDACTED, HeaderValue::from_static("1"));
    if HttpBody::size_hint(&body).exact().is_some() {
        let json = to_bytes(body, usize::MAX).await;
        let json = json.map_err(|error| ControlError::internal(&error))?;
        let length = json.len();
        let redacted = redaction::redact(&control, json).await?;
        if redacted.len() != length {
            parts.headers.remove(header::CONTENT_LENGTH);
        }
        return Ok(Response::from_parts(parts, Body::from(redacted)));
    }
    let chunks = body.into_data_stream().then(move |chunk| {
        let control = Arc::clone(&control);
        async move {
            match chunk {
                Ok(json) => redaction::redact(&control, json).await,
                Err(error) => Err(ControlError::internal(&error)),
            }
        }
    });
    Ok(Response::from_parts(parts, Body::from_stream(chunks)))
}

fn is_json(response: &Response) -> bool {
    let content_type = response.headers().get(header::CONTENT_TYPE);
    let content_type = content_type.and_then(|value| value.to_str().ok()).unwrap_or_default();
    content_type.starts_with(JSON) || content_type.starts_with(NDJSON)
}

async fn confidential(State(control): State<Arc<Control>>) -> Json<Confidential> {
    Json(redaction::local(&control).await)
}

#[cfg(test)]
mod tests;
