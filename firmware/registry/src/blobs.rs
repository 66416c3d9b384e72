//! Serves blobs.

use axum::{
    body::Body,
    http::{HeaderMap, Method, StatusCode, header, request::Parts},
    response::{IntoResponse, Response},
};
use bramble_control::{Control, ControlError, images::stack_files, peer::Call};
use bramble_images::{BlobError, ContentDigest};
use tokio::io::AsyncReadExt;
use tokio_util::io::ReaderStream;

use crate::{
    CONTENT_DIGEST,
    error::{Code, ErrorResponse},
    peers,
};

/// The size of one read.
const CHUNK_BYTES: usize = 128 * 1_024;

/// The requested part of a blob.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Range {
    Whole,
    /// The first and last byte, inclusive.
    Part(u64, u64),
    /// The range is not satisfiable.
    Unsatisfiable,
}

/// `GET …/blobs/<digest>`, from this node.
pub(super) async fn get(
    control: &Control,
    digest: &ContentDigest,
    headers: &HeaderMap,
) -> Result<Response, ErrorResponse> {
    let (_, size) = match control.images.open_blob(digest, 0).await {
        Err(BlobError::Missing { .. }) => {
            return Err(ErrorResponse::new(Code::BlobUnknown, format!("{digest} not found")));
        }
        opened => opened?,
    };
    let requested = headers.get(header::RANGE).and_then(|range| range.to_str().ok());
    let (status, offset, length, range) = match range(requested, size) {
        Range::Whole => (StatusCode::OK, 0, size, None),
        Range::Part(first, last) => {
            let range = format!("bytes {first}-{last}/{size}");
            (StatusCode::PARTIAL_CONTENT, first, last - first + 1, Some(range))
        }
        Range::Unsatisfiable => {
            let range = [(header::CONTENT_RANGE, format!("bytes */{size}"))];
            return Ok((StatusCode::RANGE_NOT_SATISFIABLE, range).into_response());
        }
    };
    let (file, _) = control.images.open_blob(digest, offset).await?;
    let content = tokio::fs::File::from_std(file).take(length);
    let body = Body::from_stream(ReaderStream::with_capacity(content, CHUNK_BYTES));
    let headers = [
        (header::CONTENT_TYPE, "application/octet-stream".to_owned()),
        (header::CONTENT_LENGTH, length.to_string()),
        (header::ACCEPT_RANGES, "bytes".to_owned()),
        (CONTENT_DIGEST, digest.to_string()),
    ];
    let range = range.map(|range| [(header::CONTENT_RANGE, range)]);
    Ok((status, headers, range, body).into_response())
}

/// Fails if a blob holds a stack's files, which read-only credentials must not pull.
pub(super) async fn refuse_stack_files(
    control: &Control,
    digest: &ContentDigest,
    parts: &Parts,
) -> Result<(), ErrorResponse> {
    let deny = |error: ControlError| ErrorResponse::new(Code::Denied, error);
    stack_files::refuse_blob(control, digest).await.map_err(deny)?;
    if control.images.open_blob(digest, 0).await.is_ok() {
        return Ok(());
    }
    // Another node's refusal must not look like a missing blob, which the mirror would fetch.
    let call = Call { method: Method::HEAD, ..Call::from_parts(parts) };
    let responses = peers::from_all(control, &call).await;
    if responses.iter().any(|(_, response)| response.status() == StatusCode::FORBIDDEN) {
        return Err(deny(stack_files::refusal(&digest.to_string())));
    }
    Ok(())
}

/// Parses a `Range` header. One with several ranges or another unit is ignored.
fn range(requested: Option<&str>, size: u64) -> Range {
    let parts = requested.and_then(|requested| requested.strip_prefix("bytes=")?.split_once('-'));
    let Some((first, last)) = parts else { return Range::Whole };
    let (first, last) = match (first.trim().parse::<u64>(), last.trim()) {
        (Ok(first), "") => (first, size.saturating_sub(1)),
        (Ok(first), last) => match last.parse::<u64>() {
            Ok(last) => (first, last.min(size.saturating_sub(1))),
            Err(_) => return Range::Whole,
        },
        (Err(_), last) => match last.parse::<u64>() {
            Ok(count) if first.is_empty() && count > 0 => {
                (size.saturating_sub(count), size.saturating_sub(1))
            }
            _ => return Range::Whole,
        },
    };
    if first >= size || last < first { Range::Unsatisfiable } else { Range::Part(first, last) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn range_headers_are_parsed() {
        for (text, expected) in [
            ("bytes=500-1499", Range::Part(500, 1_499)),
            ("bytes=500-", Range::Part(500, 2_047)),
            ("bytes=-500", Range::Part(1_548, 2_047)),
            ("bytes=2000-5000", Range::Part(2_000, 2_047)),
            ("bytes=500-0", Range::Unsatisfiable),
            ("bytes=5000-10000", Range::Unsatisfiable),
            ("bytes=0-1,5-6", Range::Whole),
            ("lines=1-2", Range::Whole),
            ("bytes=x-", Range::Whole),
        ] {
            assert_eq!(range(Some(text), 2_048), expected, "{text}");
        }
        assert_eq!(range(None, 0), Range::Whole);
        assert_eq!(range(Some("bytes=0-"), 0), Range::Unsatisfiable);
    }
}
