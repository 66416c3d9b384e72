//! The pull-through cache for clients that use this node as a registry mirror. Content is streamed
//! to the client and kept until it is unused for two weeks or its space is needed.

use std::{collections::BTreeMap, io, sync::Arc};

use bramble_cluster::{Digest, ImageName, Timestamp, limits};
use bytes::Bytes;
use futures_util::StreamExt;
use tokio::sync::{mpsc, oneshot};

use crate::{
    BlobError, BlobRef, BlobSource, ContentDigest, Credentials, DocumentError, FoundManifest,
    ImageStore, IndexError, PullRefused, SourceError,
    blobs::digest_of,
    outline::Outline,
    store::{Inner, Pins, is_tagged},
};

/// Maximum chunks buffered for the client.
const BUFFERED_CHUNKS: usize = 4;

/// A manifest could not be mirrored.
#[derive(Debug, thiserror::Error)]
pub enum MirrorError {
    /// The registry could not resolve the name or is unreachable.
    #[error(transparent)]
    Refused(#[from] PullRefused),
    /// The download failed.
    #[error(transparent)]
    Source(#[from] SourceError),
    /// The manifest does not match its digest.
    #[error("the registry returned a different manifest than requested")]
    WrongDigest,
    /// The manifest is invalid.
    #[error("the registry returned an invalid manifest")]
    Document(#[from] DocumentError),
    /// The manifest could not be read or written.
    #[error(transparent)]
    Blob(#[from] BlobError),
    /// The index could not be written.
    #[error(transparent)]
    Index(#[from] IndexError),
}

/// A blob streamed from an upstream registry.
#[derive(Debug)]
pub struct MirroredBlob {
    /// The blob's size.
    pub size: u64,
    /// The blob's content.
    pub chunks: mpsc::Receiver<io::Result<Bytes>>,
}

impl ImageStore {
    /// Resolves a name upstream, and returns and caches its manifest.
    ///
    /// # Errors
    /// Fails if the registry does not provide the manifest.
    pub async fn mirror_manifest(
        &self,
        name: &ImageName,
        credentials: Option<Credentials>,
    ) -> Result<FoundManifest, MirrorError> {
        let (digest, sources) = self.query_registries(name, credentials).await?;
        let inner = Arc::clone(&self.inner);
        let cached = crate::blocking(move || inner.blobs.read_document(digest)).await;
        let bytes = match cached {
            Ok(bytes) => bytes,
            Err(BlobError::Missing { .. }) => read_manifest(sources, digest).await?,
            Err(error) => return Err(error.into()),
        };
        let (inner, name) = (Arc::clone(&self.inner), name.clone());
        crate::blocking(move || inner.cache_manifest(&name, digest, bytes)).await
    }

    /// Streams a blob from upstream. It is cached if there is space and a cached manifest uses it.
    ///
    /// # Errors
    /// Fails if the registry does not provide the blob.
    pub async fn mirror_blob(
        &self,
        name: &ImageName,
        blob: Digest,
        credentials: Option<Credentials>,
    ) -> Result<MirroredBlob, MirrorError> {
        let pinned = format!("{}@{blob}", name.repository()).parse();
        let name = pinned.unwrap_or_else(|_| name.clone());
        let (_, sources) = self.query_registries(&name, credentials).await?;
        let (size_sender, size_receiver) = oneshot::channel();
        let (sender, chunks) = mpsc::channel(BUFFERED_CHUNKS);
        bramble_threads::spawn(relay(self.clone(), sources, blob, size_sender, sender));
        let size = size_receiver.await.unwrap_or(Err(SourceError::Missing))?;
        Ok(MirroredBlob { size, chunks })
    }
}

async fn read_manifest(
    sources: Vec<Box<dyn BlobSource>>,
    digest: Digest,
) -> Result<Vec<u8>, MirrorError> {
    let mut last_error = SourceError::Missing;
    for mut source in sources {
        let mut open = match source.open(BlobRef::Manifest(digest), 0).await {
            Ok(open) => open,
            Err(error) => {
                last_error = error;
                continue;
            }
        };
        // The source has already buffered the manifest and limited its size.
        let mut bytes = Vec::new();
        while let Some(chunk) = open.chunks.next().await {
            bytes.extend_from_slice(&chunk?);
        }
        return if digest_of(&bytes) == digest { Ok(bytes) } else { Err(MirrorError::WrongDigest) };
    }
    Err(last_error.into())
}

/// Streams a blob from the first source that has it, and caches it. Stops if the client leaves.
async fn relay(
    store: ImageStore,
    sources: Vec<Box<dyn BlobSource>>,
    blob: Digest,
    size_sender: oneshot::Sender<Result<u64, SourceError>>,
    reader: mpsc::Sender<io::Result<Bytes>>,
) {
    let mut last_error = SourceError::Missing;
    for mut source in sources {
        let mut open = match source.open(BlobRef::Blob(blob), 0).await {
            Ok(open) => open,
            Err(error) => {
                last_error = error;
                continue;
            }
        };
        let Some(size) = open.size else {
            last_error = crate::source::refused("did not report the blob's size");
            continue;
        };
        if size_sender.send(Ok(size)).is_err() {
            return;
        }
        let mut upload = store.begin_upload().await;
        while let Some(chunk) = open.chunks.next().await {
            let chunk = chunk.map_err(io::Error::other);
            let has_failed = chunk.is_err();
            if let (Ok(part), Ok(chunk)) = (upload, &chunk) {
                upload = part.append(chunk.clone()).await;
            } else {
                upload = Err(BlobError::Missing { digest: blob });
            }
            if reader.send(chunk).await.is_err() || has_failed {
                return;
            }
        }
        // Commit before the client sees the end, so that the next request hits the cache.
        let is_cached = match upload {
            Ok(upload) => store.finish_upload(upload, ContentDigest::Sha256(blob)).await.is_ok(),
            Err(_) => false,
        };
        if !is_cached {
            tracing::info!(%blob, "not enough disk space to cache mirrored content");
            store.evict_unused(true).await;
        }
        return;
    }
    let _ = size_sender.send(Err(last_error));
}

impl Inner {
    /// Records a mirrored manifest and its references, so that those blobs are kept later. Blocks.
    fn cache_manifest(
        self: &Arc<Self>,
        name: &ImageName,
        digest: Digest,
        bytes: Vec<u8>,
    ) -> Result<FoundManifest, MirrorError> {
        let outline = Outline::parse(&bytes, &self.limits)?;
        let media_type = outline.media_type().to_owned();
        // Prevent garbage collection until it is recorded.
        let mut pins = Pins::new(Arc::clone(self));
        pins.add(digest);
        self.blobs.write(&bytes)?;
        let mut blobs = BTreeMap::from([(digest, bytes.len() as u64)]);
        for part in outline.blobs() {
            if let Ok(ContentDigest::Sha256(blob)) = part.digest() {
                blobs.insert(blob, part.size);
            }
        }
        let tag = name.full();
        self.change_pushed(|pushed| {
            if is_tagged(&tag) {
                pushed.artifacts.values_mut().for_each(|artifact| {
                    // A tag that a user pushed is left alone.
                    if artifact.named_at == Timestamp::default() {
                        artifact.names.remove(&tag);
                    }
                });
            }
            let is_full = pushed.artifacts.len() >= limits::IMAGES;
            if !is_full || pushed.artifacts.contains_key(&digest) {
                let artifact = pushed.artifacts.entry(digest).or_default();
                artifact.names.extend([tag.clone(), name.repository().to_owned()]);
                artifact.blobs.extend(blobs);
            }
            Ok::<_, IndexError>(())
        })?;
        self.record_manifest_use(digest);
        Ok(FoundManifest {
            digest: digest.into(),
            media_type,
            bytes,
            named_at: Timestamp::default(),
        })
    }
}
