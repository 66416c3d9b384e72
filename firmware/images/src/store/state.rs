//! The store's in-memory state and garbage collection.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use bramble_cluster::{Digest, Timestamp};

use super::{ConfigError, Inner};
use crate::{
    IndexError, StoredImage, containers::Containers, index, keyed::keyed, layer_stack,
    pushed::Pushed, retention::Retention, steps::Steps,
};

#[derive(Debug, Default)]
pub(crate) struct State {
    pub(crate) images: BTreeMap<Digest, StoredImage>,
    /// Reference counts of blobs and layers that are about to belong to an image.
    pins: BTreeMap<Digest, usize>,
    /// The pinned blobs being fetched from outside the LAN, which other nodes can wait for.
    downloading: BTreeMap<Digest, usize>,
    /// The image and layers of each container.
    containers: Containers,
    /// The blobs and layers that the build cache keeps.
    pub(crate) steps: Steps,
    /// Which images the cluster needs, and which stay packed.
    pub(crate) retention: Retention,
    /// The non-runnable artifacts.
    pub(super) pushed: Pushed,
    /// Uploaded or mounted blobs that await a manifest.
    pub(super) unreferenced: BTreeSet<Digest>,
}

impl Inner {
    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        // A panic cannot leave the state inconsistent, because each update is a single step.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Updates the image index, on disk first and then in memory. Readers never wait for the disk.
    /// Blocks.
    pub(crate) fn change<T, E: From<IndexError>>(
        &self,
        action: impl FnOnce(&mut BTreeMap<Digest, StoredImage>, &Containers) -> Result<T, E>,
    ) -> Result<T, E> {
        let _guard = self.index_lock.lock().unwrap_or_else(PoisonError::into_inner);
        let (before, containers) = {
            let state = self.state();
            (state.images.clone(), state.containers.clone())
        };
        let mut images = before.clone();
        let result = action(&mut images, &containers)?;
        if images != before {
            index::write(&self.directory.join("index"), &images)?;
            self.state().images = images;
            self.changes.send_modify(|count| *count += 1);
        }
        Ok(result)
    }

    /// Updates the index, then collects unused data, including cached build steps. Blocks.
    pub(crate) fn change_and_collect<T, E: From<IndexError>>(
        &self,
        action: impl FnOnce(&mut BTreeMap<Digest, StoredImage>, &Containers) -> Result<T, E>,
    ) -> Result<T, E> {
        let mut layers = BTreeSet::new();
        let result = self.change(|images, containers| {
            layers = images.values().flat_map(|image| image.layers.clone()).collect();
            action(images, containers)
        })?;
        self.remove_steps_without(&layers);
        self.collect_garbage();
        Ok(result)
    }

    /// Adds an image whose blobs are all present. Names that a user assigned move from other
    /// images. Names from an automatic fetch do not, because it may be an older image for a running
    /// task. Blocks.
    pub(crate) fn register(&self, mut image: StoredImage) -> Result<StoredImage, IndexError> {
        if image.named_at != Timestamp::default() {
            self.forget_pulls(&image.names)?;
        }
        self.change(|images, _| {
            if image.named_at == Timestamp::default() {
                let others = images.values().filter(|other| other.digest != image.digest);
                let taken: BTreeSet<_> = others.flat_map(|other| &other.names).collect();
                image.names.retain(|name| !is_tagged(name) || !taken.contains(name));
            } else {
                take_names(images, &image.names);
            }
            if let Some(previous) = images.get(&image.digest) {
                image.names.extend(previous.names.iter().cloned());
                image.named_at = image.named_at.max(previous.named_at);
            }
            images.insert(image.digest, image.clone());
            Ok(image)
        })
    }

    /// A stored image's configuration digest and raw configuration. Blocks.
    pub(crate) fn config_document(&self, digest: Digest) -> Result<(Digest, Vec<u8>), ConfigError> {
        let image = self.state().images.get(&digest).map(|image| image.id);
        let id = image.ok_or(ConfigError::Unknown { digest })?;
        Ok((id, self.blobs.read_document(id)?))
    }

    pub(crate) fn image(&self, digest: Digest) -> Option<StoredImage> {
        self.state().images.get(&digest).cloned()
    }

    /// Records that a container uses an image. Returns `None` if the image is missing.
    pub(crate) fn use_image(&self, container: &str, digest: Digest) -> Option<StoredImage> {
        let mut state = self.state();
        let image = state.images.get(&digest)?.clone();
        state.containers.insert(container.to_owned(), (digest, image.layers.clone()));
        Some(image)
    }

    /// Records that a container uses layers that belong to no image yet.
    pub(crate) fn use_layers(&self, container: &str, layers: &[Digest]) {
        let entry = (Digest::default(), layers.to_vec());
        self.state().containers.insert(container.to_owned(), entry);
    }

    pub(crate) fn image_of(&self, container: &str) -> Option<Digest> {
        self.state().containers.get(container).map(|(image, _)| *image)
    }

    /// A container's layers, lowest first, or `None` if it was never mounted.
    pub(crate) fn layers_of(&self, container: &str) -> Option<Vec<Digest>> {
        let state = self.state();
        let (_, layers) = state.containers.get(container)?;
        (!layers.is_empty()).then(|| layers.clone())
    }

    /// Removes a container's record. Returns whether its image no longer keeps the layers.
    pub(crate) fn release_image(&self, container: &str) -> bool {
        let mut state = self.state();
        let Some((digest, _)) = state.containers.remove(container) else { return false };
        digest != Digest::default()
            && (!state.images.contains_key(&digest) || state.retention.is_packed(digest))
    }

    /// Whether a blob is still being downloaded.
    pub(crate) fn is_downloading(&self, digest: Digest) -> bool {
        let is_pending = self.state().downloading.contains_key(&digest);
        is_pending && self.blobs.size(digest).is_none()
    }

    /// The containers that have a record.
    pub(crate) fn containers(&self) -> Vec<String> {
        self.state().containers.keys().cloned().collect()
    }

    /// The lock for creating the object with this digest.
    pub(crate) fn lock(&self, digest: Digest) -> Arc<Mutex<()>> {
        keyed(&self.locks, digest)
    }

    /// The lock for fetching this digest.
    pub(crate) fn fetch_lock(&self, digest: Digest) -> Arc<tokio::sync::Mutex<()>> {
        keyed(&self.fetches, digest)
    }

    /// Removes unused blobs and layers. The next run retries any failures. Blocks.
    pub(crate) fn collect_garbage(&self) {
        let mut discarded = Vec::new();
        {
            // Hold the lock until everything is unlinked, so that nothing gains a user meanwhile.
            let state = self.state();
            let needed = state.needed_blobs();
            for digest in self.blobs.list().unwrap_or_default() {
                if needed.contains(&digest) {
                    continue;
                }
                if let Err(error) = self.blobs.remove(digest) {
                    tracing::warn!(%digest, error = &error as &dyn std::error::Error, "failed to remove a blob");
                }
            }
            let needed = state.needed_layers();
            let directories =
                ["layers", "making"].map(|name| fs::read_dir(self.directory.join(name)));
            for entry in directories.into_iter().flatten().flatten().flatten() {
                let text = format!("sha256:{}", entry.file_name().to_string_lossy());
                let inheriting = layer_stack::parse_name(&entry.file_name().to_string_lossy());
                if text.parse().is_ok_and(|digest| needed.contains(&digest))
                    || inheriting.is_some_and(|(layer, chain)| state.needs_in_stack(layer, chain))
                {
                    continue;
                }
                match self.trash.take(&entry.path()) {
                    Ok(tree) => discarded.extend(tree),
                    Err(error) => tracing::warn!(layer = text, %error, "failed to remove a layer"),
                }
            }
        }
        // Deleting a layer's files is slow, so do it without the lock.
        for tree in discarded {
            if let Err(error) = tree.remove() {
                tracing::warn!(%error, "failed to remove discarded files; they will be removed at the next start");
            }
        }
    }
}

impl State {
    pub(super) fn new(
        images: BTreeMap<Digest, StoredImage>,
        containers: Containers,
        pushed: Pushed,
    ) -> Self {
        Self { images, containers, pushed, ..Self::default() }
    }

    pub(crate) const fn containers(&self) -> &Containers {
        &self.containers
    }

    /// Whether the copy of a layer that was unpacked for one stack is still needed.
    fn needs_in_stack(&self, layer: Digest, chain: Digest) -> bool {
        let images = self.unpacked_images().map(|image| &image.layers);
        let mut stacks = images.chain(self.containers.values().map(|(_, layers)| layers));
        self.pins.contains_key(&layer)
            || self.steps.values().flatten().any(|needed| *needed == layer)
            || stacks.any(|stack| {
                stack.contains(&layer) && layer_stack::chain_ids(stack).any(|id| id == chain)
            })
    }

    fn unpacked_images(&self) -> impl Iterator<Item = &StoredImage> {
        self.images.values().filter(|image| !self.retention.is_packed(image.digest))
    }

    fn needed_blobs(&self) -> BTreeSet<Digest> {
        let mut needed: BTreeSet<Digest> = self.pins.keys().copied().collect();
        needed.extend(self.images.values().flat_map(|image| image.blobs.keys()));
        needed.extend(self.steps.values().flatten());
        needed.extend(self.pushed.artifacts.values().flat_map(|artifact| artifact.blobs.keys()));
        needed.extend(&self.unreferenced);
        needed
    }

    fn needed_layers(&self) -> BTreeSet<Digest> {
        let mut needed: BTreeSet<Digest> = self.pins.keys().copied().collect();
        needed.extend(self.unpacked_images().flat_map(|image| &image.layers));
        needed.extend(self.containers.values().flat_map(|(_, layers)| layers));
        needed.extend(self.steps.values().flatten());
        needed
    }
}

/// Keeps blobs and layers from being collected until it is dropped.
#[derive(Debug)]
pub(crate) struct Pins {
    store: Arc<Inner>,
    digests: Vec<Digest>,
    is_remote: bool,
}

impl Pins {
    pub(crate) const fn new(store: Arc<Inner>) -> Self {
        Self { store, digests: Vec::new(), is_remote: false }
    }

    /// Pins for a download from outside the LAN, which other nodes can wait for.
    pub(crate) const fn for_remote(store: Arc<Inner>) -> Self {
        Self { store, digests: Vec::new(), is_remote: true }
    }

    pub(crate) fn add(&mut self, digest: Digest) {
        self.digests.push(digest);
        let mut state = self.store.state();
        *state.pins.entry(digest).or_default() += 1;
        if self.is_remote {
            *state.downloading.entry(digest).or_default() += 1;
        }
    }
}

impl Drop for Pins {
    fn drop(&mut self) {
        let mut state = self.store.state();
        for digest in &self.digests {
            count_down(&mut state.pins, digest);
            if self.is_remote {
                count_down(&mut state.downloading, digest);
            }
        }
    }
}

fn count_down(counts: &mut BTreeMap<Digest, usize>, digest: &Digest) {
    if let Some(count) = counts.get_mut(digest) {
        *count -= 1;
        if *count == 0 {
            counts.remove(digest);
        }
    }
}

/// Removes tags from the images that have them. Untagged names only record repository membership
/// and can be shared.
pub(super) fn take_names(images: &mut BTreeMap<Digest, StoredImage>, names: &BTreeSet<String>) {
    for image in images.values_mut() {
        image.names.retain(|name| !is_tagged(name) || !names.contains(name));
    }
}

/// Whether a fully qualified name has a tag.
pub(crate) fn is_tagged(name: &str) -> bool {
    name.rsplit('/').next().is_some_and(|last| last.contains(':'))
}
