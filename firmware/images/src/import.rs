//! Turns blobs into an image: checks that they are complete and consistent, unpacks the layers and
//! registers the image.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    io::Read,
    path::{Path, PathBuf},
    rc::Rc,
    sync::{Arc, PoisonError},
};

use bramble_cluster::{Digest, ImageName, ParseImageNameError, Timestamp};

use super::{
    BlobError, DocumentError, ImageConfig, IndexError, OverLimit, Progress, StoredImage, TarError,
    UnpackError,
    layer_stack::{chain_ids, is_for_other_stack, restrict_to_stack},
    manifest::{self, Descriptor, Document, INDEX_DEPTH, Manifest},
    store::{Inner, Pins},
    unpack::{LowerLayers, Unpacker},
};

/// An image could not be loaded. No partial data remains.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// The archive cannot be read.
    #[error("cannot load the archive")]
    Archive(#[from] TarError),
    /// The archive contains no image.
    #[error("the archive contains no image: neither index.json nor manifest.json was found")]
    NoImage,
    /// A referenced file is missing from the archive.
    #[error("`{path}` is missing")]
    Missing {
        /// Its path in the archive.
        path: String,
    },
    /// An entry is neither a file nor a link to one.
    #[error("`{path}` is not part of an image")]
    NotAFile {
        /// Its path in the archive.
        path: String,
    },
    /// A manifest, index or configuration is not valid.
    #[error("`{path}` is not valid")]
    Document {
        /// The path.
        path: String,
        /// The cause.
        #[source]
        source: DocumentError,
    },
    /// No platform in the index is complete.
    #[error("{digest} is a multi-platform image, and no platform has all of its blobs")]
    NoPlatform {
        /// The digest.
        digest: Digest,
    },
    /// An image name is invalid.
    #[error(transparent)]
    Name(#[from] ParseImageNameError),
    /// A blob is invalid, or cannot be read or written.
    #[error(transparent)]
    Blob(#[from] BlobError),
    /// A layer cannot be unpacked.
    #[error(transparent)]
    Unpack(#[from] UnpackError),
    /// A limit was exceeded.
    #[error(transparent)]
    OverLimit(#[from] OverLimit),
    /// The list of images cannot be written.
    #[error(transparent)]
    Index(#[from] IndexError),
}

/// A complete image for one platform.
struct Parts {
    digest: Digest,
    manifest: Manifest,
    config: ImageConfig,
}

/// Imports one image from blobs.
pub(super) struct Import<'a> {
    store: &'a Arc<Inner>,
    pins: &'a mut Pins,
    /// Adds a blob to the store if necessary, or reports it as missing.
    provide: &'a mut dyn FnMut(Digest) -> Result<(), LoadError>,
    progress: &'a mut dyn FnMut(Progress),
    blobs: BTreeMap<Digest, u64>,
    /// Skips repeated references, which would make nested indexes take exponential time.
    visited: BTreeSet<Digest>,
    /// Whether the image is registered without being unpacked.
    pub(super) stays_packed: bool,
}

impl<'a> Import<'a> {
    pub(super) fn new(
        store: &'a Arc<Inner>,
        pins: &'a mut Pins,
        provide: &'a mut dyn FnMut(Digest) -> Result<(), LoadError>,
        progress: &'a mut dyn FnMut(Progress),
    ) -> Self {
        Self {
            store,
            pins,
            provide,
            progress,
            blobs: BTreeMap::new(),
            visited: BTreeSet::new(),
            stays_packed: false,
        }
    }

    /// Verifies, unpacks and registers `root` with names that a user assigned at `named_at`.
    /// Blocks.
    pub(super) fn run(
        mut self,
        root: Digest,
        names: &BTreeSet<ImageName>,
        named_at: Timestamp,
    ) -> Result<StoredImage, LoadError> {
        let mut found = Vec::new();
        self.collect(root, None, 0, &mut found)?;
        let best = found
            .iter()
            .enumerate()
            .min_by_key(|(index, parts)| {
                let platform = manifest::OciPlatform {
                    os: parts.config.platform.os.clone(),
                    architecture: parts.config.platform.architecture.clone(),
                    variant: None,
                };
                let rank = manifest::platform_rank(&platform, &self.store.platform);
                (rank.unwrap_or(u32::MAX), *index)
            })
            .map(|(index, _)| index);
        let best = best.ok_or(LoadError::NoPlatform { digest: root })?;
        let layers = found.iter().map(|parts| parts.config.layers.len()).sum();
        let mut done = 0;
        if !self.stays_packed {
            self.store.state().retention.mark_unpacked(root);
            for (index, parts) in found.iter().enumerate() {
                self.unpack(parts, index == best, &mut done, layers)?;
            }
        }
        let parts = found.swap_remove(best);
        let names = names.iter().map(ImageName::full).collect();
        Ok(self.store.register(StoredImage {
            digest: root,
            id: parts.manifest.config.digest,
            manifest: parts.digest,
            platform: parts.config.platform,
            names,
            named_at,
            blobs: self.blobs,
            layers: parts.config.layers,
            created: parts.config.created,
        })?)
    }

    /// Adds a blob to the store and pins it.
    fn add_blob(&mut self, digest: Digest, size: Option<u64>) -> Result<(), LoadError> {
        self.pins.add(digest);
        (self.provide)(digest)?;
        let found = self.store.blobs.size(digest).ok_or(BlobError::Missing { digest })?;
        match size {
            Some(expected) if expected != found => {
                return Err(BlobError::WrongSize { digest, expected, found }.into());
            }
            _ => self.blobs.insert(digest, found),
        };
        Ok(())
    }

    fn document(&mut self, digest: Digest, size: Option<u64>) -> Result<Vec<u8>, LoadError> {
        self.add_blob(digest, size)?;
        Ok(self.store.blobs.read_document(digest)?)
    }

    /// Collects the image of a manifest, or the complete images of an index.
    fn collect(
        &mut self,
        digest: Digest,
        size: Option<u64>,
        depth: usize,
        found: &mut Vec<Parts>,
    ) -> Result<(), LoadError> {
        if !self.visited.insert(digest) {
            return Ok(());
        }
        let invalid = |source| LoadError::Document { path: digest.to_string(), source };
        let limits = Arc::clone(&self.store.limits);
        let bytes = self.document(digest, size)?;
        match manifest::parse(&bytes, &limits).map_err(invalid)? {
            Document::Manifest(manifest) => {
                found.push(self.parts(digest, manifest)?);
                Ok(())
            }
            Document::Index(_) if depth >= INDEX_DEPTH => {
                let what = "index nesting depth";
                Err(OverLimit { what, limit: INDEX_DEPTH as u64 }.into())
            }
            Document::Index(manifests) => {
                let before = found.len();
                for child in manifest::images(&manifests) {
                    // Drop the blobs of an incomplete platform.
                    let blobs = self.blobs.clone();
                    match self.collect(child.digest, Some(child.size), depth + 1, found) {
                        Err(LoadError::Missing { .. } | LoadError::NoPlatform { .. }) => {
                            self.blobs = blobs;
                        }
                        result => result?,
                    }
                    if found.len() > limits.manifests {
                        let what = "number of manifests in an index";
                        return Err(OverLimit { what, limit: limits.manifests as u64 }.into());
                    }
                }
                if found.len() == before {
                    return Err(LoadError::NoPlatform { digest });
                }
                Ok(())
            }
        }
    }

    /// Adds all blobs of a manifest to the store.
    fn parts(&mut self, digest: Digest, manifest: Manifest) -> Result<Parts, LoadError> {
        let Descriptor { digest: id, size, .. } = manifest.config;
        let bytes = self.document(id, Some(size))?;
        let invalid = |source| LoadError::Document { path: id.to_string(), source };
        let config = ImageConfig::parse(&bytes).map_err(|error| invalid(error.into()))?;
        let (in_config, in_manifest) = (config.layers.len(), manifest.layers.len());
        if in_config != in_manifest {
            return Err(invalid(DocumentError::Layers { in_config, in_manifest }));
        }
        for layer in &manifest.layers {
            self.add_blob(layer.digest, Some(layer.size))?;
        }
        Ok(Parts { digest, manifest, config })
    }

    /// Unpacks an image's layers, or only validates them if they are for another platform.
    fn unpack(
        &mut self,
        parts: &Parts,
        is_selected: bool,
        done: &mut usize,
        layers: usize,
    ) -> Result<(), LoadError> {
        let mut budget = self.store.limits.unpacked_bytes;
        let stack = &parts.config.layers;
        for (index, (layer, blob)) in stack.iter().zip(&parts.manifest.layers).enumerate() {
            *done += 1;
            (self.progress)(Progress::Unpacking { layer: *done, layers });
            if is_selected {
                self.pins.add(*layer);
                budget = self.store.unpack_layer(*layer, &stack[..index], blob.digest, budget)?;
            } else {
                budget = self.store.validate_layer(*layer, blob.digest, budget)?;
            }
        }
        Ok(())
    }
}

impl Inner {
    /// Unpacks a layer unless it is present. Returns the remaining budget. Blocks.
    pub(super) fn unpack_layer(
        &self,
        layer: Digest,
        below: &[Digest],
        blob: Digest,
        budget: u64,
    ) -> Result<u64, LoadError> {
        let open = || Ok(Box::new(self.blobs.open_blob(blob, None)?.0) as Box<dyn Read>);
        self.unpack_archive(layer, below, open, budget)
    }

    /// [`Self::unpack_layer`] from any archive. The result is kept only if it has the layer's digest.
    pub(super) fn unpack_archive(
        &self,
        layer: Digest,
        below: &[Digest],
        open: impl FnOnce() -> Result<Box<dyn Read>, BlobError>,
        budget: u64,
    ) -> Result<u64, LoadError> {
        let lock = self.lock(layer);
        let _guard = lock.lock().unwrap_or_else(PoisonError::into_inner);
        let path = self.committed_layer_path(layer);
        let chain = chain_ids(&[below, &[layer]].concat()).last().unwrap_or(layer);
        if path.is_dir() && !is_for_other_stack(&path, chain) {
            return Ok(budget);
        }
        let inheriting = self.inheriting_layer_path(layer, chain);
        if inheriting.is_dir() {
            return Ok(budget);
        }
        if self.pending_layer_path(layer).is_dir() {
            // A build in progress has produced the same layer.
            self.commit_layers(&[layer])?;
            return Ok(budget);
        }
        let file = open()?;
        let work_dir = self.directory.join("unpacking").join(layer.hex());
        let tree = work_dir.join("tree");
        let failed = |path: &Path| {
            let path = path.to_owned();
            move |source| UnpackError::Io { layer, path, source }
        };
        self.trash.discard(&work_dir).map_err(failed(&work_dir))?;
        fs::create_dir_all(&tree).map_err(failed(&tree))?;
        let lower = Rc::new(LowerLayers::new(self.layer_paths(below), &tree));
        let result = Unpacker::new(layer, Some(&tree), &self.limits, budget)
            .and_then(|unpacker| unpacker.above(Rc::clone(&lower)).unpack(file))
            .and_then(|budget| {
                let is_separate = path.is_dir()
                    || (lower.was_consulted() && restrict_to_stack(&tree, chain).is_err());
                let path = if is_separate { inheriting } else { path };
                fs::rename(&tree, &path)
                    .and_then(|()| bramble_durable::sync_directory(&self.directory.join("layers")))
                    .map_err(failed(&path))?;
                Ok(budget)
            });
        let discarded = self.trash.discard(&work_dir).map_err(failed(&work_dir));
        let budget = result?;
        discarded?;
        Ok(budget)
    }

    /// Checks a layer without unpacking it: its digest, its size, its entries' paths. Blocks.
    fn validate_layer(&self, layer: Digest, blob: Digest, budget: u64) -> Result<u64, LoadError> {
        let (file, _) = self.blobs.open_blob(blob, None)?;
        Ok(Unpacker::new(layer, None, &self.limits, budget)?.unpack(file)?)
    }

    /// A layer's directory, whether or not it exists.
    pub(super) fn layer_path(&self, layer: Digest) -> PathBuf {
        let new = self.pending_layer_path(layer);
        if new.is_dir() { new } else { self.committed_layer_path(layer) }
    }

    /// A layer's permanent directory.
    pub(super) fn committed_layer_path(&self, layer: Digest) -> PathBuf {
        self.directory.join("layers").join(layer.hex())
    }
}
