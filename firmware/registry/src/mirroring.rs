//! The pull-through mirror for other machines on the LAN. It fetches what no node has from upstream.
//!
//! Only port 7500 mirrors, and never a name whose first component exists in the cluster registry. A
//! pull of a deleted `team/web` must not get an unrelated image of that name from Docker Hub.

use std::time::Duration;

use axum::{
    body::Body,
    http::{Method, header, request::Parts},
    response::{IntoResponse, Response},
};
use bramble_api::Parameters;
use bramble_cluster::{ImageName, chain};
use bramble_control::Control;
use bramble_images::{ContentDigest, MirroredBlob};
use futures_util::stream;
use tokio::time::timeout;

use crate::{
    CONTENT_DIGEST,
    error::{Code, ErrorResponse},
    manifests,
};

/// The default upstream registry.
pub(super) const DOCKER_HUB: &str = "docker.io";
/// How long the upstream registry may take to resolve a name before the cluster's copy is served.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(15);

/// Marks a request that arrived on the mirror port.
#[derive(Debug, Clone, Copy)]
pub(crate) struct AsMirror;

/// The upstream registry's manifest, or the cluster's (`local`) if that registry fails.
pub(super) async fn manifest(
    control: &Control,
    repository: &str,
    reference: &str,
    parts: &Parts,
    local: Result<Response, ErrorResponse>,
) -> Result<Response, ErrorResponse> {
    let is_digest = reference.parse::<ContentDigest>().is_ok();
    if is_digest && local.is_ok() {
        return local;
    }
    let separator = if is_digest { '@' } else { ':' };
    let Some(name) = upstream_name(control, repository, &format!("{separator}{reference}"), parts)
    else {
        return local;
    };
    match timeout(RESOLVE_TIMEOUT, control.images.mirror_manifest(&name, None)).await {
        Ok(Ok(found)) => Ok(manifests::respond(found)),
        Ok(Err(error)) => {
            tracing::info!(%name, error = chain(&error), "the mirror failed to fetch a manifest");
            local.map_err(|refusal| ErrorResponse::new(refusal.code, chain(&error)))
        }
        Err(_) => local,
    }
}

/// A blob that no node has.
pub(super) async fn blob(
    control: &Control,
    repository: &str,
    digest: &ContentDigest,
    parts: &Parts,
) -> Option<Result<Response, ErrorResponse>> {
    let ContentDigest::Sha256(blob) = digest else { return None };
    let name = upstream_name(control, repository, "", parts)?;
    if parts.method != Method::GET {
        return None;
    }
    Some(match control.images.mirror_blob(&name, *blob, None).await {
        Ok(mirrored) => Ok(respond(mirrored, digest)),
        Err(error) => Err(ErrorResponse::new(Code::BlobUnknown, chain(&error))),
    })
}

/// Streams a blob as it arrives from upstream.
pub(super) fn respond(mut mirrored: MirroredBlob, digest: &ContentDigest) -> Response {
    let headers = [
        (header::CONTENT_TYPE, "application/octet-stream".to_owned()),
        (header::CONTENT_LENGTH, mirrored.size.to_string()),
        (CONTENT_DIGEST, digest.to_string()),
    ];
    let chunks = stream::poll_fn(move |context| mirrored.chunks.poll_recv(context));
    (headers, Body::from_stream(chunks)).into_response()
}

/// A repository's upstream name, if this node mirrors it.
fn upstream_name(
    control: &Control,
    repository: &str,
    reference: &str,
    parts: &Parts,
) -> Option<ImageName> {
    parts.extensions.get::<AsMirror>()?;
    let first = repository.split('/').next().unwrap_or_default();
    let own = ImageName::own(first, "latest").ok()?.repository().to_owned();
    let is_internal = |name: &String| {
        let rest = name.strip_prefix(&own);
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with([':', '/']))
    };
    let state = control.cluster.state();
    let local = control.images.list();
    let mut names = state.images().values().flat_map(|image| &image.names);
    if names.any(is_internal) || local.iter().flat_map(|image| &image.names).any(is_internal) {
        return None;
    }
    // containerd names the upstream registry in `ns`.
    let parameters = Parameters::of(&parts.uri);
    let registry = parameters.get("ns").unwrap_or(DOCKER_HUB);
    format!("{registry}/{repository}{reference}").parse().ok()
}

#[cfg(test)]
mod tests;
