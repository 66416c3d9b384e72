//! Chunked blob uploads to the cluster registry.

use bramble_cluster::Digest;
use bytes::Bytes;

use crate::{
    BlobError, ContentDigest, ImageStore, OverLimit,
    blobs::{BlobWriter, SpooledBlob},
};

/// An upload in progress. Dropping it deletes the data.
pub struct Upload {
    writer: BlobWriter,
    limit: u64,
}

impl std::fmt::Debug for Upload {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Upload").field("size", &self.size()).finish_non_exhaustive()
    }
}

/// An upload failed and was deleted.
#[derive(Debug, thiserror::Error)]
pub enum UploadError {
    /// The content does not match the declared digest.
    #[error("digest mismatch: expected {expected}, got {found}")]
    WrongDigest {
        /// The declared digest.
        expected: ContentDigest,
        /// The actual digest.
        found: ContentDigest,
    },
    /// The blob could not be written.
    #[error(transparent)]
    Blob(#[from] BlobError),
}

impl ImageStore {
    /// Starts an upload.
    pub async fn begin_upload(&self) -> Result<Upload, BlobError> {
        let blobs = self.inner.blobs.clone();
        let limit = self.inner.limits.archive_bytes;
        crate::blocking(move || Ok(Upload { writer: blobs.writer()?, limit })).await
    }

    /// Verifies the digest and commits the blob. It is retained during further uploads, until a
    /// manifest references it; see [`Self::delete_unreferenced_blobs`].
    pub async fn finish_upload(
        &self,
        upload: Upload,
        expected: ContentDigest,
    ) -> Result<Digest, UploadError> {
        let inner = self.inner.clone();
        crate::blocking(move || {
            let spooled = upload.writer.finish()?;
            check(&spooled, &expected)?;
            let digest = spooled.digest();
            // Retain it before the rename exposes it to garbage collection.
            inner.retain_unreferenced(digest, &expected);
            spooled.commit()?;
            Ok(digest)
        })
        .await
    }
}

fn check(spooled: &SpooledBlob, expected: &ContentDigest) -> Result<(), UploadError> {
    let found = match expected {
        ContentDigest::Sha256(_) => spooled.digest().into(),
        ContentDigest::Sha512(_) => spooled.sha512_digest()?,
    };
    if found != *expected {
        return Err(UploadError::WrongDigest { expected: expected.clone(), found });
    }
    Ok(())
}

impl Upload {
    /// The bytes received so far.
    pub const fn size(&self) -> u64 {
        self.writer.size()
    }

    /// Appends a chunk.
    pub async fn append(mut self, bytes: Bytes) -> Result<Self, BlobError> {
        let limit = self.limit;
        if self.size().saturating_add(bytes.len() as u64) > limit {
            return Err(OverLimit { what: "blob size in bytes", limit }.into());
        }
        crate::blocking(move || self.writer.append(&bytes).map(|()| self)).await
    }
}
