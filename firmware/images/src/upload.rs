//! Blobs that somebody sends piece by piece: the pushes of the cluster's own registry.

use bramble_cluster::Digest;
use bytes::Bytes;

use crate::{
    BlobError, ContentDigest, ImageStore, OverLimit,
    blobs::{BlobWriter, SpooledBlob},
};

/// A blob on its way in. Dropped before its end, it leaves nothing.
pub struct Upload {
    writer: BlobWriter,
    limit: u64,
}

impl std::fmt::Debug for Upload {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Upload").field("size", &self.size()).finish_non_exhaustive()
    }
}

/// An upload did not become a blob. Nothing of it stays.
#[derive(Debug, thiserror::Error)]
pub enum UploadError {
    /// Its bytes are not what the sender says.
    #[error("digest mismatch: expected {expected}, got {found}")]
    WrongDigest {
        /// What was announced.
        expected: ContentDigest,
        /// What came.
        found: ContentDigest,
    },
    /// It could not be written.
    #[error(transparent)]
    Blob(#[from] BlobError),
}

impl ImageStore {
    /// Begins one.
    pub async fn begin_upload(&self) -> Result<Upload, BlobError> {
        let blobs = self.inner.blobs.clone();
        let limit = self.inner.limits.archive_bytes;
        crate::blocking(move || Ok(Upload { writer: blobs.writer()?, limit })).await
    }

    /// Ends an upload: it is a blob from now on, if its bytes have the digest that the sender says. It
    /// stays while others are sent and until an image has it, see [`Self::forget_loose_blobs`].
    pub async fn end_upload(
        &self,
        upload: Upload,
        expected: ContentDigest,
    ) -> Result<Digest, UploadError> {
        let inner = self.inner.clone();
        crate::blocking(move || {
            let spooled = upload.writer.finish()?;
            check(&spooled, &expected)?;
            let digest = spooled.digest();
            // Before it has its name: from then on it can be collected.
            inner.hold_loose(digest, &expected);
            spooled.keep()?;
            Ok(digest)
        })
        .await
    }
}

fn check(spooled: &SpooledBlob, expected: &ContentDigest) -> Result<(), UploadError> {
    let found = match expected {
        ContentDigest::Short(_) => spooled.digest().into(),
        ContentDigest::Long(_) => spooled.long_digest()?,
    };
    if found != *expected {
        return Err(UploadError::WrongDigest { expected: expected.clone(), found });
    }
    Ok(())
}

impl Upload {
    /// How many bytes came.
    pub const fn size(&self) -> u64 {
        self.writer.size()
    }

    /// Takes the next bytes.
    pub async fn append(mut self, bytes: Bytes) -> Result<Self, BlobError> {
        let limit = self.limit;
        if self.size().saturating_add(bytes.len() as u64) > limit {
            return Err(OverLimit { what: "blob size in bytes", limit }.into());
        }
        crate::blocking(move || self.writer.append(&bytes).map(|()| self)).await
    }
}
