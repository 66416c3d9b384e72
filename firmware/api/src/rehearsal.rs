//! `/bramble/rehearsal`: simulates the loss of nodes.

use std::sync::Arc;

use axum::{Json, extract::State, routing::get};
use bramble_api_types::rehearsal::Rehearsal;
use bramble_control::{Control, rehearsal};

use crate::{
    error::ApiError,
    parameters::Parameters,
    routes::{Routes, Target},
};

pub(crate) fn routes() -> Routes {
    Routes::on(Target::Leader).read("/bramble/rehearsal", get(simulate))
}

/// `GET /bramble/rehearsal?lose=NODE&lose=NODE`
async fn simulate(
    State(control): State<Arc<Control>>,
    parameters: Parameters,
) -> Result<Json<Rehearsal>, ApiError> {
    Ok(Json(rehearsal::simulate(&control, &parameters.all("lose")).await?))
}

#[cfg(test)]
mod tests;
