//! `/bramble/rehearsal` and `/bramble/survival`: simulate the loss of nodes.

use std::sync::Arc;

use axum::{Json, extract::State, routing::get};
use bramble_api_types::rehearsal::{Rehearsal, Survival};
use bramble_control::{Control, rehearsal};

use crate::{
    error::ApiError,
    parameters::Parameters,
    routes::{Routes, Target},
};

pub(crate) fn routes() -> Routes {
    Routes::on(Target::Leader)
        .read("/bramble/rehearsal", get(simulate))
        .read("/bramble/survival", get(survival))
}

/// `GET /bramble/rehearsal?lose=NODE&lose=NODE`
async fn simulate(
    State(control): State<Arc<Control>>,
    parameters: Parameters,
) -> Result<Json<Rehearsal>, ApiError> {
    Ok(Json(rehearsal::simulate(&control, &parameters.all("lose")).await?))
}

/// `GET /bramble/survival`
async fn survival(State(control): State<Arc<Control>>) -> Result<Json<Vec<Survival>>, ApiError> {
    Ok(Json(rehearsal::survival(&control).await?))
}

#[cfg(test)]
mod tests;
