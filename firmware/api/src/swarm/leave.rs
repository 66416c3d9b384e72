//! `docker swarm leave`: a person takes this board out of its cluster.

use std::{sync::Arc, time::Duration};

use axum::{
    body::Body,
    extract::State,
    http::{HeaderMap, HeaderValue, Method, header},
};
use bramble_api_types::node::Node;
use bramble_cluster::{Command, NodeState, Role};
use tokio::time::{Instant, sleep};

use crate::{
    api::Api,
    error::ApiError,
    leader,
    membership::Standing,
    nodes,
    parameters::{Parameters, flag},
    routes::Right,
};

/// How long a board that manages may take to hand over what it knows.
const HAND_OVER: Duration = Duration::from_secs(5);
/// Between two looks whether it has.
const LOOK_AGAIN: Duration = Duration::from_millis(50);

/// `POST /swarm/leave`
pub(super) async fn leave(
    State(api): State<Arc<Api>>,
    parameters: Parameters,
) -> Result<HeaderMap, ApiError> {
    if api.membership.standing() != Standing::Member {
        return Err(ApiError::Unavailable("This node is not part of a swarm".to_owned()));
    }
    if api.membership.is_locked() && !flag(&parameters, "force") {
        return Err(ApiError::Unavailable(
            "Swarm is encrypted and locked. Please unlock it first or use `--force` to ignore this \
             message."
                .to_owned(),
        ));
    }
    let known = nodes(&api).await;
    if !flag(&parameters, "force") {
        check(&api, known.as_deref().unwrap_or_default())?;
    }
    let is_alone = known.as_ref().is_ok_and(|nodes| nodes.len() == 1);
    if !is_alone {
        part(&api).await;
    }
    api.membership.leave().await?;
    // It starts afresh, and with it this very connection.
    Ok(HeaderMap::from_iter([(header::CONNECTION, HeaderValue::from_static("close"))]))
}

/// All nodes, as the leader sees them.
async fn nodes(api: &Api) -> Result<Vec<Node>, ApiError> {
    match leader::ask(api, Right::Read, Method::GET, "/nodes", Body::empty()).await? {
        Some(answer) => serde_json::from_slice(&answer).map_err(|error| ApiError::internal(&error)),
        None => {
            let (state, leadership) = (api.cluster.state(), api.cluster.leadership.borrow());
            let nodes = state.nodes().values();
            Ok(nodes.map(|node| nodes::shown(&state, node, &leadership)).collect())
        }
    }
}

/// Refuses to take away a manager, in Docker's words.
fn check(api: &Api, nodes: &[Node]) -> Result<(), ApiError> {
    let own = nodes.iter().find(|node| node.id == api.cluster.node.to_string());
    let is_manager = match own {
        Some(own) => own.manager_status.is_some(),
        // Nobody tells: a board that holds a log manages.
        None => !api.cluster.leadership.borrow().voters.is_empty(),
    };
    if !is_manager {
        return Ok(());
    }
    let managers = nodes.iter().filter_map(|node| node.manager_status.as_ref());
    let reachable = managers.clone().filter(|manager| manager.reachability == "reachable").count();
    let unreachable = managers.count() - reachable;
    let mut message = "You are attempting to leave the swarm on a node that is participating as a \
                       manager. "
        .to_owned();
    if (reachable, unreachable) == (1, 0) {
        message += "Removing the last manager erases all current state of the swarm. Use `--force` to \
                    ignore this message. ";
        return Err(ApiError::Unavailable(message));
    }
    if reachable <= unreachable + 2 {
        message += &format!(
            "Removing this node leaves {} managers out of {}. Without a Raft quorum your swarm will be \
             inaccessible. ",
            reachable.saturating_sub(1),
            reachable + unreachable
        );
    }
    message += "The only way to restore a swarm that has lost consensus is to reinitialize it with \
                `--force-new-cluster`. Use `--force` to suppress this message.";
    Err(ApiError::Unavailable(message))
}

/// Tells the cluster, and gives it time to go on without this board. Whoever leaves does so even if nobody
/// hears it.
async fn part(api: &Api) {
    let node = api.cluster.node;
    if let Err(error) = api.cluster.change(Command::LetNodeGo { id: node }).await {
        tracing::warn!(%error, "failed to notify the cluster that this node is leaving");
        return;
    }
    let state = api.cluster.state();
    let can_vote = |other: &&Arc<bramble_cluster::Node>| {
        let is_there = other.status.state == NodeState::Ready;
        other.id != node && is_there && other.spec.role != Some(Role::Worker)
    };
    if !state.nodes().values().any(|other| can_vote(&other)) {
        return;
    }
    let started = Instant::now();
    let votes = || api.cluster.leadership.borrow().voters.contains(&node);
    while votes() && started.elapsed() < HAND_OVER {
        sleep(LOOK_AGAIN).await;
    }
}
