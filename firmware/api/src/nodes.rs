//! `/nodes`, and `/bramble/applicants` for pending nodes.

use std::sync::Arc;

use axum::{
    Json,
    extract::{Path, State},
    http::{HeaderMap, StatusCode},
    routing::{delete, get, post},
};
use bramble_api_types::node::{Node, NodeSpec};
use bramble_control::{
    Control, nodes,
    peer::FORWARDED,
    rehearsal::drain::{self, DrainPlan},
};

use crate::{
    body::JsonBody,
    error::ApiError,
    parameters::Parameters,
    routes::{Routes, Target},
};

const FILTERS: [&str; 7] =
    ["id", "label", "node.label", "membership", "name", "role", "engine.label"];

pub(crate) fn routes() -> Routes {
    Routes::on(Target::Leader)
        .read("/nodes", get(list))
        .read("/nodes/{id}", get(inspect))
        .change("/nodes/{id}", delete(remove))
        .change("/nodes/{id}/update", post(update))
        .read("/bramble/nodes/{id}/drain-plan", get(drain_plan))
        .read(
            "/bramble/applicants",
            get(async |State(it): State<Arc<Control>>| Json(nodes::pending(&it))),
        )
        .change("/bramble/applicants/{name}/admit", post(approve))
}

async fn list(
    State(control): State<Arc<Control>>,
    parameters: Parameters,
) -> Result<Json<Vec<Node>>, ApiError> {
    let filters = parameters.filters(&FILTERS)?;
    filters.check_words("role", &["worker", "manager"])?;
    filters.check_words("membership", &["accepted", "pending"])?;
    bramble_control::leader::require_quorum(&control)?;
    Ok(Json(nodes::list(&control, &filters)))
}

async fn inspect(
    State(control): State<Arc<Control>>,
    Path(id): Path<String>,
    headers: HeaderMap,
) -> Result<Json<Node>, ApiError> {
    let forwarder = headers.get(FORWARDED).and_then(|id| id.to_str().ok()?.parse().ok());
    Ok(Json(nodes::inspect(&control, &id, forwarder.unwrap_or(control.cluster.node))?))
}

async fn update(
    State(control): State<Arc<Control>>,
    Path(id): Path<String>,
    parameters: Parameters,
    JsonBody(spec): JsonBody<NodeSpec>,
) -> Result<(), ApiError> {
    Ok(nodes::update(&control, &id, parameters.version()?, spec).await?)
}

async fn drain_plan(
    State(control): State<Arc<Control>>,
    Path(id): Path<String>,
) -> Result<Json<DrainPlan>, ApiError> {
    Ok(Json(drain::plan(&control, &id).await?))
}

async fn remove(
    State(control): State<Arc<Control>>,
    Path(id): Path<String>,
    parameters: Parameters,
) -> Result<(), ApiError> {
    Ok(nodes::remove(&control, &id, parameters.flag("force")).await?)
}

async fn approve(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
) -> Result<StatusCode, ApiError> {
    nodes::approve(&control, &name)?;
    Ok(StatusCode::ACCEPTED)
}

#[cfg(test)]
mod tests;
