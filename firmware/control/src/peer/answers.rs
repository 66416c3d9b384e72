//! Asks several nodes concurrently. Each has a result, and the caller decides what an error means.

use std::{collections::BTreeSet, time::Duration};

use bramble_cluster::NodeId;
use bytes::Bytes;
use futures_util::{
    FutureExt,
    future::{BoxFuture, join_all},
};
use hyper::StatusCode;
use serde::de::DeserializeOwned;
use tokio::time::timeout;

use super::{Call, QUERY_TIMEOUT, open, parse_json, success};
use crate::{Control, ControlError};

/// One node's part of a request to several.
#[derive(Debug)]
pub struct NodeAnswer<T> {
    /// The node.
    pub node: NodeId,
    /// Its host name.
    pub hostname: String,
    /// Its answer, or why there is none.
    pub result: Result<T, ControlError>,
}

impl<T> NodeAnswer<T> {
    /// Whether the node failed although it is neither marked down nor too old for the request.
    pub fn has_failed_unexpectedly(&self, control: &Control) -> bool {
        let Err(error) = &self.result else { return false };
        is_ready(control, self.node)
            && ![StatusCode::NOT_FOUND, StatusCode::NOT_IMPLEMENTED].contains(&error.status())
    }
}

/// The host names of the nodes that have no answer, for any reason.
pub fn unanswered<T>(answers: &[NodeAnswer<T>]) -> Vec<String> {
    let failed = answers.iter().filter(|answer| answer.result.is_err());
    failed.map(|answer| answer.hostname.clone()).collect()
}

/// Waits up to `limit` for `ask` on each of `nodes`, and returns the results in their order.
pub fn ask_each<'a, T: Send + 'static>(
    control: &Control,
    nodes: Vec<NodeId>,
    limit: Duration,
    mut ask: impl FnMut(NodeId) -> BoxFuture<'a, Result<T, ControlError>>,
) -> BoxFuture<'a, Vec<NodeAnswer<T>>> {
    let mut answers = Vec::new();
    for node in nodes {
        let hostname = hostname(control, node);
        answers.push(timeout(limit, ask(node)).map(move |result| {
            let result = result.unwrap_or_else(|_| Err(no_answer(&hostname)));
            NodeAnswer { node, hostname, result }
        }));
    }
    join_all(answers).boxed()
}

/// Asks all nodes, and returns a result for each, also for those that are down. `own` is this
/// node's answer.
pub async fn ask_all<T: DeserializeOwned>(
    control: &Control,
    request: &Call,
    own: BoxFuture<'_, Result<T, ControlError>>,
    limit: Duration,
) -> Vec<NodeAnswer<T>> {
    let (own, others) = tokio::join!(timeout(limit, own), fetch_others(control, request, limit));
    let node = control.cluster.node;
    let hostname = hostname(control, node);
    let result = own.unwrap_or_else(|_| Err(no_answer(&hostname)));
    let index = others.partition_point(|answer| answer.node < node);
    let mut answers = parse_all(others);
    answers.insert(index, NodeAnswer { node, hostname, result });
    answers
}

/// Reads JSON from all other nodes, and returns a result for each, also for those that are down.
pub async fn ask_others<T: DeserializeOwned>(control: &Control, path: &str) -> Vec<NodeAnswer<T>> {
    let request = Call::get(path);
    let answers = fetch_others(control, &request, QUERY_TIMEOUT).await;
    parse_all(answers)
}

/// It is not generic, so that all requests share its code.
fn fetch_others<'a>(
    control: &'a Control,
    request: &'a Call,
    limit: Duration,
) -> BoxFuture<'a, Vec<NodeAnswer<Bytes>>> {
    let mut nodes = BTreeSet::from_iter(control.node.network_map().nodes.keys().copied());
    nodes.remove(&control.cluster.node);
    ask_each(control, Vec::from_iter(nodes), limit, |node| fetch(control, node, request).boxed())
}

async fn fetch(control: &Control, node: NodeId, request: &Call) -> Result<Bytes, ControlError> {
    if !is_ready(control, node) {
        return Err(no_answer(&hostname(control, node)));
    }
    success(open(control, node, request).await?).await
}

fn parse_all<T: DeserializeOwned>(answers: Vec<NodeAnswer<Bytes>>) -> Vec<NodeAnswer<T>> {
    let mut parsed = Vec::new();
    for NodeAnswer { node, hostname, result } in answers {
        let result = result.and_then(|body| parse_json(&body));
        parsed.push(NodeAnswer { node, hostname, result });
    }
    parsed
}

fn is_ready(control: &Control, node: NodeId) -> bool {
    node == control.cluster.node
        || control.node.network_map().nodes.get(&node).is_some_and(|known| known.is_ready)
}

fn hostname(control: &Control, node: NodeId) -> String {
    let map = control.node.network_map();
    match map.nodes.get(&node) {
        Some(known) => known.hostname.clone(),
        None if node == control.cluster.node => control.node.facts().description.hostname,
        None => control.cluster.state().hostname(node),
    }
}

fn no_answer(hostname: &str) -> ControlError {
    ControlError::Unavailable(format!("node {hostname} did not answer"))
}
