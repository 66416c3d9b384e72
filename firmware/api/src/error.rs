//! Errors as HTTP responses.

use axum::{
    Json,
    http::HeaderName,
    response::{IntoResponse, Response},
};
use bramble_api_types::system::ErrorResponse;
use bramble_control::ControlError;

/// Marks a change whose outcome is unknown, so that the client can check it.
const UNCERTAIN: HeaderName = HeaderName::from_static("bramble-uncertain");

/// The error of a handler: an operation's error, sent with Docker's status code and body.
#[derive(Debug)]
pub struct ApiError(pub ControlError);

impl<E: Into<ControlError>> From<E> for ApiError {
    fn from(error: E) -> Self {
        Self(error.into())
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        if let ControlError::Located { status, message, location } = &self.0 {
            let body = serde_json::json!({"message": message, "location": location});
            return (*status, Json(body)).into_response();
        }
        if let ControlError::NeedsForce { status, message } = &self.0 {
            let body = serde_json::json!({"message": message, "needs_force": true});
            return (*status, Json(body)).into_response();
        }
        let uncertain =
            matches!(self.0, ControlError::Uncertain(_)).then_some([(UNCERTAIN, "true")]);
        (self.0.status(), uncertain, Json(ErrorResponse { message: self.0.to_string() }))
            .into_response()
    }
}

#[cfg(test)]
mod tests {
    use bramble_manager::consensus::ProposeError;

    use super::*;

    #[test]
    fn a_lost_response_reports_an_uncertain_outcome() {
        let lost = |may_apply| ProposeError::NoQuorum { reachable: 1, managers: 3, may_apply };
        let (error, certain) = (ApiError::from(lost(true)), ApiError::from(lost(false)));
        assert!(error.0.to_string().starts_with("The swarm does not have a leader."), "{error:?}");
        assert!(error.0.to_string().contains("may have been applied"), "{error:?}");
        assert!(!certain.0.to_string().contains("may have been applied"), "{certain:?}");
        assert_eq!(error.into_response().headers()["bramble-uncertain"], "true");
        assert!(certain.into_response().headers().get("bramble-uncertain").is_none());
    }
}
