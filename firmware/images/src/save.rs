//! Saves images as an archive for `docker load`, `skopeo` and [`ImageStore::load`]. It is an OCI
//! layout, with Docker's `manifest.json` for older tools.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, Write},
    sync::Arc,
};

use bramble_cluster::{Digest, ImageName};
use serde::Serialize;

use crate::{
    BlobError, ContentDigest, DocumentError, ImageStore, StoredImage,
    archive::SavedImage,
    builder::header,
    manifest::{self, Document},
    outline::Outline,
    store::Pins,
};

/// Images could not be saved. The partial archive is unusable.
#[derive(Debug, thiserror::Error)]
pub enum SaveError {
    /// An image is no longer in the store.
    #[error("image {digest} not found on this node")]
    Unknown {
        /// The digest.
        digest: Digest,
    },
    /// A blob could not be read.
    #[error(transparent)]
    Blob(#[from] BlobError),
    /// A manifest or configuration is invalid.
    #[error("`{digest}` is not valid")]
    Document {
        /// The digest.
        digest: Digest,
        /// The cause.
        #[source]
        source: DocumentError,
    },
    /// The archive could not be written, usually because the client disconnected.
    #[error("cannot write the archive")]
    Write(#[from] io::Error),
}

/// The archive's `index.json`.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Index {
    schema_version: u32,
    media_type: &'static str,
    manifests: Vec<Entry>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Entry {
    media_type: String,
    digest: String,
    size: u64,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    annotations: BTreeMap<&'static str, String>,
}

/// An archive's blobs and index entries.
#[derive(Default)]
struct Contents {
    blobs: BTreeSet<Digest>,
    entries: Vec<Entry>,
    saved: Vec<SavedImage>,
}

impl ImageStore {
    /// Writes the images with these names to one archive, storing shared blobs once. Blocks.
    pub fn save(
        &self,
        images: &BTreeMap<Digest, BTreeSet<ImageName>>,
        archive: impl Write,
    ) -> Result<(), SaveError> {
        let mut pins = Pins::new(Arc::clone(&self.inner));
        let mut contents = Contents::default();
        for (digest, names) in images {
            let image = self.find(*digest).ok_or(SaveError::Unknown { digest: *digest })?;
            for blob in image.blobs.keys() {
                pins.add(*blob);
            }
            self.describe(&image, names, &mut contents)?;
        }
        let Contents { blobs, entries, saved } = contents;
        let media_type = "application/vnd.oci.image.index.v1+json";
        let index = Index { schema_version: 2, media_type, manifests: entries };
        let mut tar = tar::Builder::new(archive);
        for (path, bytes) in [
            ("oci-layout", br#"{"imageLayoutVersion":"1.0.0"}"#.to_vec()),
            ("index.json", serde_json::to_vec(&index).map_err(io::Error::other)?),
            ("manifest.json", serde_json::to_vec(&saved).map_err(io::Error::other)?),
        ] {
            let mut header = header(tar::EntryType::Regular, bytes.len() as u64, 0o644);
            tar.append_data(&mut header, path, bytes.as_slice())?;
        }
        for blob in blobs {
            let (file, size) = self.inner.blobs.open_blob(blob, None)?;
            let mut header = header(tar::EntryType::Regular, size, 0o644);
            tar.append_data(&mut header, path(blob), file)?;
        }
        tar.into_inner()?.flush()?;
        Ok(())
    }

    fn describe(
        &self,
        image: &StoredImage,
        names: &BTreeSet<ImageName>,
        contents: &mut Contents,
    ) -> Result<(), SaveError> {
        let StoredImage { digest, manifest, .. } = *image;
        let limits = &self.inner.limits;
        let bytes = self.inner.blobs.read_document(digest)?;
        let outline = Outline::parse(&bytes, limits)
            .map_err(|source| SaveError::Document { digest, source })?;
        let referrer = outline.referrer(&ContentDigest::from(digest), bytes.len() as u64);
        let entry = |annotations| Entry {
            media_type: referrer.media_type.clone(),
            digest: referrer.digest.clone(),
            size: referrer.size,
            annotations,
        };
        if names.is_empty() {
            contents.entries.push(entry(BTreeMap::new()));
        }
        for name in names {
            let tag = name.tag().unwrap_or_default().to_owned();
            let annotations = [
                ("io.containerd.image.name", name.full()),
                ("org.opencontainers.image.ref.name", tag),
            ];
            contents.entries.push(entry(BTreeMap::from(annotations)));
        }
        let bytes = self.inner.blobs.read_document(manifest)?;
        let document = manifest::parse(&bytes, limits)
            .map_err(|source| SaveError::Document { digest: manifest, source })?;
        if let Document::Manifest(manifest) = document {
            let tags = names.iter().map(ImageName::familiar).collect();
            contents.saved.push(SavedImage {
                config: path(manifest.config.digest),
                repo_tags: Some(tags),
                layers: Some(manifest.layers.iter().map(|layer| path(layer.digest)).collect()),
            });
        }
        contents.blobs.extend(image.blobs.keys());
        Ok(())
    }
}

/// A blob's path in the archive.
fn path(digest: Digest) -> String {
    format!("blobs/sha256/{}", digest.hex())
}
