//! Commits a container: its image plus its writable layer becomes a new image.

use std::{collections::BTreeSet, io::BufWriter, path::Path, sync::Arc};

use bramble_cluster::{Digest, ImageName};

use super::{
    BlobError, Change, ChangesError, ConfigError, DocumentError, Draft, ImageStore, LoadError,
    RootfsError, StoredImage,
    blobs::{SpooledBlob, digest_of},
    changes::archive_changes,
    clock,
    compression::CHUNK_BYTES,
    draft::NewLayer,
    import::Import,
    manifest::{self, Document},
    store::{Inner, Pins},
};

/// A container could not be committed.
#[derive(Debug, thiserror::Error)]
pub enum CommitError {
    /// The container has no root file system on this node.
    #[error("container {container} has no file system on this node")]
    UnknownContainer {
        /// The name of the container's root file system.
        container: String,
    },
    /// The container's image was removed.
    #[error("the image of container {container} was removed: its layers cannot be reused")]
    ImageGone {
        /// The name of the container's root file system.
        container: String,
    },
    /// The container's image cannot be read.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The container's root file system cannot be unmounted or moved.
    #[error(transparent)]
    Rootfs(#[from] RootfsError),
    /// An archive of files cannot be read.
    #[error("cannot read the archive")]
    Read(#[source] std::io::Error),
    /// The writable layer cannot be archived.
    #[error(transparent)]
    Changes(#[from] ChangesError),
    /// A blob could not be written.
    #[error(transparent)]
    Blob(#[from] BlobError),
    /// The manifest or configuration would be invalid.
    #[error("cannot encode the image metadata")]
    Describe(#[from] DocumentError),
    /// The store refused the image.
    #[error("the image was rejected")]
    Refused(#[source] Box<LoadError>),
}

impl ImageStore {
    /// Commits a container as an image with these names. Its root file system is unchanged. The
    /// container should be paused or stopped.
    pub async fn commit(
        &self,
        container: &str,
        change: Change,
        names: BTreeSet<ImageName>,
    ) -> Result<StoredImage, CommitError> {
        let (store, container) = (self.clone(), container.to_owned());
        super::blocking(move || {
            store.collect_after(|pins| store.inner.commit(&container, change, &names, pins))
        })
        .await
    }
}

impl Inner {
    fn commit(
        self: &Arc<Self>,
        container: &str,
        change: Change,
        names: &BTreeSet<ImageName>,
        pins: &mut Pins,
    ) -> Result<StoredImage, CommitError> {
        let unknown = || CommitError::UnknownContainer { container: container.to_owned() };
        let image = self.image_of(container).ok_or_else(unknown)?;
        let image_removed = || CommitError::ImageGone { container: container.to_owned() };
        let base = self.draft(self.image(image).ok_or_else(image_removed)?.digest)?;
        base.dependencies().for_each(|digest| pins.add(digest));
        let upper = self.directory.join("containers").join(container).join("upper");
        let layer = match self.archive_layer(&upper)? {
            Some(blob) => {
                pins.add(blob.digest());
                let layer = NewLayer { digest: blob.digest(), size: blob.size() };
                blob.commit()?;
                Some(layer)
            }
            None => None,
        };
        let draft = base.then(change, layer, &self.limits)?.with_parent(image)?;
        self.finish(&draft, names, pins)
    }

    /// Opens a stored image as the base of a new one. Blocks.
    pub(super) fn draft(&self, digest: Digest) -> Result<Draft, ConfigError> {
        let image = self.image(digest).ok_or(ConfigError::Unknown { digest })?;
        let (_, config) = self.config_document(digest)?;
        let manifest = self.blobs.read_document(image.manifest)?;
        let invalid = |source| ConfigError::Invalid { digest: image.manifest, source };
        match manifest::parse(&manifest, &self.limits).map_err(invalid)? {
            Document::Manifest(manifest) => Draft::of(digest, config, manifest).map_err(invalid),
            Document::Index(_) => Err(ConfigError::Unknown { digest: image.manifest }),
        }
    }

    /// Archives a writable layer. Returns `None` if it is empty. Blocks.
    pub(super) fn archive_layer(&self, upper: &Path) -> Result<Option<SpooledBlob>, CommitError> {
        let mut writer = self.blobs.writer()?;
        let archive = BufWriter::with_capacity(CHUNK_BYTES, &mut writer);
        let entries = archive_changes(upper, archive, &self.limits)?;
        Ok(if entries == 0 { None } else { Some(writer.finish()?) })
    }

    /// Writes a draft's metadata and registers the image. Its layers must be present. Blocks.
    pub(super) fn finish(
        self: &Arc<Self>,
        draft: &Draft,
        names: &BTreeSet<ImageName>,
        pins: &mut Pins,
    ) -> Result<StoredImage, CommitError> {
        let (config, manifest) = draft.documents()?;
        let mut root = Digest::default();
        for document in [&config, &manifest] {
            root = digest_of(document);
            pins.add(root);
            self.blobs.write(document)?;
        }
        Import::new(self, pins, &mut |_| Ok(()), &mut |_| {})
            .run(root, names, clock::now())
            .map_err(|error| CommitError::Refused(Box::new(error)))
    }
}
