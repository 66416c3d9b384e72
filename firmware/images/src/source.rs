//! Where images come from.

use std::{fmt::Display, io, time::Duration};

use async_trait::async_trait;
use bramble_cluster::Digest;
use bytes::Bytes;
use futures_util::stream::BoxStream;

/// Somebody who has images: another board ([`BoardSource`](crate::BoardSource)), or a registry.
///
/// It is asked for one blob at a time, and keeps what serves for the next: a connection, a token. It
/// never waits for ever. Its name is for people: it stands before the reason when it fails.
///
/// Nothing that it gives is believed: whoever asks checks size and digest. A transfer that was cut
/// goes on where it was, with the same source or another.
#[async_trait]
pub trait BlobSource: Display + Send {
    /// Opens a blob, from an offset on.
    async fn open(&mut self, wanted: Wanted, offset: u64) -> Result<OpenBlob<'_>, SourceError>;

    /// The same source once more, to be asked at the same time; `None` if that is of no use.
    fn another(&self) -> Option<Box<dyn BlobSource>> {
        None
    }

    /// Whether it is beyond the home: a connection there may be cut for some seconds.
    fn is_far(&self) -> bool {
        false
    }
}

/// What a source is asked for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Wanted {
    /// What an image is made of: its manifest, or an index of manifests. Registries keep these apart
    /// from all other blobs.
    Manifest(Digest),
    /// A configuration or a layer.
    Blob(Digest),
}

impl Wanted {
    /// Its digest.
    pub const fn digest(self) -> Digest {
        match self {
            Self::Manifest(digest) | Self::Blob(digest) => digest,
        }
    }
}

/// A blob that a source has begun to give.
pub struct OpenBlob<'a> {
    /// The size of the whole blob, wherever this begins; `None` if the source omits it.
    pub size: Option<u64>,
    /// Its bytes from the offset on. They end where the blob does, or with an error.
    pub chunks: BoxStream<'a, Result<Bytes, SourceError>>,
}

impl std::fmt::Debug for OpenBlob<'_> {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("OpenBlob").field("size", &self.size).finish_non_exhaustive()
    }
}

/// A source did not give a blob, or not all of it.
#[derive(Debug, thiserror::Error)]
pub enum SourceError {
    /// It has no such blob.
    #[error("does not have the blob")]
    Missing,
    /// It has its reasons, or makes no sense.
    #[error("{reason}")]
    Refused {
        /// What it says, or what is wrong with what it says.
        reason: String,
    },
    /// It is temporarily unavailable.
    #[error("{reason}")]
    Busy {
        /// Its error message.
        reason: String,
        /// The minimum delay before a retry.
        delay: Duration,
    },
    /// It cannot be reached, or the connection was cut.
    #[error(transparent)]
    Connection(#[from] io::Error),
}

pub(crate) fn refused(reason: impl Into<String>) -> SourceError {
    SourceError::Refused { reason: reason.into() }
}
