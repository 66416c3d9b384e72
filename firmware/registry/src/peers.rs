//! Repeats a client's request on the other nodes, so that every node serves all images.

use std::time::Duration;

use axum::{
    body::Body,
    http::{HeaderMap, HeaderValue, Method, StatusCode, header},
    response::Response,
};
use bramble_cluster::NodeId;
use bramble_control::{
    Control,
    peer::{self, Call, FORWARDED},
};
use bramble_images::ContentDigest;
use futures_util::{StreamExt, future::join_all};
use tokio::time::sleep;

use crate::NAMED_AT;

/// How long a node may take to start its response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);

/// The response of the first other node that has the requested object.
pub(super) async fn from_any(control: &Control, call: &Call) -> Option<Response> {
    for node in others(control, call) {
        if let Some(response) = from(control, node, call).await {
            return Some(response);
        }
    }
    None
}

/// A node's response, if it has the requested object.
pub(super) async fn from(control: &Control, node: NodeId, call: &Call) -> Option<Response> {
    let response = send(control, node, call).await?;
    (response.status().is_success() || response.status() == StatusCode::RANGE_NOT_SATISFIABLE)
        .then_some(response)
}

/// The responses of all other nodes. Nodes that do not respond are left out.
pub(super) async fn from_all(control: &Control, call: &Call) -> Vec<(NodeId, Response)> {
    let query = |node| async move { Some((node, send(control, node, call).await?)) };
    join_all(others(control, call).into_iter().map(query)).await.into_iter().flatten().collect()
}

/// The specification's `Warning` header for each node whose response is missing or a failure.
pub(super) fn warnings(
    control: &Control,
    call: &Call,
    responses: &[(NodeId, Response)],
) -> HeaderMap {
    let mut headers = HeaderMap::new();
    if call.headers.contains_key(FORWARDED) {
        return headers;
    }
    let answered = responses.iter().filter(|(_, response)| !response.status().is_server_error());
    let answered = Vec::from_iter(answered.map(|(node, _)| *node));
    for hostname in peer::others_except(control, &answered) {
        if let Ok(value) =
            HeaderValue::try_from(format!("299 - \"node {hostname} did not answer\""))
        {
            headers.append(header::WARNING, value);
        }
    }
    headers
}

/// The latest time at which another node set the requested tag, and that node.
pub(super) async fn newest(control: &Control, call: &Call) -> Option<(u64, NodeId)> {
    let responses = from_all(control, &Call { method: Method::HEAD, ..call.clone() }).await;
    let responses = responses.iter().filter(|(_, response)| response.status().is_success());
    let named = responses.filter_map(|(node, response)| {
        let at = response.headers().get(NAMED_AT)?.to_str().ok()?.parse().ok()?;
        Some((at, *node))
    });
    named.max()
}

/// Copies a blob from another node; `None` if that fails.
pub(super) async fn fetch_blob(
    control: &Control,
    repository: &str,
    digest: &ContentDigest,
) -> Option<()> {
    let response =
        from_any(control, &Call::get(format!("/v2/{repository}/blobs/{digest}"))).await?;
    let mut upload = control.images.begin_upload().await.ok()?;
    let mut chunks = response.into_body().into_data_stream();
    while let Some(chunk) = chunks.next().await {
        upload = upload.append(chunk.ok()?).await.ok()?;
    }
    control.images.finish_upload(upload, digest.clone()).await.ok().map(drop)
}

/// The nodes to query. A request from another node covers only this one.
fn others(control: &Control, call: &Call) -> Vec<NodeId> {
    if call.headers.contains_key(FORWARDED) { Vec::new() } else { peer::others(control) }
}

/// `None` if the node fails or is slow.
async fn send(control: &Control, node: NodeId, call: &Call) -> Option<Response> {
    let response = peer::try_send(control, node, call.to_request().ok()?, sleep(RESPONSE_TIMEOUT));
    Some(response.await.ok()?.map(Body::new))
}
