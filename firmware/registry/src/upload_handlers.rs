//! Receives blobs: monolithic, chunked or streamed.

use std::time::Duration;

use axum::{
    body::{Body, Bytes},
    http::{HeaderMap, HeaderName, Method, StatusCode, header, request::Parts},
    response::{IntoResponse, Response},
};
use bramble_api::Parameters;
use bramble_control::Control;
use bramble_images::{ContentDigest, Upload};
use futures_util::StreamExt;
use tokio::time::timeout;

use crate::{
    CONTENT_DIGEST,
    error::{Code, ErrorResponse},
    uploads::Uploads,
};

/// An upload's ID, for clients that do not take it from `Location`.
const UPLOAD_ID: HeaderName = HeaderName::from_static("docker-upload-uuid");
/// How long a client may stall within a chunk.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// The size of one write, each of which is handed to a blocking thread.
const WRITE_BYTES: usize = 256 * 1_024;

/// `POST …/blobs/uploads/`: mounts a blob from another repository, receives it whole, or starts an upload.
pub(super) async fn begin(
    control: &Control,
    uploads: &Uploads,
    repository: &str,
    parameters: &Parameters,
    body: Body,
) -> Result<Response, ErrorResponse> {
    if let Some(digest) = parameters.get("mount")
        && let Ok(digest) = digest.parse()
        && control.images.retain_blob(&digest)
    {
        return Ok(created(repository, &digest));
    }
    let id = uploads.begin(&control.images, repository).await?;
    if parameters.get("digest").is_some() {
        return finish(control, uploads, repository, &id, parameters, &HeaderMap::new(), body)
            .await;
    }
    Ok(accepted(StatusCode::ACCEPTED, repository, &id, 0))
}

/// Continues, finishes, inspects or cancels an upload.
pub(super) async fn resume(
    control: &Control,
    uploads: &Uploads,
    repository: &str,
    id: &str,
    parts: &Parts,
    body: Body,
) -> Result<Response, ErrorResponse> {
    let (parameters, headers) = (&Parameters::of(&parts.uri), &parts.headers);
    match parts.method {
        Method::PATCH => {
            let size = receive(uploads, repository, id, headers, body).await?;
            Ok(accepted(StatusCode::ACCEPTED, repository, id, size))
        }
        Method::PUT => finish(control, uploads, repository, id, parameters, headers, body).await,
        Method::GET => {
            let upload = uploads.take(repository, id)?;
            let size = upload.size();
            uploads.release(id, upload);
            Ok(accepted(StatusCode::NO_CONTENT, repository, id, size))
        }
        Method::DELETE if uploads.remove(repository, id) => {
            Ok(StatusCode::NO_CONTENT.into_response())
        }
        Method::DELETE => Err(ErrorResponse::new(Code::BlobUploadUnknown, "upload not found")),
        _ => Err(ErrorResponse::new(
            Code::Unsupported,
            "uploads support only PATCH, PUT, GET and DELETE",
        )),
    }
}

/// Receives the last chunk, if any, and verifies the blob's digest.
async fn finish(
    control: &Control,
    uploads: &Uploads,
    repository: &str,
    id: &str,
    parameters: &Parameters,
    headers: &HeaderMap,
    body: Body,
) -> Result<Response, ErrorResponse> {
    let digest = parameters.text("digest");
    let digest: ContentDigest =
        digest.parse().map_err(|error| ErrorResponse::new(Code::DigestInvalid, error))?;
    receive(uploads, repository, id, headers, body).await?;
    let upload = uploads.take(repository, id)?;
    uploads.remove(repository, id);
    control.images.finish_upload(upload, digest.clone()).await?;
    Ok(created(repository, &digest))
}

/// Receives a chunk, and returns the upload's size. An interrupted upload can be resumed.
async fn receive(
    uploads: &Uploads,
    repository: &str,
    id: &str,
    headers: &HeaderMap,
    body: Body,
) -> Result<u64, ErrorResponse> {
    let upload = uploads.take(repository, id)?;
    let size = upload.size();
    if offset(headers).is_some_and(|begin| begin != size) {
        uploads.release(id, upload);
        let message = format!("{size} bytes of this blob were received: resume from that offset");
        return Err(ErrorResponse::new(Code::BlobUploadInvalid, message));
    }
    let (uploads, id) = (uploads.clone(), id.to_owned());
    let repository = repository.to_owned();
    // The write finishes even if the client disconnects.
    let received = bramble_threads::spawn(async move {
        match write(upload, body).await {
            Ok((upload, is_complete)) => {
                let size = upload.size();
                uploads.release(&id, upload);
                let interrupted = || {
                    ErrorResponse::new(
                        Code::Unknown,
                        format!("upload interrupted after {size} bytes"),
                    )
                };
                if is_complete { Ok(size) } else { Err(interrupted()) }
            }
            Err(error) => {
                uploads.remove(&repository, &id);
                Err(error)
            }
        }
    });
    received.await.map_err(|error| ErrorResponse::new(Code::Unknown, error))?
}

/// Appends a body to an upload, and returns whether the body was complete.
async fn write(mut upload: Upload, body: Body) -> Result<(Upload, bool), ErrorResponse> {
    let mut chunks = body.into_data_stream();
    let mut buffer: Vec<u8> = Vec::new();
    let is_complete = loop {
        match timeout(IDLE_TIMEOUT, chunks.next()).await {
            Ok(Some(Ok(chunk))) => buffer.extend_from_slice(&chunk),
            Ok(None) => break true,
            Ok(Some(Err(_))) | Err(_) => break false,
        }
        if buffer.len() >= WRITE_BYTES {
            upload = upload.append(Bytes::from(std::mem::take(&mut buffer))).await?;
        }
    };
    if !buffer.is_empty() {
        upload = upload.append(Bytes::from(buffer)).await?;
    }
    Ok((upload, is_complete))
}

/// A chunk's offset, if the client sends one: `Content-Range: 0-1023`.
fn offset(headers: &HeaderMap) -> Option<u64> {
    let range = headers.get(header::CONTENT_RANGE)?.to_str().ok()?;
    let range = range.strip_prefix("bytes ").unwrap_or(range);
    // An invalid range matches no offset.
    Some(range.split_once('-').and_then(|(begin, _)| begin.parse().ok()).unwrap_or(u64::MAX))
}

fn accepted(status: StatusCode, repository: &str, id: &str, size: u64) -> Response {
    let location = format!("/v2/{repository}/blobs/uploads/{id}");
    // The specification's inclusive range cannot express an empty upload.
    let range = format!("0-{}", size.saturating_sub(1));
    let headers =
        [(header::LOCATION, location), (header::RANGE, range), (UPLOAD_ID, id.to_owned())];
    (status, headers).into_response()
}

fn created(repository: &str, digest: &ContentDigest) -> Response {
    let location = format!("/v2/{repository}/blobs/{digest}");
    let headers = [(header::LOCATION, location), (CONTENT_DIGEST, digest.to_string())];
    (StatusCode::CREATED, headers).into_response()
}
