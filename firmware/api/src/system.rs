//! `/_ping`, `/version` and `/info`: the engine itself.

mod json;

use std::sync::Arc;

use axum::{
    Json,
    body::Body,
    extract::{Path, State},
    http::{HeaderValue, Method},
    response::{IntoResponse, Response},
    routing::get,
};
use bramble_api_types::{node::is_manager, swarm::Swarm};
use bramble_cluster::{ClusterState, NodeId, Role};
use bramble_control::{
    Control, ControlError, local_node::Facts, lookup, membership::MembershipState,
};
use serde_json::Value;

use self::json::{RemoteManager, SwarmInfo};
use crate::{
    containers,
    error::ApiError,
    leader,
    routes::{Answerer, Right, Routes},
};

/// The cluster's part of `/info`, for boards without its state.
const SWARM_INFO: &str = "/bramble/swarm-info/{id}";

pub(crate) fn routes() -> Routes {
    Routes::answered_by(Answerer::ThisBoard)
        .read("/_ping", get(ping))
        .read("/version", get(version))
        .read("/info", get(info))
        .read("/plugins", get(plugins))
        .and_by(Answerer::Leader)
        .read(SWARM_INFO, get(swarm_info))
}

async fn ping(State(control): State<Arc<Control>>) -> Response {
    let swarm = match control.membership.state() {
        MembershipState::Member => "active/manager",
        apart => apart.word(),
    };
    let headers = [
        ("Swarm", HeaderValue::from_static(swarm)),
        // The classic one: there is no BuildKit.
        ("Builder-Version", HeaderValue::from_static("1")),
        ("Cache-Control", HeaderValue::from_static("no-cache, no-store, must-revalidate")),
        ("Pragma", HeaderValue::from_static("no-cache")),
        ("Content-Type", HeaderValue::from_static("text/plain; charset=utf-8")),
    ];
    (headers, "OK").into_response()
}

async fn version(State(control): State<Arc<Control>>) -> Json<Value> {
    Json(json::version(&control.node.facts()))
}

/// There are none, and none can be installed.
async fn plugins() -> Json<Value> {
    Json(Value::Array(Vec::new()))
}

async fn info(State(control): State<Arc<Control>>) -> Json<Value> {
    let facts = control.node.facts();
    let mut info = json::info(&facts, &seen_from(&control, &facts).await);
    let (running, paused, stopped) = containers::count(&control);
    info["ID"] = control.cluster.node.to_string().into();
    info["Containers"] = (running + paused + stopped).into();
    info["ContainersRunning"] = running.into();
    info["ContainersPaused"] = paused.into();
    info["ContainersStopped"] = stopped.into();
    info["Images"] = control.images.list().len().into();
    info["SystemTime"] = jiff::Timestamp::now().to_string().into();
    Json(info)
}

/// The swarm's part of `/info`, as this board sees it.
async fn seen_from(control: &Control, facts: &Facts) -> SwarmInfo {
    let standing = control.membership.state();
    let local_node_state = standing.word().to_owned();
    if standing != MembershipState::Member {
        return SwarmInfo { local_node_state, ..SwarmInfo::default() };
    }
    let (node_id, node_addr) = (control.cluster.node.to_string(), facts.address());
    if control.membership.is_locked() {
        let local_node_state = "locked".to_owned();
        return SwarmInfo { node_id, node_addr, local_node_state, ..SwarmInfo::default() };
    }
    let known = ask_leader(control).await.unwrap_or_else(|error| SwarmInfo {
        error: error.to_string(),
        control_available: !control.cluster.leadership.borrow().voters.is_empty(),
        ..SwarmInfo::default()
    });
    SwarmInfo { node_id, node_addr, local_node_state, ..known }
}

async fn ask_leader(control: &Control) -> Result<SwarmInfo, ControlError> {
    let path = SWARM_INFO.replace("{id}", &control.cluster.node.to_string());
    match leader::ask(control, Right::Read, Method::GET, &path, Body::empty()).await? {
        Some(answer) => {
            serde_json::from_slice(&answer).map_err(|error| ControlError::internal(&error))
        }
        None => Ok(shared(&control.cluster.state(), control.cluster.node)),
    }
}

async fn swarm_info(
    State(control): State<Arc<Control>>,
    Path(id): Path<String>,
) -> Result<Json<SwarmInfo>, ApiError> {
    let state = control.cluster.state();
    let asking = lookup::node(&state, &id)?.id;
    Ok(Json(shared(&state, asking)))
}

/// What the state says of the cluster to a board.
fn shared(state: &ClusterState, asking: NodeId) -> SwarmInfo {
    let managers = || state.nodes().values().filter(|node| is_manager(node));
    let is_pinned_worker =
        state.node(asking).is_some_and(|node| node.spec.role == Some(Role::Worker));
    let remote = managers().map(|node| RemoteManager {
        node_id: node.id.to_string(),
        addr: node.description.addresses.first().map(ToString::to_string).unwrap_or_default(),
    });
    SwarmInfo {
        // Every board takes commands. One that a person made a worker says what people expect of it.
        control_available: !is_pinned_worker,
        remote_managers: Some(remote.collect()),
        nodes: state.nodes().len(),
        managers: managers().count(),
        cluster: state.cluster().map(Swarm::from_cluster),
        ..SwarmInfo::default()
    }
}

#[cfg(test)]
mod tests;
