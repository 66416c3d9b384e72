//! Manifests: given, taken, and taken out.

use std::sync::Arc;

use axum::{
    body::Body,
    http::{HeaderName, HeaderValue, StatusCode, header, request::Parts},
    response::{IntoResponse, Response},
};
use bramble_control::Control;
use bramble_images::{ContentDigest, FoundManifest, PushManifestError, PushedManifest};

use crate::{
    CONTENT_DIGEST, NAMED_AT,
    elsewhere::{bring, from, from_all, from_another, newest},
    refusal::{Code, Refusal},
};

/// Bytes of a manifest, at most: what every registry takes.
const MANIFEST_BYTES: usize = 4 << 20;
/// Names the manifest that the pushed one says something of: so the client knows that it was noted.
const SUBJECT: HeaderName = HeaderName::from_static("oci-subject");
/// Names the tags that a manifest pushed by its digest got.
const TAG: HeaderName = HeaderName::from_static("oci-tag");

/// `GET …/manifests/<tag or digest>`, from the board where the tag was given last.
pub(super) async fn give(
    control: &Arc<Control>,
    repository: &str,
    reference: &str,
    parts: &Parts,
) -> Result<Response, Refusal> {
    let found = control.images.manifest(repository, reference).await?;
    if reference.parse::<ContentDigest>().is_err() {
        let here = found.as_ref().map(|found| found.named_at.as_millis());
        let newest =
            newest(control, parts).await.filter(|(at, _)| here.is_none_or(|here| *at > here));
        if let Some((_, node)) = newest
            && let Some(answer) = from(control, node, parts).await
        {
            return Ok(answer);
        }
    }
    if let Some(found) = found {
        return Ok(answer(found));
    }
    let unknown =
        || Refusal::new(Code::ManifestUnknown, format!("{repository}:{reference} not found"));
    from_another(control, parts).await.ok_or_else(unknown)
}

pub(super) fn answer(found: FoundManifest) -> Response {
    let FoundManifest { digest, media_type, bytes, named_at } = found;
    let headers = [
        (header::CONTENT_TYPE, media_type),
        (CONTENT_DIGEST, digest.to_string()),
        (NAMED_AT, named_at.as_millis().to_string()),
    ];
    (headers, bytes).into_response()
}

/// `PUT …/manifests/<tag or digest>`
pub(super) async fn take(
    control: &Arc<Control>,
    repository: &str,
    reference: &str,
    parts: &Parts,
    body: Body,
) -> Result<Response, Refusal> {
    let bytes = axum::body::to_bytes(body, MANIFEST_BYTES).await.map_err(|_| {
        let message = format!("the manifest is incomplete or longer than {MANIFEST_BYTES} bytes");
        Refusal::new(Code::SizeInvalid, message)
    })?;
    let digest = if reference.contains(':') {
        Some(reference.parse().map_err(|error| Refusal::new(Code::DigestInvalid, error))?)
    } else {
        None
    };
    let tags: Vec<String> = match &digest {
        Some(_) => {
            let query = parts.uri.query().unwrap_or_default().as_bytes();
            let tags = form_urlencoded::parse(query).filter(|(key, _)| key == "tag");
            tags.map(|(_, tag)| tag.into_owned()).collect()
        }
        None => vec![reference.to_owned()],
    };
    let push = || control.images.push_manifest(repository, &tags, digest.clone(), bytes.to_vec());
    let mut pushed = push().await;
    if let Err(PushManifestError::Missing { blobs }) = &pushed {
        // The client did not send them because another board has them.
        let mut is_all_here = true;
        for blob in blobs {
            is_all_here = is_all_here && bring(control, repository, blob).await;
        }
        if is_all_here {
            pushed = push().await;
        }
    }
    let PushedManifest { digest, subject, flaw } = pushed?;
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
    if let Some(flaw) = flaw {
        let flaw = flaw.replace(['"', '\\'], "'");
        add(header::WARNING, format!("299 - \"no node can run this image: {flaw}\""));
    }
    if reference.contains(':') {
        tags.into_iter().for_each(|tag| add(TAG, tag));
    }
    Ok(response)
}

/// `DELETE …/manifests/<tag or digest>`, on all boards.
pub(super) async fn take_out(
    control: &Arc<Control>,
    repository: &str,
    reference: &str,
    parts: &Parts,
) -> Result<Response, Refusal> {
    let mut was_there = control.images.unlist(repository, reference).await?;
    for (node, answer) in from_all(control, parts).await {
        was_there |= answer.status().is_success();
        if !answer.status().is_success() && answer.status() != StatusCode::NOT_FOUND {
            tracing::warn!(%node, repository, reference, "failed to delete a manifest on a node");
        }
    }
    if !was_there {
        let message = format!("{repository}:{reference} not found");
        return Err(Refusal::new(Code::ManifestUnknown, message));
    }
    control.node.images_listed().await;
    Ok(StatusCode::ACCEPTED.into_response())
}
