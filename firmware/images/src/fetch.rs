//! Fetches images from any source. Layers download concurrently if the sources allow it, and are
//! unpacked while they arrive.

mod arm;
mod progress;
mod transfer;
mod unpacking;

use std::{
    collections::{BTreeSet, VecDeque},
    sync::{Arc, Mutex, PoisonError},
};

use bramble_cluster::{Digest, ImageName, Timestamp};
use futures_util::future::{try_join, try_join_all};
use tokio::sync::watch;

use self::{progress::FetchProgress, transfer::Transfer, unpacking::Unpacking};
use crate::{
    BlobError, BlobRef, BlobSource, DocumentError, ImageConfig, ImageStore, LayerStep, LoadError,
    Progress, StoredImage,
    import::Import,
    manifest::{self, Descriptor, Document, INDEX_DEPTH, Manifest, OciPlatform},
    space::disk_usage,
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
    stays_packed: bool,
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
        self.fetch_as(image, names, sources, Box::new(progress), false).await
    }

    /// Fetches a spare copy. It is unpacked only if its service can fail over.
    pub async fn fetch_spare(
        &self,
        image: Digest,
        names: BTreeSet<ImageName>,
        sources: Vec<Box<dyn BlobSource>>,
    ) -> Result<StoredImage, FetchError> {
        let stays_packed = !self.inner.state().retention.is_for_failover(image);
        self.fetch_as(image, names, sources, Box::new(|_| {}), stays_packed).await
    }

    /// The estimated disk usage of a spare copy whose blobs have this size.
    pub fn spare_bytes(&self, image: Option<Digest>, size: u64) -> u64 {
        disk_usage(
            size,
            image.is_some_and(|image| !self.inner.state().retention.is_for_failover(image)),
        )
    }

    async fn fetch_as(
        &self,
        image: Digest,
        names: BTreeSet<ImageName>,
        sources: Vec<Box<dyn BlobSource>>,
        progress: Box<dyn FnMut(Progress) + Send>,
        stays_packed: bool,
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
        let tracker = Arc::new(Mutex::new(FetchProgress::new(progress)));
        if !is_present {
            let transfer = Transfer::new(Arc::clone(&store), image, sources, Arc::clone(&tracker));
            let (store, pins, tracker) =
                (Arc::clone(&store), Arc::clone(&pins), Arc::clone(&tracker));
            Fetch { store, image, pins, tracker, transfer, stays_packed }.run().await?;
        }
        crate::blocking(move || {
            let mut pins = pins.lock().unwrap_or_else(PoisonError::into_inner);
            let blobs = store.blobs.clone();
            let mut provide = |digest: Digest| match blobs.size(digest) {
                Some(_) => Ok(()),
                None => Err(LoadError::Missing { path: digest.to_string() }),
            };
            let mut report = |step| progress::lock(&tracker).report(step);
            let mut import = Import::new(&store, &mut pins, &mut provide, &mut report);
            import.stays_packed = stays_packed;
            import.run(image, &names, Timestamp::default())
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
        let mut missing_bytes = 0_u64;
        for layer in &manifest.layers {
            self.pin(layer.digest);
            let is_present = self.store.blobs.size(layer.digest) == Some(layer.size);
            if !is_present {
                missing_bytes = missing_bytes.saturating_add(layer.size);
            }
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
        let layers = if self.stays_packed { Vec::new() } else { layers };
        layers.iter().for_each(|layer| self.pin(*layer));
        // Waiting for a full disk would fail the applications' writes first.
        let store = ImageStore { inner: Arc::clone(&self.store) };
        store.make_room(disk_usage(missing_bytes, self.stays_packed)).await;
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

    /// Fetches the layers, and unpacks them from the lowest upwards.
    async fn layers(self, blobs: &[Descriptor], layers: &[Digest]) -> Result<(), FetchError> {
        let Self { store, image, pins, tracker, transfer, .. } = self;
        let mut known = BTreeSet::new();
        let unique = blobs.iter().filter(|layer| known.insert(layer.digest));
        let queue: Mutex<VecDeque<&Descriptor>> = Mutex::new(unique.collect());
        let arrived = watch::Sender::new(BTreeSet::new());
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
                let unpacking = Unpacking {
                    store: Arc::clone(&store),
                    _pins: Arc::clone(&pins),
                    layer: *layer,
                    below: layers[..index].to_vec(),
                    blob: blob.digest,
                    budget,
                };
                let arrival = async {
                    // Cannot fail, because this function holds the sender.
                    let _ = receiver.wait_for(|arrived| arrived.contains(&blob.digest)).await;
                    progress::lock(&tracker).layer(blob.digest, LayerStep::Unpacking);
                };
                let failed = |source| FetchError::Unusable { image, source: Box::new(source) };
                budget = unpacking.run(blob.size, arrival).await.map_err(failed)?;
                progress::lock(&tracker).layer(blob.digest, LayerStep::Unpacked);
            }
            Ok(())
        };
        try_join(try_join_all(fetching), unpacking).await.map(|_| ())
    }
}
