//! Error responses that suggest alternatives to unimplemented Docker endpoints.

use axum::http::{Method, Uri};
use bramble_control::ControlError;

use crate::error::ApiError;

/// The fallback handler.
pub(crate) async fn unknown(method: Method, uri: Uri) -> ApiError {
    let path = uri.path();
    let advice = match path.split('/').nth(1).unwrap_or_default() {
        "containers" => "Bramble does not implement this container operation",
        "images" => "use `docker pull` or `docker load` to add images",
        "volumes" => "a volume cannot be updated: remove and recreate it",
        "plugins" | "swarm" => "Bramble does not support this endpoint",
        _ => return ControlError::Missing(format!("page not found: {method} {path}")).into(),
    };
    ControlError::Unsupported(format!("{method} {path} is not supported: {advice}")).into()
}
