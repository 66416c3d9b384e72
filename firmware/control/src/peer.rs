//! Requests to the APIs of other nodes.

mod answers;
mod request;

use std::{collections::BTreeSet, pin::pin, time::Duration};

use bramble_api_types::stack::ErrorLocation;
use bramble_cluster::NodeId;
use bramble_http::Body;
use bytes::Bytes;
use http_body_util::{BodyExt, Limited};
use hyper::{
    HeaderMap, Request, Response, StatusCode,
    body::Incoming,
    header::{self, HeaderName, HeaderValue},
};
use serde::{Deserialize, de::DeserializeOwned};
use tokio::time::timeout;

use crate::{Control, ControlError, lookup};

pub use self::{
    answers::{NodeAnswer, ask_all, ask_each, ask_others, unanswered},
    request::NodeRequest,
};
pub use crate::call::{BodyError, Call, REGISTRY_AUTH, stream_body};

/// Names the node that forwarded a request. Such a request is not forwarded again.
pub const FORWARDED: HeaderName = HeaderName::from_static("bramble-forwarded-by");
/// Marks a request as read-only. It only removes permissions, so any sender may set it.
pub const READ_ONLY: HeaderName = HeaderName::from_static("bramble-read-only");

/// Selects the containers that a client sees. It grants nothing, so any sender may set it.
pub const VIEW: HeaderName = HeaderName::from_static("bramble-view");

/// The size limit of a JSON request. The largest one is a service specification.
pub const JSON_BYTES: usize = 2 * 1_024 * 1_024;
/// The size limit of a buffered response. A list of all configs fits.
const RESPONSE_BYTES: usize = 8 * JSON_BYTES;
/// How often a node that has not responded is checked for being down.
const LIVENESS_INTERVAL: Duration = Duration::from_secs(25);
/// How long a query of several nodes waits for each.
pub(crate) const QUERY_TIMEOUT: Duration = Duration::from_secs(3);
/// The length of the IDs that `node ls` prints. A shorter prefix may be a mistyped hostname, and
/// requests can reboot a node.
const ID_PREFIX_MIN: usize = 12;

/// Why a request got no response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lost {
    /// It was not sent, and can be retried.
    NotSent,
    /// It may have arrived.
    NoResponse,
}

/// The node with this ID, hostname or ID prefix. Needs neither a leader nor a cluster.
pub fn find_node(control: &Control, name: &str) -> Result<NodeId, ControlError> {
    let map = control.node.network_map();
    // A replaced SD card leaves a node of the same name that is down.
    let by_hostname = || {
        let named = map.nodes.iter().filter(|(_, node)| node.hostname == name);
        named.max_by_key(|(_, node)| node.is_ready).map(|(id, _)| *id)
    };
    let own =
        || (control.node.facts().description.hostname == name).then_some(control.cluster.node);
    if let Some(node) = name.parse().ok().or_else(by_hostname).or_else(own) {
        return Ok(node);
    }
    if lookup::node(&control.cluster.state(), name).is_ok_and(|it| it.description.is_witness) {
        return Err(witness(name));
    }
    let mut nodes: BTreeSet<_> = map.nodes.keys().copied().chain([control.cluster.node]).collect();
    nodes.retain(|node| name.len() >= ID_PREFIX_MIN && lookup::has_prefix(node, name));
    lookup::only("node", name, nodes.into_iter().collect())
}

/// The other nodes that are ready.
pub fn others(control: &Control) -> Vec<NodeId> {
    let map = control.node.network_map();
    let ready = map.nodes.iter().filter(|(_, node)| node.is_ready).map(|(id, _)| *id);
    ready.filter(|id| *id != control.cluster.node).collect()
}

/// The host names of the other nodes, ready or not, that are not among those that `answered`.
pub fn others_except(control: &Control, answered: &[NodeId]) -> Vec<String> {
    let mut hostnames = Vec::new();
    for (id, node) in control.node.network_map().nodes.iter() {
        if *id != control.cluster.node && !answered.contains(id) {
            hostnames.push(node.hostname.clone());
        }
    }
    hostnames
}

/// Sends a request to another node, and gives up when `lost` completes.
pub async fn try_send(
    control: &Control,
    node: NodeId,
    mut request: Request<Body>,
    lost: impl Future<Output = ()>,
) -> Result<Response<Incoming>, Lost> {
    let (cluster, mut lost) = (&control.cluster, pin!(lost));
    let dialed = tokio::select! {
        dialed = cluster.pool.take(node, &cluster.dial) => dialed,
        () = &mut lost => return Err(Lost::NotSent),
    };
    let mut sender = dialed.map_err(|error| {
        tracing::debug!(%node, %error, "failed to forward a request");
        Lost::NotSent
    })?;
    *request.headers_mut() = forwarded_headers(request.headers(), cluster.node);
    let response = tokio::select! {
        response = sender.send_request(request) => response.map_err(|_| Lost::NoResponse)?,
        () = lost => return Err(Lost::NoResponse),
    };
    if response.status() != StatusCode::SWITCHING_PROTOCOLS {
        cluster.pool.release(node, sender);
    }
    Ok(response)
}

/// Sends a request to another node and returns its response, whatever the status. It waits while
/// the node is ready, because some responses wait for a container to exit.
pub async fn send(
    control: &Control,
    node: NodeId,
    request: Request<Body>,
) -> Result<Response<Incoming>, ControlError> {
    try_send(control, node, request, gone(control, node))
        .await
        .map_err(|_| unavailable(control, node))
}

/// Completes once a node is no longer ready.
pub(crate) async fn gone(control: &Control, node: NodeId) {
    loop {
        tokio::time::sleep(LIVENESS_INTERVAL).await;
        if !control.node.network_map().nodes.get(&node).is_some_and(|node| node.is_ready) {
            return;
        }
    }
}

fn witness(name: &str) -> ControlError {
    ControlError::BadRequest(format!("{name} is a witness: it only votes and serves no requests"))
}

/// The error for a node that is down or does not respond.
pub(crate) fn unavailable(control: &Control, node: NodeId) -> ControlError {
    let state = control.cluster.state();
    let description = state.node(node).map(|it| &it.description);
    let name = description.map_or_else(|| node.to_string(), |it| it.hostname.clone());
    if description.is_some_and(|it| it.is_witness) {
        return witness(&name);
    }
    ControlError::Unavailable(format!("node {name} is not available"))
}

/// [`send`] for a buffered request.
pub async fn open(
    control: &Control,
    node: NodeId,
    call: &Call,
) -> Result<Response<Incoming>, ControlError> {
    send(control, node, call.to_request()?).await
}

/// Sends a request to another node and parses its JSON response.
pub async fn call<T: DeserializeOwned>(
    control: &Control,
    node: NodeId,
    call: &Call,
) -> Result<T, ControlError> {
    json(open(control, node, call).await?).await
}

/// Reads JSON from one node; `None` if it fails or is slow.
pub async fn query_one<T: DeserializeOwned>(
    control: &Control,
    node: NodeId,
    path: &str,
) -> Option<T> {
    query_with(control, node, path, |body| serde_json::from_slice(body).ok()).await
}

/// [`query_one`] with another parser.
pub async fn query_with<T>(
    control: &Control,
    node: NodeId,
    path: &str,
    parse: fn(&[u8]) -> Option<T>,
) -> Option<T> {
    let query = async { success(open(control, node, &Call::get(path)).await?).await };
    let response = timeout(QUERY_TIMEOUT, query).await.ok().and_then(|body| parse(&body.ok()?));
    if response.is_none() {
        tracing::info!(%node, path, "a node did not respond");
    }
    response
}

/// The unread body of a successful response. An error response becomes an error with its status and
/// message.
pub async fn check(response: Response<Incoming>) -> Result<Incoming, ControlError> {
    let status = response.status();
    if status.is_success() {
        return Ok(response.into_body());
    }
    Err(match serde_json::from_slice(&buffer(response.into_body()).await?) {
        Ok(ErrorBody { message, location: Some(location), .. }) => {
            ControlError::Located { status, message, location }
        }
        Ok(ErrorBody { message, needs_force: true, .. }) => {
            ControlError::NeedsForce { status, message }
        }
        Ok(ErrorBody { message, .. }) => ControlError::Refused { status, message },
        Err(_) => ControlError::Refused { status, message: format!("the node returned {status}") },
    })
}

#[derive(Deserialize)]
struct ErrorBody {
    message: String,
    location: Option<Box<ErrorLocation>>,
    #[serde(default)]
    needs_force: bool,
}

/// [`check`], with the body buffered.
pub async fn success(response: Response<Incoming>) -> Result<Bytes, ControlError> {
    buffer(check(response).await?).await
}

async fn buffer(body: Incoming) -> Result<Bytes, ControlError> {
    let body = Limited::new(body, RESPONSE_BYTES).collect().await;
    Ok(body.map_err(|error| ControlError::internal(&*error))?.to_bytes())
}

/// Parses a successful response. An empty body is read as `null`.
pub async fn json<T: DeserializeOwned>(response: Response<Incoming>) -> Result<T, ControlError> {
    parse_json(&success(response).await?)
}

fn parse_json<T: DeserializeOwned>(body: &[u8]) -> Result<T, ControlError> {
    let body = if body.is_empty() { b"null".as_slice() } else { body };
    serde_json::from_slice(body).map_err(|error| ControlError::internal(&error))
}

fn forwarded_headers(headers: &HeaderMap, node: NodeId) -> HeaderMap {
    let mut forwarded = HeaderMap::new();
    for name in [
        header::CONTENT_TYPE,
        header::ACCEPT,
        header::RANGE,
        header::UPGRADE,
        header::USER_AGENT,
        header::SEC_WEBSOCKET_KEY,
        header::SEC_WEBSOCKET_PROTOCOL,
        READ_ONLY,
        VIEW,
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
