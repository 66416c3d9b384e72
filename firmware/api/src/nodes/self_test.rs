//! `/bramble/node/self-test`: an appliance's test of its own hardware.
//!
//! Read-only credentials are refused, because the report has the kernel's log.

use std::sync::Arc;

use axum::{
    Json,
    extract::{Path, State},
    http::StatusCode,
};
use bramble_api_types::self_test::SelfTest;
use bramble_control::{
    Control,
    nodes::self_test::{self, Request, Response},
};

use crate::{body::JsonBody, error::ApiError};

/// `GET /bramble/node/self-test`
pub(super) async fn latest(
    State(control): State<Arc<Control>>,
) -> Result<Json<SelfTest>, ApiError> {
    Ok(Json(control.system.self_test().await?))
}

/// `POST /bramble/node/self-test`
pub(super) async fn start(State(control): State<Arc<Control>>) -> Result<StatusCode, ApiError> {
    self_test::start(&control).await?;
    Ok(StatusCode::ACCEPTED)
}

/// `POST /bramble/nodes/{id}/self-test-drain`: a node's request to the leader.
pub(super) async fn drain(
    State(control): State<Arc<Control>>,
    Path(id): Path<String>,
    JsonBody(request): JsonBody<Request>,
) -> Result<Json<Response>, ApiError> {
    Ok(Json(self_test::answer(&control, &id, request).await?))
}
