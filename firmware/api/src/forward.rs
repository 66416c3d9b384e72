//! Forwards a client's request to another node, and its response back.

use axum::{
    body::Body,
    extract::Request,
    http::{Method, StatusCode, Uri, request::Parts},
    middleware::Next,
    response::Response,
};
use bramble_cluster::NodeId;
use bramble_control::{
    Control, ControlError,
    peer::{self, Call, FORWARDED},
};
use http_body_util::BodyExt;

use crate::{
    hijack,
    parameters::{Parameters, parameter},
};

/// Routes a request to the node that `?node=` names.
pub(crate) async fn answer(
    control: &Control,
    request: Request,
    next: Next,
) -> Result<Response, ControlError> {
    let parameters = Parameters::try_from_uri(request.uri()).unwrap_or_default();
    let node = parameter(&parameters, "node").map(|name| peer::find_node(control, name));
    match node.transpose()?.filter(|node| *node != control.cluster.node) {
        None => Ok(next.run(request).await),
        Some(_) if request.headers().contains_key(FORWARDED) => Err(ControlError::Misdirected),
        Some(node) => to(control, node, request).await,
    }
}

/// Whether a request has a `node` parameter.
pub(crate) fn names_a_board(request: &Request) -> bool {
    let parameters = Parameters::try_from_uri(request.uri()).unwrap_or_default();
    parameter(&parameters, "node").is_some()
}

/// Forwards a request, streaming both bodies. An upgraded connection is bridged.
pub(crate) async fn to(
    control: &Control,
    node: NodeId,
    request: Request,
) -> Result<Response, ControlError> {
    let (parts, body) = request.into_parts();
    let response = peer::send(control, node, outgoing(&parts, body)).await?;
    Ok(match response.status() {
        StatusCode::SWITCHING_PROTOCOLS => {
            hijack::pass_on(Request::from_parts(parts, Body::empty()), response).await
        }
        _ => response.map(Body::new),
    })
}

fn outgoing(parts: &Parts, body: Body) -> Request<peer::Body> {
    let mut request = Request::new(body.map_err(Into::into).boxed_unsync());
    *request.method_mut() = parts.method.clone();
    *request.uri_mut() = parts.uri.clone();
    request.headers_mut().clone_from(&parts.headers);
    request
}

/// [`peer::open`] for a `GET`, with axum's types.
pub(crate) async fn fetch(
    control: &Control,
    node: NodeId,
    uri: Uri,
) -> Result<Response, ControlError> {
    send(control, node, Method::GET, &uri.to_string()).await
}

/// [`peer::open`] with axum's types.
pub(crate) async fn send(
    control: &Control,
    node: NodeId,
    method: Method,
    path: &str,
) -> Result<Response, ControlError> {
    Ok(peer::open(control, node, &Call::new(method, path)).await?.map(Body::new))
}
