//! Responses that lack the parts of some nodes.

use axum::{
    Json,
    http::HeaderValue,
    response::{IntoResponse, Response},
};
use bramble_api_types::partial::{Partial, UNANSWERED_HEADER};
use serde::Serialize;

/// Sends the value as JSON, and names the nodes that did not answer in a header.
pub(crate) fn partial_json<T: Serialize>(Partial { value, unanswered }: Partial<T>) -> Response {
    let mut response = Json(value).into_response();
    if !unanswered.is_empty()
        && let Ok(hostnames) = HeaderValue::from_str(&unanswered.join(","))
    {
        response.headers_mut().insert(UNANSWERED_HEADER, hostnames);
    }
    response
}

#[cfg(test)]
mod tests;
