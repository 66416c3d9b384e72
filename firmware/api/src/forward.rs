//! Forwards a client's request to another node, and its response back.

use axum::{
    body::Body,
    extract::{FromRequestParts, Path, Request},
    http::{Method, StatusCode, request::Parts},
    middleware::Next,
    response::Response,
};
use bramble_cluster::NodeId;
use bramble_control::{
    Control, ControlError, containers,
    exec::record,
    peer::{self, FORWARDED},
};
use http_body_util::BodyExt;

use crate::{hijack, parameters::Parameters, routes::Target};

/// Routes a request to the node that it names, or that has its container or exec.
pub(crate) async fn handle(
    control: &Control,
    target: Target,
    request: Request,
    next: Next,
) -> Result<Response, ControlError> {
    let (mut parts, body) = request.into_parts();
    let is_forwarded = parts.headers.contains_key(FORWARDED);
    let parameters = Parameters::of(&parts.uri);
    let segments = Path::<Vec<String>>::from_request_parts(&mut parts, &()).await.ok();
    let id = segments.and_then(|Path(segments)| segments.into_iter().next());
    let node = match (target, parameters.get("node")) {
        (Target::Container | Target::Exec, _) if is_forwarded => None,
        (Target::Exec, _) => id.as_deref().and_then(record::node),
        (_, Some(name)) => Some(peer::find_node(control, name)?),
        (Target::Container, None) => {
            let name = id.as_deref().unwrap_or_else(|| parameters.text("container"));
            match containers::locate(control, name).await {
                // `docker rm --force` takes status 404 for success.
                Err(ControlError::Missing(message))
                    if parts.method == Method::DELETE && containers::is_known(control, name) =>
                {
                    return Err(ControlError::Unavailable(message));
                }
                located => located?,
            }
        }
        (_, None) => None,
    };
    match node.filter(|node| *node != control.cluster.node) {
        None => Ok(next.run(Request::from_parts(parts, body)).await),
        Some(_) if is_forwarded => Err(ControlError::Misdirected),
        Some(node) => to(control, node, parts, body).await,
    }
}

/// Forwards a request, streaming both bodies. An upgraded connection is bridged.
async fn to(
    control: &Control,
    node: NodeId,
    parts: Parts,
    body: Body,
) -> Result<Response, ControlError> {
    let mut request = Request::new(body.map_err(std::io::Error::other).boxed_unsync());
    *request.method_mut() = parts.method.clone();
    *request.uri_mut() = parts.uri.clone();
    request.headers_mut().clone_from(&parts.headers);
    let response = peer::send(control, node, request).await?;
    Ok(match response.status() {
        StatusCode::SWITCHING_PROTOCOLS => {
            hijack::proxy_upgraded(Request::from_parts(parts, Body::empty()), response).await
        }
        _ => response.map(Body::new),
    })
}
