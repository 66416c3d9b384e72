//! Accepts a pushed manifest: verifies its references and makes an image ready to run.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use bramble_cluster::{Digest, ImageName, ParseImageNameError, chain, limits};

use super::{Inner, Pins, is_tagged, take_names};
use crate::{
    BlobError, ContentDigest, DocumentError, IndexError, LoadError, OverLimit,
    blobs::digest_of,
    clock,
    content_digest::Sha512Hasher,
    import::Import,
    manifest::INDEX_DEPTH,
    outline::{Outline, Part},
};

/// The result of a manifest push.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PushedManifest {
    /// The manifest's digest, as it was pushed.
    pub digest: ContentDigest,
    /// The digest of the manifest that it refers to.
    pub subject: Option<String>,
    /// Why no node can run it, if it is an image.
    pub load_error: Option<String>,
}

/// A manifest was rejected and not stored.
#[derive(Debug, thiserror::Error)]
pub enum PushManifestError {
    /// The repository or tag name is invalid.
    #[error(transparent)]
    Name(#[from] ParseImageNameError),
    /// The manifest is invalid.
    #[error("invalid manifest")]
    Document(#[from] DocumentError),
    /// The content does not match the declared digest.
    #[error("manifest digest mismatch: expected {expected}, got {found}")]
    WrongDigest {
        /// The declared digest.
        expected: ContentDigest,
        /// The actual digest.
        found: ContentDigest,
    },
    /// A referenced blob has not been pushed.
    #[error("{} not found: push it before the manifest that references it", blobs[0])]
    Missing {
        /// The missing blobs. Never empty.
        blobs: Vec<ContentDigest>,
    },
    /// A built image could not be unpacked.
    #[error(transparent)]
    Load(LoadError),
    /// A limit was exceeded.
    #[error(transparent)]
    OverLimit(#[from] OverLimit),
    /// The manifest could not be read or written.
    #[error(transparent)]
    Blob(#[from] BlobError),
    /// The index could not be written.
    #[error(transparent)]
    Index(#[from] IndexError),
}

/// Collects a manifest's references.
struct References<'a> {
    store: &'a Inner,
    pins: &'a mut Pins,
    found: BTreeMap<Digest, u64>,
    missing: Vec<ContentDigest>,
    /// Whether they include a runnable image.
    is_image: bool,
}

impl References<'_> {
    fn collect(&mut self, outline: &Outline, depth: usize) -> Result<(), PushManifestError> {
        self.is_image |= outline.is_image();
        for blob in outline.blobs() {
            self.add_reference(blob)?;
        }
        if depth >= INDEX_DEPTH && !outline.manifests().is_empty() {
            let what = "index nesting depth";
            return Err(OverLimit { what, limit: INDEX_DEPTH as u64 }.into());
        }
        for manifest in outline.manifests() {
            let is_new = self.add_reference(manifest)?;
            if let Some(digest) = is_new {
                let bytes = self.store.blobs.read_document(digest)?;
                let outline = Outline::parse(&bytes, &self.store.limits)?;
                self.collect(&outline, depth + 1)?;
            }
        }
        Ok(())
    }

    /// Records a reference. Returns its store digest if it is present and not yet recorded.
    fn add_reference(&mut self, part: &Part) -> Result<Option<Digest>, PushManifestError> {
        let digest = part.digest()?;
        let known = self.store.store_digest(&digest);
        if let Some(known) = known {
            self.pins.add(known);
        }
        let size = known.and_then(|known| self.store.blobs.size(known));
        match (known, size) {
            (Some(known), Some(size)) if size == part.size => {
                Ok(self.found.insert(known, size).is_none().then_some(known))
            }
            _ if part.is_foreign() => Ok(None),
            _ => {
                self.missing.push(digest);
                Ok(None)
            }
        }
    }
}

/// The destination of a push.
pub(super) struct Destination {
    /// The fully qualified repository.
    pub(super) full_name: String,
    pub(super) tags: BTreeSet<ImageName>,
}

impl Inner {
    /// Stores a pushed manifest. Blocks.
    pub(super) fn push(
        self: &Arc<Self>,
        pins: &mut Pins,
        destination: Destination,
        expected: Option<ContentDigest>,
        bytes: &[u8],
    ) -> Result<PushedManifest, PushManifestError> {
        let outline = Outline::parse(bytes, &self.limits)?;
        let root = digest_of(bytes);
        let digest = self.verify_digest(root, expected, bytes)?;
        let References { pins, found, is_image, .. } =
            self.write_manifest(pins, &outline, bytes)?;
        let mut load_error = None;
        // An untagged manifest may belong to an index and be for another platform.
        let is_listed = self.image(root).is_some() || (is_image && !destination.tags.is_empty());
        let is_listed = is_listed
            && match self.list_image(root, &destination, &found, pins) {
                Ok(()) => true,
                Err(LoadError::Blob(error @ BlobError::DiskFull(_))) => return Err(error.into()),
                Err(LoadError::Index(error)) => return Err(error.into()),
                Err(error) => {
                    load_error = Some(chain(&error));
                    false
                }
            };
        self.record_artifact(root, &destination, &found, &digest, is_listed)?;
        self.state().unreferenced.retain(|digest| !found.contains_key(digest));
        Ok(PushedManifest { digest, subject: outline.subject().map(str::to_owned), load_error })
    }

    /// Stores, unpacks and lists a built image. Blocks.
    pub(super) fn add_built(
        self: &Arc<Self>,
        pins: &mut Pins,
        bytes: &[u8],
        names: &BTreeSet<ImageName>,
    ) -> Result<Digest, PushManifestError> {
        let outline = Outline::parse(bytes, &self.limits)?;
        let root = digest_of(bytes);
        let References { pins, found, .. } = self.write_manifest(pins, &outline, bytes)?;
        self.import_present(root, names, pins).map_err(PushManifestError::Load)?;
        self.change(|images, _| {
            // Attestations are no part of what runs, but a later push needs them.
            images.entry(root).and_modify(|image| image.blobs.extend(&found));
            Ok::<_, IndexError>(())
        })?;
        self.state().unreferenced.retain(|digest| !found.contains_key(digest));
        Ok(root)
    }

    /// Writes a manifest if everything that it references is present, and pins all of it.
    fn write_manifest<'a>(
        &'a self,
        pins: &'a mut Pins,
        outline: &Outline,
        bytes: &[u8],
    ) -> Result<References<'a>, PushManifestError> {
        let root = digest_of(bytes);
        pins.add(root);
        let found = BTreeMap::from([(root, bytes.len() as u64)]);
        let mut parts =
            References { store: self, pins, found, missing: Vec::new(), is_image: false };
        parts.collect(outline, 0)?;
        if !parts.missing.is_empty() {
            return Err(PushManifestError::Missing { blobs: parts.missing });
        }
        self.blobs.write(bytes)?;
        Ok(parts)
    }

    /// Unpacks and names an image whose blobs are in the store.
    fn import_present(
        self: &Arc<Self>,
        root: Digest,
        names: &BTreeSet<ImageName>,
        pins: &mut Pins,
    ) -> Result<(), LoadError> {
        let mut provide = |digest: Digest| match self.blobs.size(digest) {
            Some(_) => Ok(()),
            None => Err(LoadError::Missing { path: digest.to_string() }),
        };
        Import::new(self, pins, &mut provide, &mut |_| {}).run(root, names, clock::now()).map(drop)
    }

    /// Verifies the declared digest, and returns the digest under which the manifest is served.
    fn verify_digest(
        &self,
        root: Digest,
        expected: Option<ContentDigest>,
        bytes: &[u8],
    ) -> Result<ContentDigest, PushManifestError> {
        let Some(expected) = expected else { return Ok(self.client_digest(root)) };
        let found = match &expected {
            ContentDigest::Sha256(_) => root.into(),
            ContentDigest::Sha512(_) => {
                let mut hasher = Sha512Hasher::new();
                hasher.update(bytes);
                hasher.finish()
            }
        };
        if found != expected {
            return Err(PushManifestError::WrongDigest { expected, found });
        }
        Ok(found)
    }

    /// Unpacks and lists an image that was pushed.
    fn list_image(
        self: &Arc<Self>,
        root: Digest,
        destination: &Destination,
        found: &BTreeMap<Digest, u64>,
        pins: &mut Pins,
    ) -> Result<(), LoadError> {
        if !destination.tags.is_empty() {
            self.import_present(root, &destination.tags, pins)?;
        }
        self.change(|images, _| {
            if let Some(image) = images.get_mut(&root) {
                // The registry must also keep attestations and other platforms.
                image.blobs.extend(found);
                image.names.insert(destination.full_name.clone());
            }
            Ok(())
        })
    }

    /// Records a non-runnable artifact, and moves the tags to the latest push.
    fn record_artifact(
        &self,
        root: Digest,
        destination: &Destination,
        found: &BTreeMap<Digest, u64>,
        digest: &ContentDigest,
        is_listed: bool,
    ) -> Result<(), PushManifestError> {
        let tags: BTreeSet<String> = destination.tags.iter().map(ImageName::full).collect();
        self.change_pushed(|pushed| {
            for artifact in pushed.artifacts.values_mut() {
                artifact.names.retain(|name| !is_tagged(name) || !tags.contains(name));
            }
            if let ContentDigest::Sha512(text) = digest {
                pushed.long_digests.insert(text.clone(), root);
            }
            if is_listed {
                pushed.artifacts.remove(&root);
                return Ok(());
            }
            let artifact = pushed.artifacts.entry(root).or_default();
            artifact.names.extend(tags.iter().cloned().chain([destination.full_name.clone()]));
            artifact.blobs.clone_from(found);
            artifact.named_at = clock::now();
            if pushed.artifacts.len() > limits::IMAGES {
                let what = "number of artifact manifests in the registry";
                return Err(OverLimit { what, limit: limits::IMAGES as u64 }.into());
            }
            Ok::<_, PushManifestError>(())
        })?;
        if !is_listed {
            self.change(|images, _| {
                take_names(images, &tags);
                Ok::<_, IndexError>(())
            })?;
        }
        Ok(())
    }
}
