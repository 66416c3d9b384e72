//! Fetches images from any source. Layers download concurrently if the sources allow it, and are
//! unpacked while later ones are still downloading.

mod arm;
mod progress;
mod transfer;

use std::{
    collections::{BTreeSet, VecDeque},
    sync::{Arc, Mutex, PoisonError},
};

use bramble_cluster::{Digest, ImageName, Timestamp};
use futures_util::future::{try_join, try_join_all};
use tokio::sync::watch;

use self::{progress::FetchProgress, transfer::Transfer};
use crate::{
    BlobError, BlobRef, BlobSource, DocumentError, ImageConfig, ImageStore, LayerStep, LoadError,
    Progress, StoredImage,
    import::Import,
    manifest::{self, Descriptor, Document, INDEX_DEPTH, Manifest, OciPlatform},
    store::{Inner, Pins},
};

/// Maximum concurrent layer downloads.
const MAX_TRANSFERS: usize = 3;

/// An image could not be fetched. Downloaded data is kept for the next attempt.
#[derive(Debug, thiserror::Error)]
pub enum FetchError {
    /// The image has no known source.
    #[error("no node has image {image}")]
    NoSource {
        /// The image digest.
        image: Digest,
    },
    /// No source provided a blob.
    #[error("failed to fetch blob {blob} of image {image} from any source: {}", reasons.join("; "))]
    Refused {
        /// The image digest.
        image: Digest,
        /// The blob digest.
        blob: Digest,
        /// The last error from each source.
        reasons: Vec<String>,
    },
    /// A manifest, index or configuration is invalid.
    #[error("`{blob}` is not valid")]
    Document {
        /// The blob digest.
        blob: Digest,
        /// The cause.
        #[source]
        source: DocumentError,
    },
    /// The image does not support this node's platform.
    #[error("image {image} does not support {platform}, only {}", available.join(", "))]
    NoPlatform {
        /// The image digest.
        image: Digest,
        /// This node's platform.
        platform: String,
        /// The image's platforms.
        available: Vec<String>,
    },
    /// A blob could not be written.
    #[error(transparent)]
    Blob(#[from] BlobError),
    /// The downloaded blobs do not form a usable image.
    #[error("image {image} was downloaded but cannot be used")]
    Unusable {
        /// The image digest.
        image: Digest,
        /// The cause.
        #[source]
        source: Box<LoadError>,
    },
}

/// A fetch in progress.
struct Fetch {
    store: Arc<Inner>,
    image: Digest,
    pins: Arc<Mutex<Pins>>,
    tracker: Arc<Mutex<FetchProgress>>,
    transfer: Transfer,
}

impl ImageStore {
    /// Fetches an image from any of the sources and gives it these names. Contacts no source if the
    /// image is already present.
    pub async fn fetch(
        &self,
        image: Digest,
        names: BTreeSet<ImageName>,
        sources: Vec<Box<dyn BlobSource>>,
        progress: impl FnMut(Progress) + Send + 'static,
    ) -> Result<StoredImage, FetchError> {
        let lock = self.inner.fetch_lock(image);
        let _guard = lock.lock().await;
        let is_present = self.find(image).is_some();
        if !is_present && sources.is_empty() {
            return Err(FetchError::NoSource { image });
        }
        let store = Arc::clone(&self.inner);
        let is_remote = sources.iter().any(|source| source.is_remote());
        let new = if is_remote { Pins::for_remote } else { Pins::new };
        let pins = Arc::new(Mutex::new(new(Arc::clone(&store))));
        let tracker = Arc::new(Mutex::new(FetchProgress::new(Box::new(progress))));
        if !is_present {
            let transfer = Transfer::new(Arc::clone(&store), image, sources, Arc::clone(&tracker));
            let (store, pins, tracker) =
                (Arc::clone(&store), Arc::clone(&pins), Arc::clone(&tracker));
            Fetch { store, image, pins, tracker, transfer }.run().await?;
        }
        crate::blocking(move || {
            let mut pins = pins.lock().unwrap_or_else(PoisonError::into_inner);
            let blobs = store.blobs.clone();
            let mut provide = |digest: Digest| match blobs.size(digest) {
                Some(_) => Ok(()),
                None => Err(LoadError::Missing { path: digest.to_string() }),
            };
            let mut report = |step| progress::lock(&tracker).report(step);
            Import::new(&store, &mut pins, &mut provide, &mut report).run(
                image,
                &names,
                Timestamp::default(),
            )
        })
        .await
        .map_err(|source| FetchError::Unusable { image, source: Box::new(source) })
    }
}

impl Fetch {
    async fn run(mut self) -> Result<(), FetchError> {
        let manifest = self.manifest().await?;
        let Descriptor { digest, size, .. } = manifest.config;
        let sizes = manifest.layers.iter().map(|layer| layer.size);
        progress::lock(&self.tracker).expect(sizes.fold(size, u64::saturating_add));
        for layer in &manifest.layers {
            let is_present = self.store.blobs.size(layer.digest) == Some(layer.size);
            let step = if is_present { LayerStep::Known } else { LayerStep::Waiting };
            progress::lock(&self.tracker).layer(layer.digest, step);
        }
        let limit = self.store.limits.document_bytes;
        self.pin(digest);
        self.transfer.blob(BlobRef::Blob(digest), Some(size), limit).await?;
        let store = Arc::clone(&self.store);
        let config = crate::blocking(move || store.blobs.read_document(digest)).await?;
        // The import rejects an invalid configuration later.
        let layers = ImageConfig::parse(&config).map(|config| config.layers).unwrap_or_default();
        self.layers(&manifest.layers, &layers).await
    }

    /// Protects a blob or layer from garbage collection until the fetch ends.
    fn pin(&self, digest: Digest) {
        self.pins.lock().unwrap_or_else(PoisonError::into_inner).add(digest);
    }

    /// Fetches the manifest for this node's platform, and the indexes above it.
    async fn manifest(&mut self) -> Result<Manifest, FetchError> {
        let image = self.image;
        let (mut blob, mut size) = (image, None);
        let mut available = Vec::new();
        for _ in 0..=INDEX_DEPTH {
            let limit = self.store.limits.document_bytes;
            self.pin(blob);
            self.transfer.blob(BlobRef::Manifest(blob), size, limit).await?;
            let store = Arc::clone(&self.store);
            let bytes = crate::blocking(move || store.blobs.read_document(blob)).await?;
            let document = manifest::parse(&bytes, &self.store.limits)
                .map_err(|source| FetchError::Document { blob, source })?;
            match document {
                Document::Manifest(manifest) => return Ok(manifest),
                Document::Index(manifests) => {
                    match manifest::choose(&manifests, &self.store.platform) {
                        Some(chosen) => (blob, size) = (chosen.digest, Some(chosen.size)),
                        None => {
                            let platforms = manifest::images(&manifests);
                            let platforms = platforms.filter_map(|it| it.platform.as_ref());
                            available = platforms.map(OciPlatform::to_string).collect();
                            break;
                        }
                    }
                }
            }
        }
        let platform = &self.store.platform;
        let platform = format!("{}/{}", platform.os, platform.architecture);
        Err(FetchError::NoPlatform { image, platform, available })
    }

    /// Fetches the layers, and unpacks each once it and all lower ones have arrived.
    async fn layers(self, blobs: &[Descriptor], layers: &[Digest]) -> Result<(), FetchError> {
        let Self { store, image, pins, tracker, transfer } = self;
        let mut known = BTreeSet::new();
        let unique = blobs.iter().filter(|layer| known.insert(layer.digest));
        let queue: Mutex<VecDeque<&Descriptor>> = Mutex::new(unique.collect());
        let arrived = watch::Sender::new(BTreeSet::new());
        for layer in blobs {
            pins.lock().unwrap_or_else(PoisonError::into_inner).add(layer.digest);
        }
        let count = known.len().min(MAX_TRANSFERS);
        let mut transfers = vec![transfer];
        while transfers.len() < count
            && let Some(fork) = transfers[0].fork()
        {
            transfers.push(fork);
        }
        let limit = store.limits.archive_bytes;
        let next = || queue.lock().unwrap_or_else(PoisonError::into_inner).pop_front();
        let (next, sender) = (&next, &arrived);
        let fetching = transfers.into_iter().map(|mut transfer| async move {
            while let Some(layer) = next() {
                transfer.blob(BlobRef::Blob(layer.digest), Some(layer.size), limit).await?;
                sender.send_modify(|arrived| {
                    arrived.insert(layer.digest);
                });
            }
            Ok(())
        });
        let mut receiver = arrived.subscribe();
        let unpacking = async {
            let mut budget = store.limits.unpacked_bytes;
            for (index, (blob, layer)) in blobs.iter().zip(layers).enumerate() {
                let (blob, layer, below) = (blob.digest, *layer, layers[..index].to_vec());
                // Cannot fail, because this function holds the sender.
                let _ = receiver.wait_for(|arrived| arrived.contains(&blob)).await;
                progress::lock(&tracker).layer(blob, LayerStep::Unpacking);
                let (store, pins) = (Arc::clone(&store), Arc::clone(&pins));
                let unpacked = crate::blocking(move || {
                    pins.lock().unwrap_or_else(PoisonError::into_inner).add(layer);
                    store.unpack_layer(layer, &below, blob, budget)
                });
                let failed = |source| FetchError::Unusable { image, source: Box::new(source) };
                budget = unpacked.await.map_err(failed)?;
                progress::lock(&tracker).layer(blob, LayerStep::Unpacked);
            }
            Ok(())
        };
        try_join(try_join_all(fetching), unpacking).await.map(|_| ())
    }
}
