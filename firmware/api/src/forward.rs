//! Sending a request on to another board, as it is, and its answer back.

use std::{collections::BTreeSet, pin::pin, time::Duration};

use axum::{
    body::Body,
    extract::Request,
    http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, Uri, header, request::Parts},
    middleware::Next,
    response::{IntoResponse, Response},
};
use bramble_cluster::NodeId;

use crate::{
    api::Api,
    error::ApiError,
    hijack,
    images::credentials::REGISTRY_AUTH,
    lookup,
    parameters::{Parameters, parameter},
};

/// Says that a request was passed on, by whom. It is not passed on again.
pub const FORWARDED: HeaderName = HeaderName::from_static("bramble-forwarded-by");

/// Says that whoever asks may look and change nothing. It only takes rights away, so that it can be
/// believed whoever writes it.
pub const READ_ONLY: HeaderName = HeaderName::from_static("bramble-read-only");

/// How long nobody asks whether a board is still there that has not begun its answer.
const ANSWER_WAIT: Duration = Duration::from_secs(25);

/// The length of the IDs that `node ls` prints. A shorter prefix may be a mistyped hostname, and
/// these routes can reboot a node.
const ID_PREFIX_MIN: usize = 12;

/// Why a request could not be passed on.
pub(crate) enum Lost {
    /// It never got there; it can be sent again.
    NotSent,
    /// It may have got there.
    NoAnswer,
}

/// Has the board answer that `?node=` names; its body reaches that board as it arrives.
pub(crate) async fn answer(api: &Api, request: Request, next: Next) -> Response {
    let parameters = Parameters::try_from_uri(request.uri()).unwrap_or_default();
    let Some(name) = parameter(&parameters, "node") else { return next.run(request).await };
    let node = match find_node(api, name) {
        Ok(node) => node,
        Err(error) => return error.into_response(),
    };
    if node == api.cluster.node {
        return next.run(request).await;
    }
    if request.headers().contains_key(FORWARDED) {
        return ApiError::Misdirected.into_response();
    }
    to(api, node, request).await.unwrap_or_else(IntoResponse::into_response)
}

/// The node with this ID, hostname or ID prefix. Needs neither a leader nor a cluster.
fn find_node(api: &Api, name: &str) -> Result<NodeId, ApiError> {
    let map = api.board.network_map();
    // A replaced SD card leaves a node of the same name that is down.
    let by_hostname = || {
        let named = map.boards.iter().filter(|(_, board)| board.hostname == name);
        named.max_by_key(|(_, board)| board.is_ready).map(|(id, _)| *id)
    };
    let own = || (api.board.facts().description.hostname == name).then_some(api.cluster.node);
    if let Some(node) = name.parse().ok().or_else(by_hostname).or_else(own) {
        return Ok(node);
    }
    let mut nodes: BTreeSet<_> = map.boards.keys().copied().chain([api.cluster.node]).collect();
    nodes.retain(|node| name.len() >= ID_PREFIX_MIN && lookup::begins(node, name));
    lookup::only("node", name, nodes.into_iter().collect())
}

/// Whether a request says which board is to answer.
pub(crate) fn names_a_board(request: &Request) -> bool {
    let parameters = Parameters::try_from_uri(request.uri()).unwrap_or_default();
    parameter(&parameters, "node").is_some()
}

/// Sends a request to another board's API and hands back what it answers, unless the board is
/// `lost` before.
pub(crate) async fn forward(
    api: &Api,
    node: NodeId,
    parts: &Parts,
    body: Body,
    lost: impl Future<Output = ()>,
) -> Result<Response, Lost> {
    let mut lost = pin!(lost);
    let dialled = tokio::select! {
        dialled = api.cluster.pool.take(node, &api.cluster.dial) => dialled,
        () = &mut lost => return Err(Lost::NotSent),
    };
    let mut sender = dialled.map_err(|error| {
        tracing::debug!(%node, %error, "failed to forward a request");
        Lost::NotSent
    })?;
    let mut request = Request::new(body);
    *request.method_mut() = parts.method.clone();
    *request.uri_mut() = parts.uri.clone();
    *request.headers_mut() = forwarded_headers(&parts.headers, api.cluster.node);
    let answer = tokio::select! {
        answer = sender.send_request(request) => answer.map_err(|_| Lost::NoAnswer)?,
        () = lost => return Err(Lost::NoAnswer),
    };
    if answer.status() == StatusCode::SWITCHING_PROTOCOLS {
        let request = Request::from_parts(parts.clone(), Body::empty());
        return Ok(hijack::pass_on(request, answer).await);
    }
    api.cluster.pool.give_back(node, sender);
    Ok(answer.map(Body::new))
}

fn forwarded_headers(headers: &HeaderMap, node: NodeId) -> HeaderMap {
    let mut forwarded = HeaderMap::new();
    for name in [
        header::CONTENT_TYPE,
        header::ACCEPT,
        header::RANGE,
        header::UPGRADE,
        header::SEC_WEBSOCKET_KEY,
        header::SEC_WEBSOCKET_PROTOCOL,
        READ_ONLY,
        REGISTRY_AUTH,
    ] {
        if let Some(value) = headers.get(&name) {
            forwarded.insert(name, value.clone());
        }
    }
    if forwarded.contains_key(header::UPGRADE) {
        forwarded.insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
    }
    forwarded.insert(header::HOST, HeaderValue::from_static("bramble"));
    if let Ok(node) = HeaderValue::from_str(&node.to_string()) {
        forwarded.insert(FORWARDED, node);
    }
    forwarded
}

/// Reads from another board what only it knows, such as a log.
///
/// # Errors
/// In words that name the board.
pub(crate) async fn fetch(api: &Api, node: NodeId, uri: Uri) -> Result<Response, ApiError> {
    send(api, node, Method::GET, &uri.to_string()).await
}

/// Sends a request without a body to another board.
///
/// # Errors
/// In words that name the board.
pub(crate) async fn send(
    api: &Api,
    node: NodeId,
    method: Method,
    path: &str,
) -> Result<Response, ApiError> {
    let request = Request::builder().method(method).uri(path).body(Body::empty());
    to(api, node, request.map_err(|error| ApiError::internal(&error))?).await
}

/// Sends a request to the one board that it is about, its body as it arrives, and hands back what
/// that board answers.
///
/// # Errors
/// In words that name the board.
pub(crate) async fn to(api: &Api, node: NodeId, request: Request) -> Result<Response, ApiError> {
    let (parts, body) = request.into_parts();
    forward(api, node, &parts, body, until_gone(api, node)).await.map_err(|_| {
        let hostname = api.cluster.state().node(node).map(|node| node.description.hostname.clone());
        let name = hostname.unwrap_or_else(|| node.to_string());
        ApiError::Unavailable(format!("node {name} is not available"))
    })
}

/// Ends when a board does not answer any more. One that is there may take its time: some answers wait
/// for a container to end.
async fn until_gone(api: &Api, node: NodeId) {
    loop {
        tokio::time::sleep(ANSWER_WAIT).await;
        if !api.board.network_map().boards.get(&node).is_some_and(|board| board.is_ready) {
            return;
        }
    }
}
