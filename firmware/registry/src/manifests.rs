//! Serves, stores and deletes manifests.

use axum::{
    body::{Body, Bytes},
    http::{HeaderName, HeaderValue, StatusCode, header, request::Parts},
    response::{IntoResponse, Response},
};
use bramble_api::Parameters;
use bramble_control::{Control, peer::Call};
use bramble_images::{ContentDigest, FoundManifest, PushManifestError, PushedManifest};

use crate::{
    CONTENT_DIGEST, NAMED_AT,
    error::{Code, ErrorResponse},
    peers::{self, fetch_blob, from, from_all, from_any, newest},
};

/// The size limit of a manifest: the minimum that the specification requires.
const MANIFEST_BYTES: usize = 4 << 20;
/// Confirms to the client that a pushed manifest's subject was recorded.
const SUBJECT: HeaderName = HeaderName::from_static("oci-subject");
/// The tags of a manifest that was pushed by digest.
const TAG: HeaderName = HeaderName::from_static("oci-tag");

/// `GET …/manifests/<tag or digest>`, from the node that set the tag last.
pub(super) async fn get(
    control: &Control,
    repository: &str,
    reference: &str,
    parts: &Parts,
) -> Result<Response, ErrorResponse> {
    let (found, call) =
        (control.images.manifest(repository, reference).await?, Call::from_parts(parts));
    if reference.parse::<ContentDigest>().is_err() {
        let local = found.as_ref().map(|found| found.named_at.as_millis());
        let newest =
            newest(control, &call).await.filter(|(at, _)| local.is_none_or(|local| *at > local));
        if let Some((_, node)) = newest
            && let Some(response) = from(control, node, &call).await
        {
            return Ok(response);
        }
    }
    if let Some(found) = found {
        return Ok(respond(found));
    }
    let unknown =
        || ErrorResponse::new(Code::ManifestUnknown, format!("{repository}:{reference} not found"));
    from_any(control, &call).await.ok_or_else(unknown)
}

pub(super) fn respond(found: FoundManifest) -> Response {
    let FoundManifest { digest, media_type, bytes, named_at } = found;
    let headers = [
        (header::CONTENT_TYPE, media_type),
        (CONTENT_DIGEST, digest.to_string()),
        (NAMED_AT, named_at.as_millis().to_string()),
    ];
    (headers, bytes).into_response()
}

/// Reads a pushed manifest.
pub(super) async fn read(body: Body) -> Result<Bytes, ErrorResponse> {
    axum::body::to_bytes(body, MANIFEST_BYTES).await.map_err(|_| {
        let message = format!("the manifest is incomplete or longer than {MANIFEST_BYTES} bytes");
        ErrorResponse::new(Code::SizeInvalid, message)
    })
}

/// `PUT …/manifests/<tag or digest>`
pub(super) async fn put(
    control: &Control,
    repository: &str,
    reference: &str,
    parts: &Parts,
    body: Body,
) -> Result<Response, ErrorResponse> {
    let bytes = read(body).await?;
    let digest = if reference.contains(':') {
        Some(reference.parse().map_err(|error| ErrorResponse::new(Code::DigestInvalid, error))?)
    } else {
        None
    };
    let tags: Vec<String> = match &digest {
        Some(_) => Parameters::of(&parts.uri).all("tag"),
        None => vec![reference.to_owned()],
    };
    let push = || control.images.push_manifest(repository, &tags, digest.clone(), bytes.to_vec());
    let mut pushed = push().await;
    if let Err(PushManifestError::Missing { blobs }) = &pushed {
        // The client did not send them because another node has them.
        let mut has_all = true;
        for blob in blobs {
            has_all = has_all && fetch_blob(control, repository, blob).await.is_some();
        }
        if has_all {
            pushed = push().await;
        }
    }
    let PushedManifest { digest, subject, load_error } = pushed?;
    control.node.images_listed().await;
    let location = format!("/v2/{repository}/manifests/{digest}");
    let headers = [(header::LOCATION, location), (CONTENT_DIGEST, digest.to_string())];
    let mut response = (StatusCode::CREATED, headers).into_response();
    let mut add = |name: HeaderName, value: String| {
        if let Ok(value) = HeaderValue::from_str(&value) {
            response.headers_mut().append(name, value);
        }
    };
    if let Some(subject) = subject {
        add(SUBJECT, subject);
    }
    if let Some(load_error) = load_error {
        let load_error = load_error.replace(['"', '\\'], "'");
        add(header::WARNING, format!("299 - \"no node can run this image: {load_error}\""));
    }
    if reference.contains(':') {
        tags.into_iter().for_each(|tag| add(TAG, tag));
    }
    Ok(response)
}

/// `DELETE …/manifests/<tag or digest>`, on all nodes.
pub(super) async fn delete(
    control: &Control,
    repository: &str,
    reference: &str,
    parts: &Parts,
) -> Result<Response, ErrorResponse> {
    let mut existed = control.images.delete_manifest(repository, reference).await?;
    let call = Call::from_parts(parts);
    let responses = from_all(control, &call).await;
    let warnings = peers::warnings(control, &call, &responses);
    for (node, response) in responses {
        existed |= response.status().is_success();
        if !response.status().is_success() && response.status() != StatusCode::NOT_FOUND {
            tracing::warn!(%node, repository, reference, "failed to delete a manifest on a node");
        }
    }
    if !existed {
        let message = format!("{repository}:{reference} not found");
        return Ok((warnings, ErrorResponse::new(Code::ManifestUnknown, message)).into_response());
    }
    control.node.images_listed().await;
    Ok((StatusCode::ACCEPTED, warnings).into_response())
}
