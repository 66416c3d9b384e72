//! The repositories in a target of this node: connections from other nodes, and verification.

use std::sync::Arc;

use axum::{
    Json,
    extract::{Request, State},
    response::Response,
};
use bramble_api_types::volume::VerifiedBackups;
use bramble_control::{
    Control,
    backups::{file_name, local, location},
};

use crate::{
    error::ApiError,
    hijack::{OutputFormat, hijack, join},
    parameters::Parameters,
};

/// `POST /bramble/backups/verify?location=&backup=&accept=`
pub(super) async fn verify(
    State(control): State<Arc<Control>>,
    parameters: Parameters,
) -> Result<Json<VerifiedBackups>, ApiError> {
    let target = location(parameters.text("location"))?;
    let backup = file_name(parameters.text("backup"))?;
    let accepts = parameters.flag("accept");
    Ok(Json(Box::pin(local(&control).verify_repository(&target, &backup, accepts)).await?))
}

/// `POST /bramble/backups/connections?location=`
pub(super) async fn connect(
    State(control): State<Arc<Control>>,
    parameters: Parameters,
    request: Request,
) -> Result<Response, ApiError> {
    let target = local(&control).serve_target(&location(parameters.text("location"))?).await?;
    Ok(hijack(request, OutputFormat::Raw, |engine| join(engine, target)))
}
