//! The workspace of a build: mounts drafts and turns their changes into layers.
//!
//! A new layer is the renamed upper directory, so nothing is unpacked again. It waits in `making/`,
//! and its archive in `incoming/`, until the build ends. All are then synced together and renamed.
//! The next start deletes the leftovers of an interrupted build.

use std::{
    collections::BTreeSet,
    fs, io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use bramble_cluster::{Digest, ImageName};
use rustix::fs::{Mode, OFlags, lgetxattr, syncfs};

use super::{
    BlobError, CommitError, Draft, ImageStore, RootfsError, StoredImage,
    blobs::SpooledBlob,
    changes::{MOUNT_POINTS, OPAQUE},
    draft::NewLayer,
    store::{Inner, Pins},
};

/// Retains a build's inputs and outputs until it is dropped.
pub struct BuildWorkspace {
    pub(super) store: Arc<Inner>,
    pins: Mutex<Pins>,
    /// Archives of new layers.
    archives: Mutex<Vec<SpooledBlob>>,
    /// The build's temporary directories.
    pub(super) directories: Mutex<Vec<PathBuf>>,
}

impl std::fmt::Debug for BuildWorkspace {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("BuildWorkspace").finish_non_exhaustive()
    }
}

impl ImageStore {
    /// Creates a workspace for one build.
    pub fn workspace(&self) -> Arc<BuildWorkspace> {
        let (store, pins) = (Arc::clone(&self.inner), Pins::new(Arc::clone(&self.inner)));
        let (archives, directories) = (Mutex::default(), Mutex::default());
        Arc::new(BuildWorkspace { store, pins: Mutex::new(pins), archives, directories })
    }
}

impl BuildWorkspace {
    /// Opens a stored image as a base.
    pub async fn open(self: &Arc<Self>, image: Digest) -> Result<Draft, RootfsError> {
        self.blocking(move |workspace| {
            let draft = workspace.store.draft(image)?;
            workspace.pin(&draft);
            let found = workspace.store.image(image);
            let found = found.ok_or(RootfsError::UnknownImage { digest: image })?;
            workspace.store.ensure_layers(&found)?;
            Ok(draft)
        })
        .await
    }

    /// Returns a step's cached result.
    pub async fn cached(self: &Arc<Self>, step: Digest) -> Option<Draft> {
        self.blocking(move |workspace| {
            let draft = workspace.store.cached_step(step)?;
            workspace.pin(&draft);
            // The step may have been pruned before it was pinned.
            workspace.store.has_step(step).then_some(draft)
        })
        .await
    }

    /// Mounts a root file system with a draft's files.
    pub async fn mount(
        self: &Arc<Self>,
        container: &str,
        draft: &Draft,
    ) -> Result<PathBuf, RootfsError> {
        let (container, layers) = (container.to_owned(), draft.layers().to_vec());
        self.blocking(move |workspace| workspace.store.mount_layers(&container, &layers)).await
    }

    /// Unmounts a root file system and turns its changes, if any, into a layer.
    pub async fn take_layer(
        self: &Arc<Self>,
        container: &str,
    ) -> Result<Option<NewLayer>, CommitError> {
        let container = container.to_owned();
        self.blocking(move |workspace| workspace.take(&container)).await
    }

    /// Unmounts a root file system and discards its changes.
    pub async fn unmount(self: &Arc<Self>, container: &str) -> Result<(), RootfsError> {
        let container = container.to_owned();
        self.blocking(move |workspace| workspace.store.unmount(&container)).await
    }

    /// Syncs the new layers and adds the steps to the build cache.
    pub async fn keep(self: &Arc<Self>, steps: Vec<(Digest, Draft)>) -> Result<(), CommitError> {
        self.blocking(move |workspace| workspace.commit_all(&steps)).await
    }

    /// Registers a draft as an image with these names.
    pub async fn finish(
        self: &Arc<Self>,
        draft: &Draft,
        names: BTreeSet<ImageName>,
    ) -> Result<StoredImage, CommitError> {
        let draft = draft.clone();
        self.blocking(move |workspace| {
            workspace.commit_all(&[])?;
            workspace.store.finish(&draft, &names, &mut workspace.pins())
        })
        .await
    }

    pub(super) async fn blocking<T: Send + 'static>(
        self: &Arc<Self>,
        action: impl FnOnce(&Self) -> T + Send + 'static,
    ) -> T {
        let workspace = Arc::clone(self);
        super::blocking(move || action(&workspace)).await
    }

    fn pins(&self) -> MutexGuard<'_, Pins> {
        self.pins.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn pin(&self, draft: &Draft) {
        let mut pins = self.pins();
        draft.dependencies().for_each(|digest| pins.add(digest));
    }

    fn take(&self, container: &str) -> Result<Option<NewLayer>, CommitError> {
        let store = &self.store;
        let unknown = || CommitError::UnknownContainer { container: container.to_owned() };
        store.image_of(container).ok_or_else(unknown)?;
        store.detach(container)?;
        let upper = store.directory.join("containers").join(container).join("upper");
        remove_mount_points(&upper);
        self.remove_touched_directory(container, &upper.join("etc"));
        let layer = match store.archive_layer(&upper)? {
            Some(archive) => {
                let layer = NewLayer { digest: archive.digest(), size: archive.size() };
                self.pins().add(layer.digest);
                self.stage_layer(&upper, layer.digest)?;
                self.archives.lock().unwrap_or_else(PoisonError::into_inner).push(archive);
                Some(layer)
            }
            None => None,
        };
        store.unmount(container)?;
        Ok(layer)
    }

    /// Drops `/etc` from a layer if it was copied up only for mount points that are now removed.
    fn remove_touched_directory(&self, container: &str, etc: &Path) {
        let attributes = |path: &Path| {
            let found = fs::symlink_metadata(path).ok().filter(fs::Metadata::is_dir)?;
            Some((found.mode(), found.uid(), found.gid()))
        };
        let layers = self.store.layers_of(container).unwrap_or_default();
        let mut below =
            self.store.layer_paths(&layers).into_iter().rev().map(|layer| layer.join("etc"));
        let below = below.find_map(|path| attributes(&path));
        let is_opaque = lgetxattr(etc, OPAQUE, &mut [0; 1]).is_ok();
        if below.is_some() && attributes(etc) == below && !is_opaque {
            // Succeeds only if the directory is empty.
            let _ = fs::remove_dir(etc);
        }
    }

    /// Moves an upper directory to the pending layers.
    fn stage_layer(&self, upper: &Path, layer: Digest) -> Result<(), RootfsError> {
        let lock = self.store.lock(layer);
        let _guard = lock.lock().unwrap_or_else(PoisonError::into_inner);
        if self.store.layer_path(layer).is_dir() {
            return Ok(());
        }
        let path = self.store.pending_layer_path(layer);
        let failed = |source| RootfsError::Io { action: "keep", path: path.clone(), source };
        fs::rename(upper, &path).map_err(failed)
    }

    fn commit_all(&self, steps: &[(Digest, Draft)]) -> Result<(), CommitError> {
        let archives =
            std::mem::take(&mut *self.archives.lock().unwrap_or_else(PoisonError::into_inner));
        for (step, draft) in steps {
            self.store.write_step(*step, draft);
        }
        if archives.is_empty() {
            return Ok(());
        }
        let layers: Vec<Digest> = archives.iter().map(SpooledBlob::digest).collect();
        self.store.commit_layers(&layers)?;
        Ok(SpooledBlob::commit_synced(archives)?)
    }
}

impl Inner {
    /// The path of a pending layer.
    pub(super) fn pending_layer_path(&self, layer: Digest) -> PathBuf {
        self.directory.join("making").join(layer.hex())
    }

    /// Syncs pending layers and moves them to their final paths. Blocks.
    pub(super) fn commit_layers(&self, layers: &[Digest]) -> Result<(), BlobError> {
        let failed =
            |source| BlobError::Io { action: "write", path: self.directory.clone(), source };
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let directory = rustix::fs::open(&self.directory, flags, Mode::empty());
        directory.and_then(syncfs).map_err(|errno| failed(errno.into()))?;
        // A concurrent mount must not see a layer's path change.
        let _guard = self.layer_paths_lock.write().unwrap_or_else(PoisonError::into_inner);
        for layer in layers {
            match fs::rename(self.pending_layer_path(*layer), self.committed_layer_path(*layer)) {
                // Another build has already committed the same layer.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                result => result.map_err(failed)?,
            }
        }
        bramble_durable::sync_directory(&self.directory.join("layers")).map_err(failed)
    }
}

/// Removes the runtime's mount points if they are empty.
fn remove_mount_points(upper: &Path) {
    for path in MOUNT_POINTS.map(|name| upper.join(name)) {
        match fs::symlink_metadata(&path) {
            // Succeeds only if the directory is empty.
            Ok(found) if found.is_dir() => drop(fs::remove_dir(&path)),
            Ok(found) if found.is_file() && found.len() == 0 => drop(fs::remove_file(&path)),
            _ => {}
        }
    }
}
