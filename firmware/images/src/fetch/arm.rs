//! Selects the 32-bit ARM variant of an image, for `docker pull --platform`.

use std::sync::{Arc, Mutex};

use bramble_cluster::{Digest, Platform};

use super::{FetchError, progress::FetchProgress, transfer::Transfer};
use crate::{
    BlobRef, BlobSource, ImageConfig, ImageStore,
    manifest::{self, Document, OciPlatform},
    store::Pins,
};

type Sources = Vec<Box<dyn BlobSource>>;

impl ImageStore {
    /// The digest of the newest variant up to `version`. The variant is stored under that digest,
    /// because the digest of an index stands for the variant that suits a node best.
    pub(crate) async fn select_arm(
        &self,
        image: Digest,
        version: u8,
        sources: Sources,
    ) -> Result<(Digest, Sources), FetchError> {
        let tracker = Arc::new(Mutex::new(FetchProgress::new(Box::new(|_| {}))));
        let mut transfer = Transfer::new(Arc::clone(&self.inner), image, sources, tracker);
        let bytes = self.fetch_metadata(&mut transfer, BlobRef::Manifest(image), None).await?;
        let invalid = |source| FetchError::Document { blob: image, source };
        let variants = match manifest::parse(&bytes, &self.inner.limits).map_err(invalid)? {
            Document::Index(manifests) => manifest::images(&manifests)
                .filter_map(|it| Some((it.platform.clone()?, it.digest)))
                .collect(),
            Document::Manifest(manifest) => {
                let (requested, size) =
                    (BlobRef::Blob(manifest.config.digest), manifest.config.size);
                let bytes = self.fetch_metadata(&mut transfer, requested, Some(size)).await?;
                let config = ImageConfig::parse(&bytes).map_err(|error| invalid(error.into()))?;
                let Platform { os, architecture } = config.platform;
                vec![(OciPlatform { os, architecture, variant: None }, image)]
            }
        };
        let suitable = variants.iter().filter_map(|(platform, digest)| {
            Some((arm_version(platform).filter(|found| *found <= version)?, *digest))
        });
        let (_, digest) = suitable.max().ok_or_else(|| FetchError::NoPlatform {
            image,
            platform: format!("linux/arm/v{version}"),
            available: variants.iter().map(|(platform, _)| platform.to_string()).collect(),
        })?;
        Ok((digest, transfer.into_sources()))
    }

    async fn fetch_metadata(
        &self,
        transfer: &mut Transfer,
        requested: BlobRef,
        size: Option<u64>,
    ) -> Result<Vec<u8>, FetchError> {
        let store = Arc::clone(&self.inner);
        let mut pins = Pins::new(Arc::clone(&store));
        pins.add(requested.digest());
        transfer.blob(requested, size, store.limits.document_bytes).await?;
        Ok(crate::blocking(move || store.blobs.read_document(requested.digest())).await?)
    }
}

/// An unspecified version counts as the oldest.
fn arm_version(platform: &OciPlatform) -> Option<u8> {
    let version = platform.variant.as_deref().unwrap_or("v0").trim_start_matches('v').parse().ok();
    version.filter(|_| platform.os == "linux" && platform.architecture == "arm")
}
