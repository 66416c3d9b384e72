//! A registry as a source of images.

use std::fmt;

use async_trait::async_trait;
use futures_util::{StreamExt, TryStreamExt, stream};
use hyper::{
    Method, StatusCode,
    header::{self, HeaderName},
};

use super::{Call, RegistryError, RegistryResponse, Session};
use crate::{BlobRef, BlobSource, OpenBlob, SourceError, manifest::media, source::refused};

/// Maximum manifest download size. The store's own limit is lower.
pub(super) const MANIFEST_BYTES: usize = 8 << 20;

/// A registry that has an image.
#[derive(Debug)]
pub struct RegistrySource(Session);

impl RegistrySource {
    /// Uses the session's repository.
    pub const fn new(session: Session) -> Self {
        Self(session)
    }
}

impl fmt::Display for RegistrySource {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.0.registry())
    }
}

/// A request for a manifest of any kind that Bramble reads.
pub(super) fn manifest_call(method: Method, reference: &str) -> Call {
    Call::new(method, format!("manifests/{reference}"))
        .header(header::ACCEPT, &media::READ.join(", "))
}

#[async_trait]
impl BlobSource for RegistrySource {
    async fn open(&mut self, blob_ref: BlobRef, offset: u64) -> Result<OpenBlob<'_>, SourceError> {
        let digest = blob_ref.digest();
        let document = match blob_ref {
            BlobRef::Manifest(_) => Some(self.0.document(blob_ref).await.map_err(failed)?),
            BlobRef::Blob(_) => self.0.cached(digest),
        };
        if let Some(mut bytes) = document {
            let size = bytes.len() as u64;
            let start = usize::try_from(offset).ok().filter(|start| *start <= bytes.len());
            let rest = bytes.split_off(start.ok_or_else(|| ends_before(offset))?);
            let chunks = stream::iter((!rest.is_empty()).then_some(Ok(rest)));
            return Ok(OpenBlob { size: Some(size), chunks: chunks.boxed() });
        }
        let mut call = Call::new(Method::GET, format!("blobs/{digest}"));
        if offset > 0 {
            call = call
                .header(header::RANGE, &format!("bytes={offset}-"))
                .allowing(StatusCode::RANGE_NOT_SATISFIABLE);
        }
        let response = self.0.send(call).await.map_err(failed)?;
        let length = || number(&response, header::CONTENT_LENGTH, 0);
        let (size, range_start) = match response.status() {
            StatusCode::RANGE_NOT_SATISFIABLE => {
                let size = number(&response, header::CONTENT_RANGE, 1);
                // The download is already complete, which the registry reports as an error.
                let size = size.filter(|size| *size == offset);
                let size = size.ok_or_else(|| ends_before(offset))?;
                return Ok(OpenBlob { size: Some(size), chunks: stream::empty().boxed() });
            }
            StatusCode::PARTIAL_CONTENT => {
                let range_start = response.header(header::CONTENT_RANGE);
                let range_start = range_start
                    .and_then(|it| it.strip_prefix("bytes ")?.split('-').next()?.parse().ok());
                (number(&response, header::CONTENT_RANGE, 1), range_start)
            }
            _ => (length(), Some(0)),
        };
        // Some registries ignore the range and start at the beginning.
        let skipped = range_start.and_then(|range_start: u64| offset.checked_sub(range_start));
        let mut skipped =
            skipped.ok_or_else(|| refused("returned a different range than requested"))?;
        if size.is_some_and(|size| offset > size) {
            return Err(ends_before(offset));
        }
        let chunks = response.chunks().map_err(SourceError::Connection).map_ok(move |mut chunk| {
            let skip = usize::try_from(skipped).map_or(chunk.len(), |skip| skip.min(chunk.len()));
            skipped -= skip as u64;
            chunk.split_off(skip)
        });
        Ok(OpenBlob { size, chunks: chunks.boxed() })
    }

    fn fork(&self) -> Option<Box<dyn BlobSource>> {
        Some(Box::new(Self(self.0.fork())))
    }

    fn is_remote(&self) -> bool {
        true
    }
}

/// Parses the slash-separated field `part` of a header as a number.
fn number(response: &RegistryResponse, name: HeaderName, part: usize) -> Option<u64> {
    response.header(name)?.split('/').nth(part)?.trim().parse().ok()
}

fn failed(error: RegistryError) -> SourceError {
    if let Some(delay) = error.retry_delay() {
        return SourceError::Busy { reason: error.to_string(), delay };
    }
    match error {
        RegistryError::Unreachable { source, .. } => SourceError::Connection(source),
        error if error.is_missing() => SourceError::Missing,
        error => refused(error.to_string()),
    }
}

fn ends_before(offset: u64) -> SourceError {
    refused(format!("has fewer than {offset} bytes for that digest"))
}
