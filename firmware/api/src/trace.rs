//! `/bramble/network/trace`: follows a request to a service from a node.

use std::sync::Arc;

use axum::{Json, extract::State, routing::get};
use bramble_api_types::trace::Trace;
use bramble_control::{Control, ControlError, trace::Route};

use crate::{
    error::ApiError,
    parameters::Parameters,
    routes::{Routes, Target},
};

pub(crate) fn routes() -> Routes {
    Routes::on(Target::Leader)
        .read("/bramble/network/way", get(route))
        .and_on(Target::NamedNode)
        .read("/bramble/network/trace", get(trace))
}

/// `GET /bramble/network/way?to=SERVICE|PORT`: the leader's part of a trace.
async fn route(
    State(control): State<Arc<Control>>,
    parameters: Parameters,
) -> Result<Json<Route>, ApiError> {
    Ok(Json(Route::find(&control.cluster.state(), target(&parameters)?)?))
}

/// `GET /bramble/network/trace?to=SERVICE|PORT`
async fn trace(
    State(control): State<Arc<Control>>,
    parameters: Parameters,
) -> Result<Json<Trace>, ApiError> {
    Ok(Json(bramble_control::trace::trace(&control, target(&parameters)?).await?))
}

fn target(parameters: &Parameters) -> Result<&str, ControlError> {
    parameters.non_empty("to").ok_or_else(|| {
        ControlError::BadRequest("`to` is missing: specify a service name or a port".to_owned())
    })
}

#[cfg(test)]
mod tests;
