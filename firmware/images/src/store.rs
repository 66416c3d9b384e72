//! The store itself: what there is, what is in use, and what may go.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, RwLock, Weak},
};

use bramble_cluster::{Digest, Image, ImageName, Platform};
use tokio::sync::{Semaphore, watch};

use super::{
    BlobError, ImageConfig, IndexError, Limits, Registries, StoredImage,
    blobs::BlobStore,
    clock, containers, index,
    manifest::{DocumentError, native_platform},
    pushed::Pushed,
    trash::Trash,
};

mod pulled;
mod push;
mod repositories;
mod state;
mod verification;

pub use push::{PushManifestError, PushedManifest};
pub use repositories::{FoundManifest, UnlistError};
pub(super) use state::{Pins, is_tagged};

use state::{State, take_names};

/// Archives that are loaded at the same time; more wait.
const LOADS: usize = 4;
/// Blobs that are handed to other boards at the same time; more wait.
const SERVED: usize = 8;
/// Hexadecimal digits that name an image by its id, at least.
const SHORT_ID_DIGITS: usize = 4;

/// What a store needs to know.
#[derive(Debug, Clone)]
pub struct ImageStoreOptions {
    /// The folder that is the store's alone.
    pub folder: PathBuf,
    /// What it refuses.
    pub limits: Limits,
    /// What its images run on.
    pub platform: Platform,
    /// How registries are reached.
    pub registries: Registries,
}

impl ImageStoreOptions {
    /// A store in `folder` with the default limits, for the machine that it runs on.
    pub fn new(folder: impl Into<PathBuf>) -> Self {
        Self {
            folder: folder.into(),
            limits: Limits::default(),
            platform: native_platform(),
            registries: Registries::default(),
        }
    }
}

/// The images of this board. Cheap to clone; all clones are one store.
#[derive(Debug, Clone)]
pub struct ImageStore {
    pub(super) inner: Arc<Inner>,
}

#[derive(Debug)]
pub(super) struct Inner {
    pub(super) folder: PathBuf,
    pub(super) limits: Arc<Limits>,
    pub(super) platform: Platform,
    pub(super) registries: Registries,
    pub(super) blobs: BlobStore,
    pub(super) trash: Trash,
    pub(super) loads: Arc<Semaphore>,
    pub(super) served: Semaphore,
    state: Mutex<State>,
    /// Held by whoever writes the index.
    changing: Mutex<()>,
    changes: watch::Sender<u64>,
    /// Held by whoever moves new layers to where they stay; read by who mounts some.
    pub(super) settling: RwLock<()>,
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
    /// The file system refused.
    #[error("cannot open the image store in {}", path.display())]
    Io {
        /// Which folder.
        path: PathBuf,
        /// Why not.
        #[source]
        source: io::Error,
    },
}

/// An image could not be found.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ResolveError {
    /// There is none of that name.
    #[error("no such image: {name}")]
    Unknown {
        /// The name, as it was given.
        name: String,
    },
    /// The beginning of an id fits several.
    #[error("ambiguous ID prefix {name}: it matches several images")]
    Ambiguous {
        /// The beginning, as it was given.
        name: String,
    },
}

/// An image's configuration could not be read.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// There is no such image.
    #[error("image {digest} not found on this node")]
    Unknown {
        /// Which.
        digest: Digest,
    },
    /// Its blob could not be read.
    #[error(transparent)]
    Blob(#[from] BlobError),
    /// It is no configuration.
    #[error("the configuration {digest} is not valid")]
    Invalid {
        /// Which blob.
        digest: Digest,
        /// What is wrong with it.
        #[source]
        source: DocumentError,
    },
}

/// An image could not be tagged.
#[derive(Debug, thiserror::Error)]
pub enum ChangeImageError {
    /// There is none of that name.
    #[error(transparent)]
    Resolve(#[from] ResolveError),
    /// It has as many names as an image may have.
    #[error("image {digest} has reached the limit of {limit} tags")]
    TooManyNames {
        /// Which image.
        digest: Digest,
        /// How many names an image may have.
        limit: usize,
    },
    /// The index could not be written.
    #[error(transparent)]
    Index(#[from] IndexError),
}

impl ImageStore {
    /// Opens a store, and throws away what an earlier process left half-done. Blocks.
    pub fn open(options: ImageStoreOptions) -> Result<Self, OpenStoreError> {
        let ImageStoreOptions { folder, limits, platform, registries } = options;
        let failed = |path: &Path| {
            let path = path.to_owned();
            move |source| OpenStoreError::Io { path, source }
        };
        fs::create_dir_all(&folder).map_err(failed(&folder))?;
        let limits = Arc::new(limits);
        let blobs = BlobStore::open(&folder, Arc::clone(&limits))?;
        let trash = folder.join("trash");
        let trash = Trash::open(&trash).map_err(failed(&trash))?;
        for under_way in ["unpacking", "making"].map(|name| folder.join(name)) {
            // The folder stays: a full disk would have no room for a new one.
            for left in fs::read_dir(&under_way).into_iter().flatten().flatten() {
                trash.discard(&left.path()).map_err(failed(&under_way))?;
            }
        }
        for name in ["unpacking", "making", "layers", "containers", "steps"] {
            use std::os::unix::fs::DirBuilderExt;
            let path = folder.join(name);
            // Closed to others: layers hold set-uid programs and devices of strangers.
            let mut builder = fs::DirBuilder::new();
            builder.recursive(true).mode(0o700).create(&path).map_err(failed(&path))?;
        }
        let containers = containers::read(&folder).map_err(failed(&folder))?;
        let images = index::read(&folder.join("index"))?;
        images.values().for_each(|image| verification::report_corrupt_blobs(&blobs, image));
        let pushed = Pushed::read(&folder.join("pushed"))?;
        verification::report_corrupt_artifacts(&blobs, &pushed);
        let inner = Inner {
            folder,
            limits,
            platform,
            registries,
            blobs,
            trash,
            loads: Arc::new(Semaphore::new(LOADS)),
            served: Semaphore::new(SERVED),
            state: Mutex::new(State::new(images, containers, pushed)),
            changing: Mutex::default(),
            changes: watch::Sender::new(0),
            settling: RwLock::default(),
            locks: Mutex::default(),
            fetches: Mutex::default(),
        };
        inner.read_steps();
        inner.collect_garbage();
        Ok(Self { inner: Arc::new(inner) })
    }

    /// How registries are reached.
    pub fn registries(&self) -> &Registries {
        &self.inner.registries
    }

    /// All images that are here, whole.
    pub fn list(&self) -> Vec<StoredImage> {
        self.inner.state().images.values().cloned().collect()
    }

    /// The same, as a node reports them to its cluster (holders are left to the cluster).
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

    /// Counts changes of the list; wakes whoever waits for one.
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.inner.changes.subscribe()
    }

    /// The image of a digest.
    pub fn find(&self, digest: Digest) -> Option<StoredImage> {
        self.inner.state().images.get(&digest).cloned()
    }

    /// The image that a person means: by name, by `name@digest`, by digest, by (the beginning of)
    /// its id.
    pub fn resolve(&self, name: &str) -> Result<StoredImage, ResolveError> {
        resolve(&self.inner.state().images, name)
    }

    /// How a container of the image runs unless its service says otherwise.
    pub async fn config(&self, digest: Digest) -> Result<ImageConfig, ConfigError> {
        let inner = Arc::clone(&self.inner);
        super::blocking(move || {
            let (id, bytes) = inner.config_document(digest)?;
            ImageConfig::parse(&bytes)
                .map_err(|source| ConfigError::Invalid { digest: id, source: source.into() })
        })
        .await
    }

    /// The same as the image has it: JSON of the OCI image specification.
    pub async fn config_document(&self, digest: Digest) -> Result<Vec<u8>, ConfigError> {
        let inner = Arc::clone(&self.inner);
        super::blocking(move || Ok(inner.config_document(digest)?.1)).await
    }

    /// Gives an image one more name; an image that had it loses it.
    pub async fn tag(&self, digest: Digest, name: ImageName) -> Result<(), ChangeImageError> {
        let inner = Arc::clone(&self.inner);
        super::blocking(move || {
            inner.change(|images, _| tag(images, digest, &name))?;
            inner.forget_pulls(&BTreeSet::from([name.full()])).map_err(ChangeImageError::Index)
        })
        .await
    }

    /// The containers that stand on an image.
    pub fn users(&self, digest: Digest) -> Vec<String> {
        let state = self.inner.state();
        let users = state.containers().iter().filter(|(_, (used, _))| *used == digest);
        users.map(|(container, _)| container.clone()).collect()
    }

    /// Takes names from an image, and the image itself if it `is_removed`. Its layers stay as long as
    /// containers stand on them. What is not here is gone already.
    pub async fn give_up(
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
    let mut fitting = images.values().filter(|image| {
        [image.digest, image.id, image.manifest].iter().any(|it| it.hex().starts_with(hex))
    });
    let first = fitting.next().ok_or_else(unknown)?;
    match fitting.next() {
        Some(_) => Err(ResolveError::Ambiguous { name: name.to_owned() }),
        None => Ok(first.clone()),
    }
}
