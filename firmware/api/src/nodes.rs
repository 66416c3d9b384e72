//! `/nodes`, and `/bramble/applicants` for pending nodes.

mod retirement;
mod self_test;

use std::sync::Arc;

use axum::{
    Json,
    extract::{Path, State},
    http::{HeaderMap, StatusCode},
    routing::{delete, get, post},
};
use bramble_api_types::{
    live::PendingNode,
    node::{Node, NodeSpec, ResetPlan},
};
use bramble_control::{
    Control,
    nodes::{self, pending, reset},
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
    retirement::routes()
        .read("/nodes", get(list))
        .read("/nodes/{id}", get(inspect))
        .change("/nodes/{id}", delete(remove))
        .change("/nodes/{id}/update", post(update))
        .read("/bramble/nodes/{id}/drain-plan", get(drain_plan))
        .read("/bramble/nodes/{id}/reset-plan", get(reset_plan))
        .change("/bramble/nodes/{id}/self-test-drain", post(self_test::drain))
        .change("/bramble/nodes/{id}/rename", post(rename))
        .read("/bramble/applicants", get(list_pending))
        .change("/bramble/applicants/{name}/admit", post(approve))
        .change("/bramble/applicants/{name}/blink", post(blink))
        .change("/bramble/applicants/{name}/reject", post(reject).delete(undo_rejection))
        .and_on(Target::NamedNode)
        .change("/bramble/node/reset", post(start_reset))
        .change("/bramble/node/self-test", get(self_test::latest).post(self_test::start))
}

async fn list(
    State(control): State<Arc<Control>>,
    parameters: Parameters,
) -> Result<Json<Vec<Node>>, ApiError> {
    let filters = parameters.filters(&FILTERS)?;
    filters.check_values("role", &["worker", "manager"])?;
    filters.check_values("membership", &["accepted", "pending"])?;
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

async fn rename(
    State(control): State<Arc<Control>>,
    Path(id): Path<String>,
    parameters: Parameters,
) -> Result<(), ApiError> {
    Ok(nodes::rename(&control, &id, parameters.text("name")).await?)
}

async fn reset_plan(
    State(control): State<Arc<Control>>,
    Path(id): Path<String>,
) -> Result<Json<ResetPlan>, ApiError> {
    Ok(Json(reset::plan(&control, &id)?))
}

async fn start_reset(
    State(control): State<Arc<Control>>,
    parameters: Parameters,
) -> Result<StatusCode, ApiError> {
    reset::start(&control, parameters.flag("force")).await?;
    Ok(StatusCode::ACCEPTED)
}

async fn list_pending(
    State(control): State<Arc<Control>>,
    parameters: Parameters,
) -> Json<Vec<PendingNode>> {
    let mut nodes = pending::list(&control);
    nodes.retain(|node| node.is_rejected == parameters.flag("rejected"));
    Json(nodes)
}

async fn approve(
    State(control): State<Arc<Control>>,
    Path(node): Path<String>,
    parameters: Parameters,
) -> Result<StatusCode, ApiError> {
    pending::approve(&control, &node, parameters.text("name"))?;
    Ok(StatusCode::ACCEPTED)
}

async fn blink(
    State(control): State<Arc<Control>>,
    Path(node): Path<String>,
) -> Result<StatusCode, ApiError> {
    pending::blink(&control, &node)?;
    Ok(StatusCode::ACCEPTED)
}

async fn reject(
    State(control): State<Arc<Control>>,
    Path(node): Path<String>,
) -> Result<(), ApiError> {
    Ok(pending::set_rejected(&control, &node, true).await?)
}

async fn undo_rejection(
    State(control): State<Arc<Control>>,
    Path(node): Path<String>,
) -> Result<(), ApiError> {
    Ok(pending::set_rejected(&control, &node, false).await?)
}

#[cfg(test)]
mod tests;
