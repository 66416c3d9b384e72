//! Reads request bodies, with size limits, and parses them as JSON.

use axum::{
    body::Body,
    extract::{FromRequest, Request},
    http::{HeaderMap, header},
};
use bramble_control::{ControlError, peer::JSON_BYTES};
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::error::ApiError;

/// Reads a whole body.
pub(crate) async fn bytes(body: Body, bytes_max: usize) -> Result<axum::body::Bytes, ControlError> {
    axum::body::to_bytes(body, bytes_max).await.map_err(|_| {
        let message = format!("the body is incomplete or longer than {bytes_max} bytes");
        ControlError::BadRequest(message)
    })
}

/// Extracts a typed JSON body.
#[derive(Debug)]
pub(crate) struct JsonBody<T>(pub(crate) T);

impl<T: DeserializeOwned, S: Sync> FromRequest<S> for JsonBody<T> {
    type Rejection = ApiError;

    async fn from_request(request: Request, _: &S) -> Result<Self, ApiError> {
        let (parts, body) = request.into_parts();
        Ok(Self(read(json(&parts.headers, body).await?)?))
    }
}

/// Reads a whole body as JSON, without its nulls.
pub(crate) async fn json(headers: &HeaderMap, body: Body) -> Result<Value, ControlError> {
    json_within(JSON_BYTES, headers, body).await
}

/// Like [`json`], with a custom size limit.
pub(crate) async fn json_within(
    bytes_max: usize,
    headers: &HeaderMap,
    body: Body,
) -> Result<Value, ControlError> {
    let declared = headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok());
    if declared.is_some_and(|declared| !declared.starts_with("application/json")) {
        let message = format!(
            "unsupported content type {}: expected application/json",
            declared.unwrap_or("")
        );
        return Err(ControlError::BadRequest(message));
    }
    let bytes = bytes(body, bytes_max).await?;
    serde_json::from_slice(&bytes).map(without_nulls).map_err(|error| {
        ControlError::BadRequest(format!("invalid JSON in the request body: {error}"))
    })
}

/// Deserializes a request body.
pub(crate) fn read<T: DeserializeOwned>(body: Value) -> Result<T, ControlError> {
    serde_json::from_value(body)
        .map_err(|error| ControlError::BadRequest(format!("invalid request body: {error}")))
}

/// Removes nulls, which Go clients use for absent fields.
fn without_nulls(value: Value) -> Value {
    match value {
        Value::Object(entries) => {
            let entries = entries.into_iter().filter(|(_, value)| !value.is_null());
            Value::Object(entries.map(|(name, value)| (name, without_nulls(value))).collect())
        }
        Value::Array(items) => Value::Array(items.into_iter().map(without_nulls).collect()),
        value => value,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn nulls_are_treated_as_absent() {
        let clean = without_nulls(json!({ "A": null, "B": [{ "C": null, "D": 1 }] }));
        assert_eq!(clean, json!({ "B": [{ "D": 1 }] }));
    }
}
