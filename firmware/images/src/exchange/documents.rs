//! Shares manifests and configurations between nodes, so that the cluster downloads each once.

use std::{sync::Arc, time::Duration};

use bramble_cluster::Digest;
use bytes::Bytes;
use futures_util::StreamExt;
use tokio::time::timeout;

use crate::{
    BlobRef, BlobSource, ImageStore,
    blobs::digest_of,
    manifest::{self, INDEX_DEPTH},
};

/// After this time, the registry is asked instead.
const TIMEOUT: Duration = Duration::from_secs(2);

impl ImageStore {
    /// Copies an image's documents into the resolver's cache, as far as this node or `peers` have them.
    pub async fn gather_documents(&self, image: Digest, mut peers: Vec<Box<dyn BlobSource>>) {
        let gather = async {
            let mut wanted = BlobRef::Manifest(image);
            for _ in 0..INDEX_DEPTH + 2 {
                let bytes = self.find_document(wanted, &mut peers).await?;
                self.registries().documents().insert(&bytes);
                let document = manifest::parse(&bytes, &self.inner.limits).ok()?;
                wanted = document.towards_config(&self.inner.platform)?;
            }
            Some(())
        };
        drop(timeout(TIMEOUT, gather).await);
    }

    async fn find_document(
        &self,
        wanted: BlobRef,
        peers: &mut [Box<dyn BlobSource>],
    ) -> Option<Bytes> {
        let digest = wanted.digest();
        if let Some(bytes) = self.registries().documents().get(digest) {
            return Some(bytes);
        }
        let inner = Arc::clone(&self.inner);
        if let Ok(bytes) = crate::blocking(move || inner.blobs.read_document(digest)).await {
            return Some(bytes.into());
        }
        for peer in peers {
            if let Some(bytes) = read(peer.as_mut(), wanted, self.inner.limits.document_bytes).await
            {
                return Some(bytes.into());
            }
        }
        None
    }
}

async fn read(peer: &mut dyn BlobSource, wanted: BlobRef, limit: u64) -> Option<Vec<u8>> {
    let mut open = peer.open(wanted, 0).await.ok()?;
    let mut bytes = Vec::new();
    while let Some(chunk) = open.chunks.next().await {
        bytes.extend_from_slice(&chunk.ok()?);
        if bytes.len() as u64 > limit {
            return None;
        }
    }
    (digest_of(&bytes) == wanted.digest()).then_some(bytes)
}
