//! The board as a mirror, for other machines of the home: what no board has comes from its own registry.
//!
//! Only port 7500 does so, and never for a name whose first part the cluster's own registry has: whoever
//! asks for `team/web` after it was deleted must not get what a stranger calls so at Docker Hub.

use std::time::Duration;

use axum::{
    body::Body,
    http::{Method, header, request::Parts},
    response::{IntoResponse, Response},
};
use bramble_api::parameters::{Parameters, parameter};
use bramble_cluster::{ImageName, chain};
use bramble_control::Control;
use bramble_images::ContentDigest;
use futures_util::stream;
use tokio::time::timeout;

use crate::{
    CONTENT_DIGEST, manifests,
    refusal::{Code, Refusal},
};

/// The registry that clients mean who name none.
const DOCKER_HUB: &str = "docker.io";
/// How long a registry may take to say what a name means; what is here serves then.
const PATIENCE: Duration = Duration::from_secs(15);

/// Among a request's extensions: it came to the port where the board is a mirror.
#[derive(Debug, Clone, Copy)]
pub(crate) struct AsMirror;

/// A manifest, which is as new as its registry has it, if that answers.
pub(super) async fn manifest(
    control: &Control,
    repository: &str,
    reference: &str,
    parts: &Parts,
    here: Result<Response, Refusal>,
) -> Result<Response, Refusal> {
    let is_fixed = reference.parse::<ContentDigest>().is_ok();
    if is_fixed && here.is_ok() {
        return here;
    }
    let separator = if is_fixed { '@' } else { ':' };
    let Some(name) = far_name(control, repository, &format!("{separator}{reference}"), parts)
    else {
        return here;
    };
    match timeout(PATIENCE, control.images.mirror_manifest(&name)).await {
        Ok(Ok(found)) => Ok(manifests::answer(found)),
        Ok(Err(error)) => {
            tracing::info!(%name, error = chain(&error), "the mirror failed to fetch a manifest");
            here.map_err(|refusal| Refusal::new(refusal.code, chain(&error)))
        }
        Err(_) => here,
    }
}

/// A blob that no board has.
pub(super) async fn blob(
    control: &Control,
    repository: &str,
    digest: &ContentDigest,
    parts: &Parts,
) -> Option<Result<Response, Refusal>> {
    let ContentDigest::Short(blob) = digest else { return None };
    let name = far_name(control, repository, "", parts)?;
    if parts.method != Method::GET {
        return None;
    }
    let given = control.images.mirror_blob(&name, *blob).await;
    Some(match given {
        Ok(mut given) => {
            let headers = [
                (header::CONTENT_TYPE, "application/octet-stream".to_owned()),
                (header::CONTENT_LENGTH, given.size.to_string()),
                (CONTENT_DIGEST, digest.to_string()),
            ];
            let pieces = stream::poll_fn(move |context| given.pieces.poll_recv(context));
            Ok((headers, Body::from_stream(pieces)).into_response())
        }
        Err(error) => Err(Refusal::new(Code::BlobUnknown, chain(&error))),
    })
}

/// What a repository is called at its own registry, if this board is a mirror for it.
fn far_name(
    control: &Control,
    repository: &str,
    reference: &str,
    parts: &Parts,
) -> Option<ImageName> {
    parts.extensions.get::<AsMirror>()?;
    let first = repository.split('/').next().unwrap_or_default();
    let own = ImageName::own(first, "latest").ok()?.repository().to_owned();
    let is_ours = |name: &String| {
        let rest = name.strip_prefix(&own);
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with([':', '/']))
    };
    let state = control.cluster.state();
    let here = control.images.list();
    let mut names = state.images().values().flat_map(|image| &image.names);
    if names.any(is_ours) || here.iter().flat_map(|image| &image.names).any(is_ours) {
        return None;
    }
    // containerd says whose mirror it takes the board for.
    let parameters = Parameters::try_from_uri(&parts.uri).unwrap_or_default();
    let registry = parameter(&parameters, "ns").unwrap_or(DOCKER_HUB);
    format!("{registry}/{repository}{reference}").parse().ok()
}

#[cfg(test)]
mod tests;
