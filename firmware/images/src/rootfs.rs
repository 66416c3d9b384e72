//! Container root file systems: an image's layers under a writable layer.
//!
//! In `containers/<id>/`, `image` records the image and layers, `upper` is the writable layer,
//! `work` belongs to overlayfs, and `rootfs` is the mount point.

use std::{
    collections::BTreeSet,
    fs, io,
    os::unix::fs::{DirBuilderExt, PermissionsExt},
    path::{Path, PathBuf},
    sync::{Arc, PoisonError},
};

use bramble_cluster::Digest;
use rustix::{
    fs::{AtFlags, CWD, StatxAttributes, StatxFlags, statx},
    io::Errno,
    mount::{UnmountFlags, unmount},
};

use super::{
    ConfigError, ImageStore, LoadError, StoredImage,
    blobs::digest_of,
    containers,
    manifest::{self, Document},
    overlay,
    store::Inner,
};

/// Maximum length of a container ID.
const ID_BYTES: usize = 64;

/// A container's root file system could not be mounted or removed.
#[derive(Debug, thiserror::Error)]
pub enum RootfsError {
    /// The image is not in the store.
    #[error("image {digest} not found on this node")]
    UnknownImage {
        /// The digest.
        digest: Digest,
    },
    /// The container ID is not a valid directory name.
    #[error("invalid container ID `{id}`")]
    BadId {
        /// The invalid ID.
        id: String,
    },
    /// The image's metadata cannot be read.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// A missing layer could not be unpacked.
    #[error("failed to unpack the image's layers")]
    Unpack(#[source] Box<LoadError>),
    /// A file system or mount operation failed.
    #[error("cannot {action} {}", path.display())]
    Io {
        /// The operation that failed.
        action: &'static str,
        /// The path.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
}

impl ImageStore {
    /// Mounts a container's root file system and returns its path. Idempotent: an existing mount
    /// keeps its writable layer.
    pub async fn mount(&self, container: &str, image: Digest) -> Result<PathBuf, RootfsError> {
        self.mount_with_room(container, image, false).await
    }

    /// Mounts a root file system whose writable layer survives a reboot.
    pub async fn mount_persistent(
        &self,
        container: &str,
        image: Digest,
    ) -> Result<PathBuf, RootfsError> {
        self.mount_with_room(container, image, true).await
    }

    /// A packed image may need the space of older ones.
    async fn mount_with_room(
        &self,
        container: &str,
        image: Digest,
        is_persistent: bool,
    ) -> Result<PathBuf, RootfsError> {
        loop {
            let inner = Arc::clone(&self.inner);
            let container = container.to_owned();
            let mounted =
                super::blocking(move || inner.mount(&container, image, is_persistent)).await;
            let is_disk_full =
                matches!(&mounted, Err(RootfsError::Unpack(error)) if error.is_disk_full());
            if !is_disk_full || self.evict_unused(true).await == 0 {
                return mounted;
            }
        }
    }

    /// Unmounts a container's root file system and deletes its writable layer, if any.
    pub async fn unmount(&self, container: &str) -> Result<(), RootfsError> {
        let inner = Arc::clone(&self.inner);
        let container = container.to_owned();
        super::blocking(move || inner.unmount(&container)).await
    }

    /// The directories that receive a container's writes. overlayfs stages files in `work`.
    pub fn writable_directories(&self, container: &str) -> Vec<PathBuf> {
        let directory = self.inner.directory.join("containers").join(container);
        ["upper", "work", "work/work"].map(|name| directory.join(name)).into()
    }

    /// The approximate size of a container's writable layer in bytes.
    pub async fn writable_layer_size(&self, container: &str) -> u64 {
        let upper = self.inner.directory.join("containers").join(container).join("upper");
        let counted = bramble_threads::spawn_blocking(move || {
            let (mut directories, mut bytes) = (vec![upper], 0_u64);
            while let Some(directory) = directories.pop() {
                for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
                    match entry.metadata() {
                        Ok(metadata) if metadata.is_dir() => directories.push(entry.path()),
                        Ok(metadata) => bytes = bytes.saturating_add(metadata.len()),
                        // Deleted concurrently.
                        Err(_) => {}
                    }
                }
            }
            bytes
        });
        counted.await.unwrap_or(0)
    }

    /// The containers that have a root file system here, mounted or left over.
    pub fn containers(&self) -> Vec<String> {
        self.inner.containers()
    }
}

fn failed(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> RootfsError {
    move |source| RootfsError::Io { action, path: path.to_owned(), source }
}

fn has_directories(directory: &Path) -> bool {
    ["upper", "work", "rootfs"].iter().all(|name| directory.join(name).is_dir())
}

impl Inner {
    fn mount(
        &self,
        container: &str,
        digest: Digest,
        is_persistent: bool,
    ) -> Result<PathBuf, RootfsError> {
        check_id(container)?;
        let lock = self.lock(digest_of(container.as_bytes()));
        let _guard = lock.lock().unwrap_or_else(PoisonError::into_inner);
        let directory = self.directory.join("containers").join(container);
        let rootfs = directory.join("rootfs");
        if is_mount_point(&rootfs).map_err(failed("inspect", &rootfs))? {
            return Ok(rootfs);
        }
        if is_persistent && let Some(layers) = self.layers_below(container, &directory) {
            let _paths_guard = self.layer_paths_lock.read().unwrap_or_else(PoisonError::into_inner);
            self.mount_on(&layers, &directory, true)?;
            return Ok(rootfs);
        }
        let has_record = self.image_of(container) == Some(digest);
        let image =
            self.use_image(container, digest).ok_or(RootfsError::UnknownImage { digest })?;
        let ensured = self.ensure_layers(&image);
        // An existing container keeps its writable layer when its record or a layer was lost.
        if is_persistent && has_directories(&directory) {
            ensured?;
            let file = directory.join("image");
            if !has_record {
                bramble_durable::corruption::report(&file, "it was rebuilt and no data was lost");
                containers::write(&file, digest, &image.layers, true)
                    .map_err(failed("write", &file))?;
            }
            let _paths_guard = self.layer_paths_lock.read().unwrap_or_else(PoisonError::into_inner);
            self.mount_on(&image.layers, &directory, true)?;
            return Ok(rootfs);
        }
        self.mount_or_clean(container, digest, &image.layers, ensured, is_persistent)
    }

    /// Mounts a new root file system from layers that belong to no image yet. Blocks.
    pub(super) fn mount_layers(
        &self,
        container: &str,
        layers: &[Digest],
    ) -> Result<PathBuf, RootfsError> {
        check_id(container)?;
        let lock = self.lock(digest_of(container.as_bytes()));
        let _guard = lock.lock().unwrap_or_else(PoisonError::into_inner);
        self.use_layers(container, layers);
        self.mount_or_clean(container, Digest::default(), layers, Ok(()), false)
    }

    /// Mounts the layers if `ensured` is `Ok`, and cleans up on failure.
    fn mount_or_clean(
        &self,
        container: &str,
        image: Digest,
        layers: &[Digest],
        ensured: Result<(), RootfsError>,
        is_persistent: bool,
    ) -> Result<PathBuf, RootfsError> {
        let directory = self.directory.join("containers").join(container);
        let rootfs = directory.join("rootfs");
        let result = ensured.and_then(|()| {
            self.make_directories(&directory, image, layers, is_persistent)?;
            let _paths_guard = self.layer_paths_lock.read().unwrap_or_else(PoisonError::into_inner);
            self.mount_on(layers, &directory, is_persistent)
        });
        if let Err(error) = result {
            if let Err(cleanup_error) = self.unmount_locked(container) {
                tracing::warn!(
                    container,
                    error = &cleanup_error as &dyn std::error::Error,
                    "failed to clean up a root file system"
                );
            }
            return Err(error);
        }
        Ok(rootfs)
    }

    /// The layers of a previously mounted container, if its directories and layers are intact.
    fn layers_below(&self, container: &str, directory: &Path) -> Option<Vec<Digest>> {
        let layers = self.layers_of(container)?;
        let is_complete = has_directories(directory) && self.is_unpacked(&layers);
        is_complete.then_some(layers)
    }

    fn mount_on(
        &self,
        layers: &[Digest],
        directory: &Path,
        is_persistent: bool,
    ) -> Result<(), RootfsError> {
        let rootfs = directory.join("rootfs");
        // overlayfs takes the topmost layer first and rejects duplicates. A lower copy of a layer
        // is completely hidden by the upper one.
        let mut seen = BTreeSet::new();
        let layers = self.layer_paths(layers).into_iter().rev();
        let layers: Vec<_> = layers.filter(|layer| seen.insert(layer.clone())).collect();
        overlay::mount(
            &layers,
            &directory.join("upper"),
            &directory.join("work"),
            &rootfs,
            is_persistent,
        )
        .map_err(failed("mount", &rootfs))
    }

    /// Unpacks the layers that are missing, because the image is packed or was damaged.
    pub(super) fn ensure_layers(&self, image: &StoredImage) -> Result<(), RootfsError> {
        let StoredImage { manifest, ref layers, .. } = *image;
        if self.is_unpacked(layers) {
            return Ok(());
        }
        self.state().retention.mark_unpacked(image.digest);
        let bytes = self.blobs.read_document(manifest).map_err(ConfigError::from)?;
        let invalid = |source| ConfigError::Invalid { digest: manifest, source };
        let document = manifest::parse(&bytes, &self.limits).map_err(invalid)?;
        let Document::Manifest(manifest) = document else {
            return Err(RootfsError::UnknownImage { digest: manifest });
        };
        let mut budget = self.limits.unpacked_bytes;
        for (index, (layer, blob)) in layers.iter().zip(&manifest.layers).enumerate() {
            budget = self
                .unpack_layer(*layer, &layers[..index], blob.digest, budget)
                .map_err(|error| RootfsError::Unpack(Box::new(error)))?;
        }
        Ok(())
    }

    /// Creates a container's directories, replacing any with the same ID.
    fn make_directories(
        &self,
        directory: &Path,
        image: Digest,
        layers: &[Digest],
        is_persistent: bool,
    ) -> Result<(), RootfsError> {
        self.trash.discard(directory).map_err(failed("remove", directory))?;
        let mut builder = fs::DirBuilder::new();
        builder.mode(0o700);
        builder.create(directory).map_err(failed("create", directory))?;
        let file = directory.join("image");
        containers::write(&file, image, layers, is_persistent).map_err(failed("write", &file))?;
        for name in ["upper", "work", "rootfs"] {
            let path = directory.join(name);
            fs::create_dir(&path).map_err(failed("create", &path))?;
            // The upper directory's mode is that of the container's `/`, whatever our umask is.
            let mode = fs::Permissions::from_mode(0o755);
            fs::set_permissions(&path, mode).map_err(failed("create", &path))?;
        }
        Ok(())
    }

    /// Unmounts a container's root file system but keeps its writable layer. Blocks.
    pub(super) fn detach(&self, container: &str) -> Result<(), RootfsError> {
        let rootfs = self.directory.join("containers").join(container).join("rootfs");
        detach(&rootfs).map_err(failed("unmount", &rootfs))
    }

    pub(super) fn unmount(&self, container: &str) -> Result<(), RootfsError> {
        check_id(container)?;
        let lock = self.lock(digest_of(container.as_bytes()));
        let _guard = lock.lock().unwrap_or_else(PoisonError::into_inner);
        self.unmount_locked(container)
    }

    fn unmount_locked(&self, container: &str) -> Result<(), RootfsError> {
        let directory = self.directory.join("containers").join(container);
        self.detach(container)?;
        self.trash.discard(&directory).map_err(failed("remove", &directory))?;
        if let Some(image) = self.image_of(container) {
            self.record_use(image);
        }
        if self.release_image(container) {
            self.collect_garbage();
        }
        Ok(())
    }
}

/// Unmounts everything at `path`, if anything.
fn detach(path: &Path) -> io::Result<()> {
    loop {
        match unmount(path, UnmountFlags::NOFOLLOW) {
            Ok(()) => {}
            Err(Errno::INVAL | Errno::NOENT) => return Ok(()),
            Err(Errno::BUSY) => {
                // Still in use. A lazy unmount completes when the last user exits.
                tracing::warn!(path = %path.display(), "mount is still in use; detached it");
                unmount(path, UnmountFlags::NOFOLLOW | UnmountFlags::DETACH)?;
            }
            Err(errno) => return Err(errno.into()),
        }
    }
}

fn is_mount_point(path: &Path) -> io::Result<bool> {
    match statx(CWD, path, AtFlags::SYMLINK_NOFOLLOW, StatxFlags::BASIC_STATS) {
        Err(Errno::NOENT) => Ok(false),
        result => Ok(result?.stx_attributes.contains(StatxAttributes::MOUNT_ROOT)),
    }
}

fn check_id(id: &str) -> Result<(), RootfsError> {
    let is_valid = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    if id.is_empty() || id.len() > ID_BYTES || id.starts_with('.') || !id.bytes().all(is_valid) {
        return Err(RootfsError::BadId { id: id.chars().take(ID_BYTES).collect() });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::check_id;

    #[test]
    fn ids_that_are_paths_are_refused() {
        for id in ["", ".", "..", "a/b", "a\0", ".hidden", &"x".repeat(65), "é"] {
            assert!(check_id(id).is_err(), "{id}");
        }
        assert!(check_id("web.1-a_B").is_ok());
    }
}
