//! Blobs on their way in: at once, in pieces, or as a stream.

use std::{sync::Arc, time::Duration};

use axum::{
    body::{Body, Bytes},
    http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header},
    response::{IntoResponse, Response},
};
use bramble_api::parameters::{Parameters, parameter};
use bramble_control::Control;
use bramble_images::{ContentDigest, Upload};
use futures_util::StreamExt;
use tokio::time::timeout;

use crate::{
    CONTENT_DIGEST,
    refusal::{Code, Refusal},
};

/// Names an upload, for those who do not read it in the location.
const UPLOAD_ID: HeaderName = HeaderName::from_static("docker-upload-uuid");
/// How long a client may be silent within a piece.
const SILENCE: Duration = Duration::from_secs(60);
/// Bytes that are written at a time: fewer would cost a thread's attention each.
const WRITE_BYTES: usize = 256 * 1_024;

/// `POST …/blobs/uploads/`: a blob is taken over from another repository, sent at once, or begun.
pub(super) async fn begin(
    control: &Arc<Control>,
    uploads: &Arc<super::uploads::Uploads>,
    repository: &str,
    parameters: &Parameters,
    body: Body,
) -> Result<Response, Refusal> {
    if let Some(digest) = parameter(parameters, "mount")
        && let Ok(digest) = digest.parse()
        && control.images.hold_blob(&digest)
    {
        return Ok(created(repository, &digest));
    }
    let id = uploads.begin(&control.images, repository).await?;
    if parameter(parameters, "digest").is_some() {
        return end(control, uploads, repository, &id, parameters, &HeaderMap::new(), body).await;
    }
    Ok(accepted(StatusCode::ACCEPTED, repository, &id, 0))
}

/// An upload that was begun: its next piece, its end, how far it is, or that it is given up.
pub(super) async fn go_on(
    control: &Arc<Control>,
    uploads: &Arc<super::uploads::Uploads>,
    (repository, id): (&str, &str),
    method: &Method,
    parameters: &Parameters,
    headers: &HeaderMap,
    body: Body,
) -> Result<Response, Refusal> {
    match *method {
        Method::PATCH => {
            let size = receive(uploads, repository, id, headers, body).await?;
            Ok(accepted(StatusCode::ACCEPTED, repository, id, size))
        }
        Method::PUT => end(control, uploads, repository, id, parameters, headers, body).await,
        Method::GET => {
            let upload = uploads.take(repository, id)?;
            let size = upload.size();
            uploads.give_back(id, upload);
            Ok(accepted(StatusCode::NO_CONTENT, repository, id, size))
        }
        Method::DELETE if uploads.end(repository, id) => Ok(StatusCode::NO_CONTENT.into_response()),
        Method::DELETE => Err(Refusal::new(Code::BlobUploadUnknown, "upload not found")),
        _ => {
            Err(Refusal::new(Code::Unsupported, "uploads support only PATCH, PUT, GET and DELETE"))
        }
    }
}

/// The last piece, if there is one more, and what the whole is called.
async fn end(
    control: &Arc<Control>,
    uploads: &Arc<super::uploads::Uploads>,
    repository: &str,
    id: &str,
    parameters: &Parameters,
    headers: &HeaderMap,
    body: Body,
) -> Result<Response, Refusal> {
    let digest = parameter(parameters, "digest").unwrap_or_default();
    let digest: ContentDigest =
        digest.parse().map_err(|error| Refusal::new(Code::DigestInvalid, error))?;
    receive(uploads, repository, id, headers, body).await?;
    let upload = uploads.take(repository, id)?;
    uploads.end(repository, id);
    control.images.end_upload(upload, digest.clone()).await?;
    Ok(created(repository, &digest))
}

/// Takes a piece; how much there is of the blob now. When the client is cut off, what came stays to be
/// gone on with.
async fn receive(
    uploads: &Arc<super::uploads::Uploads>,
    repository: &str,
    id: &str,
    headers: &HeaderMap,
    body: Body,
) -> Result<u64, Refusal> {
    let upload = uploads.take(repository, id)?;
    let size = upload.size();
    if begins_at(headers).is_some_and(|begin| begin != size) {
        uploads.give_back(id, upload);
        let message = format!("{size} bytes of this blob were received: resume from that offset");
        return Err(Refusal::new(Code::BlobUploadInvalid, message));
    }
    let (uploads, id) = (Arc::clone(uploads), id.to_owned());
    let repository = repository.to_owned();
    // By itself: whoever waits for the answer may be gone before the bytes are written.
    let received = bramble_threads::spawn(async move {
        match write(upload, body).await {
            Ok((upload, is_whole)) => {
                let size = upload.size();
                uploads.give_back(&id, upload);
                let cut = || {
                    Refusal::new(Code::Unknown, format!("upload interrupted after {size} bytes"))
                };
                if is_whole { Ok(size) } else { Err(cut()) }
            }
            Err(refusal) => {
                uploads.end(&repository, &id);
                Err(refusal)
            }
        }
    });
    received.await.map_err(|error| Refusal::new(Code::Unknown, error))?
}

/// Writes what comes; whether that was all that the client wanted to send.
async fn write(mut upload: Upload, body: Body) -> Result<(Upload, bool), Refusal> {
    let mut pieces = body.into_data_stream();
    let mut gathered: Vec<u8> = Vec::new();
    let is_whole = loop {
        match timeout(SILENCE, pieces.next()).await {
            Ok(Some(Ok(piece))) => gathered.extend_from_slice(&piece),
            Ok(None) => break true,
            Ok(Some(Err(_))) | Err(_) => break false,
        }
        if gathered.len() >= WRITE_BYTES {
            upload = upload.append(Bytes::from(std::mem::take(&mut gathered))).await?;
        }
    };
    if !gathered.is_empty() {
        upload = upload.append(Bytes::from(gathered)).await?;
    }
    Ok((upload, is_whole))
}

/// Where a piece begins, if its sender says so: `Content-Range: 0-1023`.
fn begins_at(headers: &HeaderMap) -> Option<u64> {
    let range = headers.get(header::CONTENT_RANGE)?.to_str().ok()?;
    let range = range.strip_prefix("bytes ").unwrap_or(range);
    // What cannot be read is at no place of the blob.
    Some(range.split_once('-').and_then(|(begin, _)| begin.parse().ok()).unwrap_or(u64::MAX))
}

fn accepted(status: StatusCode, repository: &str, id: &str, size: u64) -> Response {
    let location = format!("/v2/{repository}/blobs/uploads/{id}");
    // The specification's way to say how many bytes are here; it has none to say that there is none.
    let range = format!("0-{}", size.saturating_sub(1));
    let id = HeaderValue::from_str(id).unwrap_or_else(|_| HeaderValue::from_static(""));
    (status, [(header::LOCATION, location), (header::RANGE, range)], [(UPLOAD_ID, id)])
        .into_response()
}

fn created(repository: &str, digest: &ContentDigest) -> Response {
    let location = format!("/v2/{repository}/blobs/{digest}");
    let headers = [(header::LOCATION, location), (CONTENT_DIGEST, digest.to_string())];
    (StatusCode::CREATED, headers).into_response()
}
