//! `/bramble/rehearsal`: simulates the loss of nodes.

use std::sync::Arc;

use axum::{
    Json,
    extract::{RawQuery, State},
    routing::get,
};
use bramble_api_types::rehearsal::Rehearsal;
use bramble_control::{Control, rehearsal};

use crate::{
    error::ApiError,
    parameters::every,
    routes::{Answerer, Routes},
};

pub(crate) fn routes() -> Routes {
    Routes::answered_by(Answerer::Leader).read("/bramble/rehearsal", get(simulate))
}

/// `GET /bramble/rehearsal?lose=NODE&lose=NODE`
async fn simulate(
    State(control): State<Arc<Control>>,
    RawQuery(query): RawQuery,
) -> Result<Json<Rehearsal>, ApiError> {
    let names = every(query.as_deref().unwrap_or_default(), "lose");
    Ok(Json(rehearsal::simulate(&control, &names).await?))
}

#[cfg(test)]
mod tests;
