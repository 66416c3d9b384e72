//! `/nodes`: the boards that are members.

use std::sync::Arc;

use axum::{
    Json,
    body::Body,
    extract::{Path, State},
    http::{HeaderMap, StatusCode},
    routing::{delete, get, post},
};
use bramble_api_types::{
    node::{ManagerStatus, Node, NodeSpec, is_manager, shown_role},
    words::word,
};
use bramble_cluster::{ClusterState, Command, NodeState, Role};
use bramble_manager::Leadership;

use crate::{
    api::Api,
    body,
    error::ApiError,
    filters::Filters,
    forward::FORWARDED,
    leader, lookup,
    parameters::{Parameters, flag, parameter, version},
    routes::{Answerer, Routes},
    swarm::authority,
};

const FILTERS: [&str; 7] =
    ["id", "label", "node.label", "membership", "name", "role", "engine.label"];

pub(crate) fn routes() -> Routes {
    Routes::answered_by(Answerer::Leader)
        .read("/nodes", get(list))
        .read("/nodes/{id}", get(inspect))
        .change("/nodes/{id}", delete(remove))
        .change("/nodes/{id}/update", post(update))
}

async fn list(
    State(api): State<Arc<Api>>,
    parameters: Parameters,
) -> Result<Json<Vec<Node>>, ApiError> {
    let filters = Filters::parse(parameter(&parameters, "filters"), &FILTERS)?;
    filters.check_words("role", &["worker", "manager"])?;
    filters.check_words("membership", &["accepted", "pending"])?;
    leader::has_one(&api)?;
    let (state, leadership) = (api.cluster.state(), api.cluster.leadership.borrow());
    let nodes = state.nodes().values().filter(|node| is_admitted(&filters, node));
    Ok(Json(nodes.map(|node| shown(&state, node, &leadership)).collect()))
}

/// A node as Docker writes it, with what it is in the consensus.
pub(crate) fn shown(
    state: &ClusterState,
    node: &bramble_cluster::Node,
    leadership: &Leadership,
) -> Node {
    let mut shown = Node::from_cluster(node, leadership.leader, &leadership.reachable);
    if let Some(cluster) = state.cluster() {
        shown.description.tls_info = authority::of_node(cluster, node);
    }
    shown
}

fn is_admitted(filters: &Filters, node: &bramble_cluster::Node) -> bool {
    filters.admits("id", |value| lookup::begins(node.id, value))
        && filters.admits("name", |value| node.description.hostname.starts_with(value))
        && filters.admits("role", |value| word(shown_role(node)) == value)
        // Whoever is a node was accepted: a board that was not has no node.
        && filters.admits("membership", |value| value == "accepted")
        && filters.admits_labels("node.label", &node.spec.labels)
        && filters.admits_labels("label", &node.description.engine_labels)
        && filters.admits_labels("engine.label", &node.description.engine_labels)
}

async fn inspect(
    State(api): State<Arc<Api>>,
    Path(id): Path<String>,
    headers: HeaderMap,
) -> Result<Json<Node>, ApiError> {
    let state = api.cluster.state();
    let node = lookup::node(&state, &id)?;
    let leadership = api.cluster.leadership.borrow();
    let mut shown = shown(&state, node, &leadership);
    let forwarder = headers.get(FORWARDED).and_then(|id| id.to_str().ok()?.parse().ok());
    if node.id == forwarder.unwrap_or(api.cluster.node) {
        shown.manager_status.get_or_insert_with(|| proxy_status(&state, &leadership));
    }
    Ok(Json(shown))
}

/// The manager status that a worker reports about itself to its own clients.
///
/// Every node accepts manager commands, and clients assume that such a node has this status:
/// `docker swarm join-token` prints nothing without it, and Portainer's agent dereferences it. The
/// address is one that a new node can join. Node lists keep showing only the real managers.
fn proxy_status(state: &ClusterState, leadership: &Leadership) -> ManagerStatus {
    let voters = state.nodes().values().filter(|node| node.role == Role::Manager);
    let manager = voters.max_by_key(|node| Some(node.id) == leadership.leader);
    let address = manager.and_then(|node| node.description.addresses.first());
    ManagerStatus {
        leader: false,
        reachability: "reachable".to_owned(),
        addr: address.map(ToString::to_string).unwrap_or_default(),
    }
}

async fn update(
    State(api): State<Arc<Api>>,
    Path(id): Path<String>,
    parameters: Parameters,
    headers: HeaderMap,
    body: Body,
) -> Result<StatusCode, ApiError> {
    let spec: NodeSpec = body::read(body::json(&headers, body).await?)?;
    let version = version(&parameters)?;
    let state = api.cluster.state();
    let node = lookup::node(&state, &id)?;
    let spec = spec.into_cluster(node)?;
    let manages = |other: &bramble_cluster::Node| other.id != node.id && is_manager(other);
    let is_demoted = spec.role == Some(Role::Worker) && is_manager(node);
    if is_demoted && !state.nodes().values().any(|other| manages(other)) {
        let message = "attempting to demote the last manager of the swarm";
        return Err(ApiError::BadRequest(message.to_owned()));
    }
    api.cluster.change(Command::UpdateNode { id: node.id, version, spec }).await?;
    Ok(StatusCode::OK)
}

async fn remove(
    State(api): State<Arc<Api>>,
    Path(id): Path<String>,
    parameters: Parameters,
) -> Result<StatusCode, ApiError> {
    let state = api.cluster.state();
    let node = lookup::node(&state, &id)?;
    let (id, hostname) = (node.id, &node.description.hostname);
    let is_forced = flag(&parameters, "force");
    if is_manager(node) && node.status.state != NodeState::Down && !is_forced {
        return Err(ApiError::BadRequest(format!(
            "node {hostname} ({id}) is a cluster manager and is a member of the raft cluster: it is not \
             down and can't be removed without force"
        )));
    }
    api.cluster.change(Command::RemoveNode { id, is_forced }).await?;
    Ok(StatusCode::OK)
}

#[cfg(test)]
mod tests;
