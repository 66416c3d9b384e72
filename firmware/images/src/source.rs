//! The interface of image sources.

use std::{fmt::Display, io, time::Duration};

use async_trait::async_trait;
use bramble_cluster::Digest;
use bytes::Bytes;
use futures_util::stream::BoxStream;

/// A provider of images: another node ([`PeerSource`](crate::PeerSource)) or a registry.
///
/// It serves one blob at a time and may reuse a connection or token. Every operation must have a
/// timeout. Its display name prefixes its errors.
///
/// Sources are untrusted: the caller verifies sizes and digests. An interrupted transfer resumes
/// from the same or another source.
#[async_trait]
pub trait BlobSource: Display + Send {
    /// Opens a blob at an offset.
    async fn open(&mut self, blob_ref: BlobRef, offset: u64) -> Result<OpenBlob<'_>, SourceError>;

    /// A copy for concurrent downloads, or `None` if those would not help.
    fn fork(&self) -> Option<Box<dyn BlobSource>> {
        None
    }

    /// Whether the source is outside the LAN, where outages of some seconds are expected.
    fn is_remote(&self) -> bool {
        false
    }
}

/// The content requested from a source.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BlobRef {
    /// A manifest or index. Registries serve these separately from other blobs.
    Manifest(Digest),
    /// A configuration or a layer.
    Blob(Digest),
}

impl BlobRef {
    /// Its digest.
    pub const fn digest(self) -> Digest {
        match self {
            Self::Manifest(digest) | Self::Blob(digest) => digest,
        }
    }
}

/// A blob being streamed from a source.
pub struct OpenBlob<'a> {
    /// The total size regardless of the offset, or `None` if the source omits it.
    pub size: Option<u64>,
    /// The bytes from the offset to the end of the blob, or up to an error.
    pub chunks: BoxStream<'a, Result<Bytes, SourceError>>,
}

impl std::fmt::Debug for OpenBlob<'_> {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("OpenBlob").field("size", &self.size).finish_non_exhaustive()
    }
}

/// A source failed to provide a complete blob.
#[derive(Debug, thiserror::Error)]
pub enum SourceError {
    /// The source has no such blob.
    #[error("does not have the blob")]
    Missing,
    /// The source rejected the request or sent an invalid response.
    #[error("{reason}")]
    Refused {
        /// The cause.
        reason: String,
    },
    /// The source is temporarily unavailable.
    #[error("{reason}")]
    Busy {
        /// The source's error message.
        reason: String,
        /// The minimum delay before a retry.
        delay: Duration,
    },
    /// The source is unreachable, or the connection was interrupted.
    #[error(transparent)]
    Connection(#[from] io::Error),
}

pub(crate) fn refused(reason: impl Into<String>) -> SourceError {
    SourceError::Refused { reason: reason.into() }
}
