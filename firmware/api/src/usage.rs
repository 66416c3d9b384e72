//! The usage history of services and nodes.

use std::sync::Arc;

use axum::{
    Json,
    extract::{Path, State},
    routing::get,
};
use bramble_cluster::ServiceId;
use bramble_control::{Control, ControlError, usage, usage_history::UsageReport};

use crate::{
    error::ApiError,
    parameters::Parameters,
    routes::{Routes, Target},
};

pub(crate) fn routes() -> Routes {
    Routes::on(Target::Leader)
        .read("/bramble/services/{id}/usage", get(of_service))
        .and_on(Target::NamedNode)
        .read("/bramble/node/usage", get(of_node))
}

async fn of_service(
    State(control): State<Arc<Control>>,
    Path(id): Path<String>,
) -> Result<Json<UsageReport>, ApiError> {
    Ok(Json(usage::of_service(&control, &id).await?))
}

/// The node's readings or, with `service=ID`, its share of that service.
async fn of_node(
    State(control): State<Arc<Control>>,
    parameters: Parameters,
) -> Result<Json<UsageReport>, ApiError> {
    let Some(id) = parameters.get("service") else { return Ok(Json(control.usage.of_node())) };
    let service = id.parse::<ServiceId>().map_err(|_| {
        ControlError::BadRequest(format!("invalid service `{id}`: expected a service's ID"))
    })?;
    Ok(Json(control.usage.of_service(service)))
}

#[cfg(test)]
mod tests;
