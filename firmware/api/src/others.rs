//! Asking all other boards the same thing at the same time.

use std::time::Duration;

use axum::http::{Method, StatusCode};
use bramble_cluster::NodeId;
use futures_util::future::join_all;
use serde::de::DeserializeOwned;
use tokio::time::timeout;

use crate::{api::Api, body::JSON_BYTES, forward};

/// How long one may take. One that is lost is not waited for: the others know what it knew, or nobody.
const PATIENCE: Duration = Duration::from_secs(3);

/// The other boards that are there.
pub(crate) fn others(api: &Api) -> Vec<NodeId> {
    let map = api.board.network_map();
    let is_other = |node: &NodeId| *node != api.cluster.node;
    let ready = map.boards.iter().filter(|(_, board)| board.is_ready).map(|(node, _)| *node);
    ready.filter(is_other).collect()
}

/// What each of them answers to a request for JSON. Who fails is left out.
pub(crate) async fn ask_all<T: DeserializeOwned>(api: &Api, path: &str) -> Vec<(NodeId, T)> {
    let asked = others(api)
        .into_iter()
        .map(|node| async move { ask_one(api, node, path).await.map(|answer| (node, answer)) });
    join_all(asked).await.into_iter().flatten().collect()
}

/// What one of them answers; `None` if it fails.
pub(crate) async fn ask_one<T: DeserializeOwned>(api: &Api, node: NodeId, path: &str) -> Option<T> {
    let answer = timeout(PATIENCE, ask(api, node, path)).await.ok().flatten();
    if answer.is_none() {
        tracing::info!(%node, path, "a node did not respond");
    }
    answer
}

async fn ask<T: DeserializeOwned>(api: &Api, node: NodeId, path: &str) -> Option<T> {
    let response = forward::send(api, node, Method::GET, path).await.ok()?;
    if response.status() != StatusCode::OK {
        return None;
    }
    let answer = axum::body::to_bytes(response.into_body(), 4 * JSON_BYTES).await.ok()?;
    serde_json::from_slice(&answer).ok()
}
