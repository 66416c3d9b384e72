//! `/bramble/certificate`: the leader issues server certificates to workers.

use std::sync::Arc;

use axum::{Json, extract::State, routing::post};
use bramble_control::{
    Control,
    certificate::{self, CertificateRequest},
};

use crate::{
    body::JsonBody,
    error::ApiError,
    routes::{Routes, Target},
};

pub(crate) fn routes() -> Routes {
    Routes::on(Target::Leader).change(certificate::ROUTE, post(issue))
}

async fn issue(
    State(control): State<Arc<Control>>,
    JsonBody(request): JsonBody<CertificateRequest>,
) -> Result<Json<String>, ApiError> {
    Ok(Json(certificate::issue(&control, &request)?))
}
