//! The image store: listing, resolving, tagging and removal.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, RwLock, Weak},
};

use bramble_cluster::{Digest, Image, ImageName, Platform};
use tokio::sync::{Notify, Semaphore, watch};

use super::{
    BlobError, ImageConfig, IndexError, Limits, Registries, StoredImage,
    blobs::BlobStore,
    clock, containers, index,
    manifest::{DocumentError, native_platform},
    pushed::Pushed,
    trash::Trash,
};

mod evictions;
mod pulled;
mod push;
mod repositories;
mod state;
mod verification;

pub use evictions::ConfirmReplaceable;
use evictions::Evictions;
pub(super) use evictions::Question;
pub use push::{PushManifestError, PushedManifest};
pub use repositories::{DeleteError, FoundManifest};
pub(super) use state::{Pins, is_tagged};

use state::{State, take_names};

/// Maximum concurrent archive loads.
const MAX_LOADS: usize = 4;
/// Maximum concurrent blob transfers to other nodes.
const MAX_TRANSFERS: usize = 8;
/// Maximum layers that are unpacked during their download. Each holds a thread while it waits.
const MAX_FOLLOWERS: usize = 3;
/// Minimum length of an image ID prefix.
const SHORT_ID_DIGITS: usize = 4;

/// A store's configuration.
#[derive(Debug, Clone)]
pub struct ImageStoreOptions {
    /// A directory dedicated to the store.
    pub directory: PathBuf,
    /// Size and count limits.
    pub limits: Limits,
    /// The node's platform.
    pub platform: Platform,
    /// The registry settings.
    pub registries: Registries,
}

impl ImageStoreOptions {
    /// A store in `directory` with the default limits, for the machine that it runs on.
    pub fn new(directory: impl Into<PathBuf>) -> Self {
        Self {
            directory: directory.into(),
            limits: Limits::default(),
            platform: native_platform(),
            registries: Registries::default(),
        }
    }
}

/// This node's images. Clones share state.
#[derive(Debug, Clone)]
pub struct ImageStore {
    pub(super) inner: Arc<Inner>,
}

#[derive(Debug)]
pub(super) struct Inner {
    pub(super) directory: PathBuf,
    pub(super) limits: Arc<Limits>,
    pub(super) platform: Platform,
    pub(super) registries: Registries,
    pub(super) blobs: BlobStore,
    pub(super) trash: Trash,
    pub(super) loads: Arc<Semaphore>,
    pub(super) served: Semaphore,
    pub(super) followers: Arc<Semaphore>,
    pub(super) evictions: Evictions,
    pub(super) layer_retired: Notify,
    state: Mutex<State>,
    /// Held while an index is written.
    index_lock: Mutex<()>,
    changes: watch::Sender<u64>,
    /// Write-locked while new layers move to their final paths, and read-locked during mounts.
    pub(super) layer_paths_lock: RwLock<()>,
    locks: Mutex<BTreeMap<Digest, Weak<Mutex<()>>>>,
    fetches: Mutex<BTreeMap<Digest, Weak<tokio::sync::Mutex<()>>>>,
}

/// The store could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenStoreError {
    /// The index could not be read.
    #[error(transparent)]
    Index(#[from] IndexError),
    /// The blobs could not be read.
    #[error(transparent)]
    Blobs(#[from] BlobError),
    /// A file system operation failed.
    #[error("cannot open the image store in {}", path.display())]
    Io {
        /// The path.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
}

/// An image could not be found.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ResolveError {
    /// No image has this name.
    #[error("no such image: {name}")]
    Unknown {
        /// The requested name.
        name: String,
    },
    /// The ID prefix matches several images.
    #[error("ambiguous ID prefix {name}: it matches several images")]
    Ambiguous {
        /// The prefix.
        name: String,
    },
}

/// An image's configuration could not be read.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// There is no such image.
    #[error("image {digest} not found on this node")]
    Unknown {
        /// The digest.
        digest: Digest,
    },
    /// Its blob could not be read.
    #[error(transparent)]
    Blob(#[from] BlobError),
    /// The configuration is invalid.
    #[error("the configuration {digest} is not valid")]
    Invalid {
        /// The digest.
        digest: Digest,
        /// The cause.
        #[source]
        source: DocumentError,
    },
}

/// An image could not be tagged.
#[derive(Debug, thiserror::Error)]
pub enum ChangeImageError {
    /// The image was not found.
    #[error(transparent)]
    Resolve(#[from] ResolveError),
    /// The image has reached the tag limit.
    #[error("image {digest} has reached the limit of {limit} tags")]
    TooManyNames {
        /// The digest.
        digest: Digest,
        /// The limit.
        limit: usize,
    },
    /// The index could not be written.
    #[error(transparent)]
    Index(#[from] IndexError),
}

impl ImageStore {
    /// Opens a store and deletes a previous process's unfinished work. Blocks.
    pub fn open(options: ImageStoreOptions) -> Result<Self, OpenStoreError> {
        let ImageStoreOptions { directory, limits, platform, registries } = options;
        let failed = |path: &Path| {
            let path = path.to_owned();
            move |source| OpenStoreError::Io { path, source }
        };
        fs::create_dir_all(&directory).map_err(failed(&directory))?;
        let limits = Arc::new(limits);
        let blobs = BlobStore::open(&directory, Arc::clone(&limits))?;
        let trash = directory.join("trash");
        let trash = Trash::open(&trash).map_err(failed(&trash))?;
        for temporary in ["unpacking", "making"].map(|name| directory.join(name)) {
            // Keep the directory, because a full disk could not recreate it.
            for leftover in fs::read_dir(&temporary).into_iter().flatten().flatten() {
                trash.discard(&leftover.path()).map_err(failed(&temporary))?;
            }
        }
        for name in ["unpacking", "making", "layers", "containers", "steps"] {
            use std::os::unix::fs::DirBuilderExt;
            let path = directory.join(name);
            // Private, because layers contain untrusted setuid programs and device nodes.
            let mut builder = fs::DirBuilder::new();
            builder.recursive(true).mode(0o700).create(&path).map_err(failed(&path))?;
        }
        let containers = containers::read(&directory).map_err(failed(&directory))?;
        let images = index::read(&directory.join("index"))?;
        images.values().for_each(|image| verification::report_corrupt_blobs(&blobs, image));
        let pushed = Pushed::read(&directory.join("pushed"))?;
        verification::report_corrupt_artifacts(&blobs, &pushed);
        let inner = Inner {
            directory,
            limits,
            platform,
            registries,
            blobs,
            trash,
            loads: Arc::new(Semaphore::new(MAX_LOADS)),
            served: Semaphore::new(MAX_TRANSFERS),
            followers: Arc::new(Semaphore::new(MAX_FOLLOWERS)),
            evictions: Evictions::default(),
            layer_retired: Notify::new(),
            state: Mutex::new(State::new(images, containers, pushed)),
            index_lock: Mutex::default(),
            changes: watch::Sender::new(0),
            layer_paths_lock: RwLock::default(),
            locks: Mutex::default(),
            fetches: Mutex::default(),
        };
        inner.read_steps();
        inner.collect_garbage();
        Ok(Self { inner: Arc::new(inner) })
    }

    /// The registry settings.
    pub fn registries(&self) -> &Registries {
        &self.inner.registries
    }

    /// Lists all complete images.
    pub fn list(&self) -> Vec<StoredImage> {
        self.inner.state().images.values().cloned().collect()
    }

    /// Lists the images for the node's report. The cluster fills in the holders.
    pub fn images(&self) -> Vec<Image> {
        let to_image = |image: StoredImage| Image {
            digest: image.digest,
            size: image.size(),
            names: image.names,
            holders: BTreeSet::new(),
            named_at: image.named_at,
        };
        self.list().into_iter().map(to_image).collect()
    }

    /// A counter that increases with every change to the image list.
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.inner.changes.subscribe()
    }

    /// Looks up an image by digest.
    pub fn find(&self, digest: Digest) -> Option<StoredImage> {
        self.inner.state().images.get(&digest).cloned()
    }

    /// Looks up an image by name, `name@digest`, digest, ID or ID prefix.
    pub fn resolve(&self, name: &str) -> Result<StoredImage, ResolveError> {
        resolve(&self.inner.state().images, name)
    }

    /// Returns an image's parsed configuration.
    pub async fn config(&self, digest: Digest) -> Result<ImageConfig, ConfigError> {
        let inner = Arc::clone(&self.inner);
        super::blocking(move || {
            let (id, bytes) = inner.config_document(digest)?;
            ImageConfig::parse(&bytes)
                .map_err(|source| ConfigError::Invalid { digest: id, source: source.into() })
        })
        .await
    }

    /// Returns an image's configuration as raw OCI JSON.
    pub async fn config_document(&self, digest: Digest) -> Result<Vec<u8>, ConfigError> {
        let inner = Arc::clone(&self.inner);
        super::blocking(move || Ok(inner.config_document(digest)?.1)).await
    }

    /// Tags an image, moving the tag from any other.
    pub async fn tag(&self, digest: Digest, name: ImageName) -> Result<(), ChangeImageError> {
        let inner = Arc::clone(&self.inner);
        super::blocking(move || {
            inner.change(|images, _| tag(images, digest, &name))?;
            inner.forget_pulls(&BTreeSet::from([name.full()])).map_err(ChangeImageError::Index)
        })
        .await
    }

    /// The containers that use an image.
    pub fn users(&self, digest: Digest) -> Vec<String> {
        let state = self.inner.state();
        let users = state.containers().iter().filter(|(_, (used, _))| *used == digest);
        users.map(|(container, _)| container.clone()).collect()
    }

    /// Untags an image, or removes it if `is_removed`. Its layers stay while containers use them. A
    /// missing image is not an error.
    pub async fn untag_or_remove(
        &self,
        digest: Digest,
        names: &BTreeSet<String>,
        is_removed: bool,
    ) -> Result<(), IndexError> {
        let (inner, names) = (Arc::clone(&self.inner), names.clone());
        super::blocking(move || {
            inner.change_and_collect(|images, _| {
                if is_removed {
                    images.remove(&digest);
                } else if let Some(image) = images.get_mut(&digest) {
                    image.names.retain(|name| !names.contains(name));
                }
                Ok(())
            })
        })
        .await
    }
}

fn tag(
    images: &mut BTreeMap<Digest, StoredImage>,
    digest: Digest,
    name: &ImageName,
) -> Result<(), ChangeImageError> {
    const LIMIT: usize = bramble_cluster::limits::IMAGE_NAMES;
    take_names(images, &BTreeSet::from([name.full()]));
    let unknown = || ResolveError::Unknown { name: digest.to_string() };
    let image = images.get_mut(&digest).ok_or_else(unknown)?;
    image.names.insert(name.full());
    image.named_at = clock::now();
    if image.names.len() > LIMIT {
        return Err(ChangeImageError::TooManyNames { digest, limit: LIMIT });
    }
    Ok(())
}

fn resolve(
    images: &BTreeMap<Digest, StoredImage>,
    name: &str,
) -> Result<StoredImage, ResolveError> {
    let unknown = || ResolveError::Unknown { name: name.chars().take(256).collect() };
    if let Ok(parsed) = name.parse::<ImageName>() {
        let found = match parsed.digest() {
            Some(digest) => images.get(&digest),
            None => images.values().find(|image| image.names.contains(&parsed.full())),
        };
        if let Some(image) = found {
            return Ok(image.clone());
        }
    }
    let hex = name.strip_prefix("sha256:").unwrap_or(name);
    if hex.len() < SHORT_ID_DIGITS || !hex.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return Err(unknown());
    }
    let mut matching = images.values().filter(|image| {
        [image.digest, image.id, image.manifest].iter().any(|it| it.hex().starts_with(hex))
    });
    let first = matching.next().ok_or_else(unknown)?;
    match matching.next() {
        Some(_) => Err(ResolveError::Ambiguous { name: name.to_owned() }),
        None => Ok(first.clone()),
    }
}
