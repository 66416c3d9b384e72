//! What `docker swarm init` and `join` have in common: this board as a member, and how its leader sees it.

use std::time::Duration;

use axum::{body::Body, http::Method};
use bramble_api_types::{node::Node, words::word};
use bramble_cluster::{
    Availability, ClusterState, Command, NodeId, NodeSpec, NodeState, Role, Version,
};
use serde_json::Value;
use tokio::time::{Instant, sleep};

use crate::{api::Api, error::ApiError, leader, lookup, nodes, routes::Right};

/// How long a board that has just joined is waited for.
const SETTLE: Duration = Duration::from_secs(8);
/// Between two looks.
const LOOK_AGAIN: Duration = Duration::from_millis(50);

/// Asks the leader about this board; `None` if it is this one.
pub(super) async fn ask(
    api: &Api,
    path: &str,
    question: &Value,
) -> Result<Option<Value>, ApiError> {
    let path = path.replace("{id}", &api.cluster.node.to_string());
    let body = Body::from(question.to_string());
    let answer = leader::ask(api, Right::Change, Method::POST, &path, body).await?;
    let answer = answer.map(|answer| serde_json::from_slice(&answer));
    answer.transpose().map_err(|error| ApiError::internal(&error))
}

/// Makes a node what a person said that it is to be.
pub(super) async fn pin(
    api: &Api,
    state: &ClusterState,
    node: NodeId,
    role: Role,
    availability: Availability,
) -> Result<(), ApiError> {
    let spec = state.node(node).map(|node| node.spec.clone()).unwrap_or_default();
    let spec = NodeSpec { availability, role: Some(role), ..spec };
    api.cluster.change(Command::UpdateNode { id: node, version: Version(0), spec }).await?;
    Ok(())
}

/// Waits until the cluster counts this board Ready, so that whoever looks next finds it there. One that
/// takes longer is a member all the same.
pub(super) async fn settle(api: &Api) {
    let started = Instant::now();
    while started.elapsed() < SETTLE {
        if own_node(api).await.is_ok_and(|node| node.status.state == word(NodeState::Ready)) {
            // Services may use them from now on.
            api.board.images_listed().await;
            return;
        }
        sleep(LOOK_AGAIN).await;
    }
    tracing::warn!("this node has joined, but the cluster does not report it as ready yet");
}

/// This board's node, as the leader sees it.
pub(super) async fn own_node(api: &Api) -> Result<Node, ApiError> {
    let path = format!("/nodes/{}", api.cluster.node);
    let answer = leader::ask(api, Right::Read, Method::GET, &path, Body::empty()).await?;
    match answer {
        Some(answer) => serde_json::from_slice(&answer).map_err(|error| ApiError::internal(&error)),
        None => {
            let state = api.cluster.state();
            let node = lookup::node(&state, &api.cluster.node.to_string())?;
            Ok(nodes::shown(&state, node, &api.cluster.leadership.borrow()))
        }
    }
}

/// Says whether this board takes tasks.
pub(super) async fn set_availability(
    api: &Api,
    availability: Availability,
) -> Result<(), ApiError> {
    let node = own_node(api).await?;
    let is_manager = node.spec.role == word(Role::Manager);
    let role = Some(if is_manager { Role::Manager } else { Role::Worker });
    let (labels, name) = (node.spec.labels, node.spec.name);
    let spec = NodeSpec { labels, availability, role, name };
    let change = Command::UpdateNode { id: api.cluster.node, version: Version(0), spec };
    api.cluster.change(change).await?;
    Ok(())
}
