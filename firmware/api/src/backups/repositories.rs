//! The connection through which another node writes to the repositories in a target of this one.

use std::sync::Arc;

use axum::{
    extract::{Request, State},
    response::Response,
};
use bramble_control::{
    Control,
    backups::{local, location},
};

use crate::{
    error::ApiError,
    hijack::{OutputFormat, hijack, join},
    parameters::Parameters,
};

/// `POST /bramble/backups/connections?location=`
pub(super) async fn connect(
    State(control): State<Arc<Control>>,
    parameters: Parameters,
    request: Request,
) -> Result<Response, ApiError> {
    let target = local(&control).serve_target(&location(parameters.text("location"))?).await?;
    Ok(hijack(request, OutputFormat::Raw, |engine| join(engine, target)))
}
