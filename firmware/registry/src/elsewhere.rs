//! What other boards have: whoever asks one board of the registry asks all.

use std::time::Duration;

use axum::{
    body::Body,
    http::{HeaderMap, Method, Request, StatusCode, header, request::Parts},
    response::Response,
};
use bramble_cluster::NodeId;
use bramble_control::{
    Control,
    peer::{self, FORWARDED, others},
};
use bramble_images::ContentDigest;
use futures_util::future::join_all;
use tokio::time::sleep;

use crate::NAMED_AT;

/// How long a node may take to start its response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);

/// Whether another board asks: then this one speaks for itself alone.
pub(super) fn is_between_boards(headers: &HeaderMap) -> bool {
    headers.contains_key(FORWARDED)
}

/// The answer of the first of the other boards that has what a request is about.
pub(super) async fn from_another(control: &Control, parts: &Parts) -> Option<Response> {
    if is_between_boards(&parts.headers) {
        return None;
    }
    for node in others(control) {
        if let Some(answer) = from(control, node, parts).await {
            return Some(answer);
        }
    }
    None
}

/// A board's answer, if it has what the request is about.
pub(super) async fn from(control: &Control, node: NodeId, parts: &Parts) -> Option<Response> {
    let answer = send(control, node, parts).await?;
    (answer.status().is_success() || answer.status() == StatusCode::RANGE_NOT_SATISFIABLE)
        .then_some(answer)
}

/// What the other boards answer to the same request; those that do not are left out.
pub(super) async fn from_all(control: &Control, parts: &Parts) -> Vec<(NodeId, Response)> {
    if is_between_boards(&parts.headers) {
        return Vec::new();
    }
    let query = |node| async move { Some((node, send(control, node, parts).await?)) };
    join_all(others(control).into_iter().map(query)).await.into_iter().flatten().collect()
}

/// The board where a tag was given last, and when that was.
pub(super) async fn newest(control: &Control, parts: &Parts) -> Option<(u64, NodeId)> {
    let mut look = parts.clone();
    look.method = Method::HEAD;
    let answers = from_all(control, &look).await;
    let answers = answers.iter().filter(|(_, answer)| answer.status().is_success());
    let named = answers.filter_map(|(node, answer)| {
        let at = answer.headers().get(NAMED_AT)?.to_str().ok()?.parse().ok()?;
        Some((at, *node))
    });
    named.max()
}

/// Brings a blob here that another board has; whether it is here then.
pub(super) async fn bring(control: &Control, repository: &str, digest: &ContentDigest) -> bool {
    let path = format!("/v2/{repository}/blobs/{digest}");
    let request = Request::get(path).header(header::HOST, "bramble").body(());
    let Ok((parts, ())) = request.map(Request::into_parts) else { return false };
    let Some(answer) = from_another(control, &parts).await else { return false };
    let Ok(mut upload) = control.images.begin_upload().await else { return false };
    let mut pieces = answer.into_body().into_data_stream();
    while let Some(piece) = futures_util::StreamExt::next(&mut pieces).await {
        let Ok(piece) = piece else { return false };
        match upload.append(piece).await {
            Ok(more) => upload = more,
            Err(_) => return false,
        }
    }
    control.images.end_upload(upload, digest.clone()).await.is_ok()
}

/// Repeats a request, without its body, on another node; `None` if that fails or is slow.
async fn send(control: &Control, node: NodeId, parts: &Parts) -> Option<Response> {
    let mut request = Request::new(peer::full_body(""));
    *request.method_mut() = parts.method.clone();
    *request.uri_mut() = parts.uri.clone();
    request.headers_mut().clone_from(&parts.headers);
    let response = peer::try_send(control, node, request, sleep(RESPONSE_TIMEOUT)).await;
    Some(response.ok()?.map(Body::new))
}
