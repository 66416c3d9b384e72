//! A cache of manifests, indexes and configurations. Docker Hub counts each download as a pull.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Arc, Mutex, PoisonError, Weak},
};

use bramble_cluster::Digest;
use bytes::Bytes;

use crate::{blobs::digest_of, keyed::keyed};

/// The size of the cache, which holds the documents of about 80 images.
const CACHE_BYTES: usize = 2 << 20;
/// One document must not displace all others.
const DOCUMENT_BYTES: usize = CACHE_BYTES / 4;

/// Documents by digest, so that no entry can be outdated.
#[derive(Default)]
pub(crate) struct Documents {
    /// The least recently used comes first.
    entries: Mutex<VecDeque<(Digest, Bytes)>>,
    downloads: Mutex<BTreeMap<Digest, Weak<tokio::sync::Mutex<()>>>>,
}

impl Documents {
    pub(crate) fn get(&self, digest: Digest) -> Option<Bytes> {
        let mut entries = self.entries.lock().unwrap_or_else(PoisonError::into_inner);
        let position = entries.iter().position(|(known, _)| *known == digest)?;
        let (_, bytes) = entries.remove(position)?;
        entries.push_back((digest, bytes.clone()));
        Some(bytes)
    }

    /// Stores a document under the digest of its bytes, and returns that.
    pub(crate) fn insert(&self, bytes: &[u8]) -> Digest {
        let digest = digest_of(bytes);
        if bytes.len() > DOCUMENT_BYTES || self.get(digest).is_some() {
            return digest;
        }
        let mut entries = self.entries.lock().unwrap_or_else(PoisonError::into_inner);
        entries.push_back((digest, Bytes::copy_from_slice(bytes)));
        while entries.iter().map(|(_, bytes)| bytes.len()).sum::<usize>() > CACHE_BYTES {
            entries.pop_front();
        }
        digest
    }

    /// The lock that lets concurrent lookups share one download.
    pub(super) fn download_lock(&self, digest: Digest) -> Arc<tokio::sync::Mutex<()>> {
        keyed(&self.downloads, digest)
    }
}

#[cfg(test)]
mod tests {
    use super::{DOCUMENT_BYTES, Documents};

    #[test]
    fn the_least_recently_used_document_gives_way() {
        let documents = Documents::default();
        let digests = [1, 2, 3, 4].map(|byte| documents.insert(&vec![byte; DOCUMENT_BYTES]));
        assert!(documents.get(digests[0]).is_some());
        documents.insert(b"{}");
        assert_eq!(
            digests.map(|digest| documents.get(digest).is_some()),
            [true, false, true, true]
        );
        assert!(documents.get(documents.insert(&vec![5; DOCUMENT_BYTES + 1])).is_none());
    }
}
