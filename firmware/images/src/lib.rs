//! The node's image store: content-addressed storage, archive loading, fetching and mounting.
//!
//! # Terms
//! - **blob**: bytes named by their digest: manifests, indexes, configurations, layers' archives.
//! - **layer**: a file system diff. Its archive is a blob. It is unpacked once into a directory
//!   named after its diff ID (the digest of the uncompressed archive), which all images and
//!   containers share.
//! - **image**: a manifest, or a multi-platform index, and the blobs that it references. It is
//!   listed only once they are all present and verified. A **packed** image has only its blobs,
//!   and is unpacked when a container needs it.
//! - **draft**: an unnamed image under construction, listed when it is finished.
//! - **root file system**: a container's `/`, made of an image's layers and a writable layer.
//! - **files**: a directory tree, possibly in use by a container, that is copied as archives.
//! - **source**: another node or a registry that provides images ([`BlobSource`]).
//!
//! This crate owns all files under the store's directory. It knows nothing about processes: a
//! container is only a name that references an image. The caller decides which images to fetch and
//! which peers to contact.
//!
//! # Disk layout
//! ```text
//! index               the images, their names and blobs (postcard, versioned, replaced atomically)
//! pushed              the same for pushed images that no node runs
//! pulled              the tags that came from a registry
//! blobs/sha256/<hex>  blobs
//! layers/<hex>        unpacked layers, by diff ID
//! containers/<id>/    one root file system each: image, upper, work, rootfs (mounted)
//! retired-<number>/   the directory of a removed container whose writable layer is kept
//! partial/<hex>       interrupted downloads, to be resumed
//! caches/<name>/      cache mounts of builds
//! steps/<hex>         the build cache, by step; losing an entry only costs time
//! incoming/ making/ unpacking/ trash/  temporary files, removed when the store is opened
//! ```
//!
//! # Invariants
//! - A file with its final name is complete and synced, so power can fail at any time.
//! - Archives and peers are untrusted. Digests, sizes, counts, depths and paths are checked, memory
//!   use is bounded, and a failed operation leaves nothing behind.
//! - No path of an archive is ever looked up outside of its layer's directory.
//! - Data that an image, a container or an active transfer needs is never removed.
//! - An idle store writes nothing.

#![forbid(unsafe_code)]

mod archive;
mod attributes;
mod blobs;
mod build_inputs;
mod builder;
mod changes;
mod clock;
mod commit;
mod compression;
mod compressor;
mod config;
mod containers;
mod content_digest;
mod differences;
pub mod directory;
mod draft;
mod eviction;
mod exchange;
mod fetch;
mod files;
mod import;
mod import_files;
mod index;
mod keyed;
mod layer_stack;
mod limits;
mod manifest;
mod mirror;
mod outline;
mod overlay;
mod packing;
mod publish;
mod pull;
mod pushed;
mod registry;
mod retention;
mod rootfs;
mod save;
mod source;
mod space;
mod staging;
mod steps;
mod store;
mod tar_stream;
mod tar_writer;
mod trash;
mod unpack;
mod upload;
mod usage;
mod workspace;
mod writable_layer;

pub use archive::archive_directory;
pub use blobs::{BlobError, digest_of};
pub use build_inputs::BuildInputError;
pub use builder::{BuildError, FileContent, ImageBuilder};
pub use changes::ChangesError;
pub use commit::CommitError;
pub use compression::{decompressed, zstd_decoder};
pub use compressor::{Compression, Compressor};
pub use config::ImageConfig;
pub use content_digest::ContentDigest;
pub use differences::{Difference, DifferenceKind};
pub use draft::{Change, ConfigJson, Draft, NewLayer};
pub use exchange::{PeerSource, ServeError};
pub use fetch::FetchError;
pub use files::{
    EntryWriter, FileInfo, FileTime, Files, FilesError, Member, Selection, TrackedFiles,
    TreeSummary, UnpackOptions, VolumeEntry,
};
pub use import::LoadError;
pub use index::{IndexError, StoredImage};
pub use limits::{Limits, OverLimit};
pub use manifest::{DocumentError, native_platform};
pub use mirror::{MirrorError, MirroredBlob};
pub use outline::Referrer;
pub use publish::{PublishError, Published, PushProgress, PushStep};
pub use pull::{PullError, Pulled};
pub use registry::{
    Access, Call, Content, Credentials, DownloadError, Lookup, ParseProxyError, Proxies,
    PullRefused, ReadAuthorityError, Registries, RegistryError, RegistryOptions, RegistryResponse,
    RegistrySource, Resolved, Session,
};
pub use rootfs::RootfsError;
pub use save::SaveError;
pub use source::{BlobRef, BlobSource, OpenBlob, SourceError};
pub use space::DiskFull;
pub use staging::StagedBlobs;
pub use steps::PrunedSteps;
pub use store::{
    ChangeImageError, ConfigError, ConfirmReplaceable, DeleteError, FoundManifest, ImageStore,
    ImageStoreOptions, OpenStoreError, PushManifestError, PushedManifest, ResolveError,
};
pub use tar_stream::TarError;
pub use unpack::UnpackError;
pub use upload::{Upload, UploadError};
pub use usage::Usage;
pub use workspace::BuildWorkspace;
pub use writable_layer::WritableLayer;

use bramble_cluster::Digest;
use bramble_threads::blocking;

/// The progress of a load or fetch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Progress {
    /// An archive is being read.
    Reading {
        /// Bytes read.
        bytes: u64,
        /// The total size, if known.
        total: Option<u64>,
    },
    /// Blobs are being downloaded.
    Fetching {
        /// Bytes received.
        bytes: u64,
        /// The total size.
        total: u64,
    },
    /// The progress of one layer in a fetch.
    Layer {
        /// Its blob.
        blob: Digest,
        /// Its current step.
        step: LayerStep,
    },
    /// A layer is being unpacked.
    Unpacking {
        /// Its number, starting at 1.
        layer: usize,
        /// The number of layers.
        layers: usize,
    },
}

/// The state of a layer in a fetch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LayerStep {
    /// Already present.
    Known,
    /// Queued for download.
    Waiting,
    /// Downloading.
    Fetching {
        /// Bytes received.
        bytes: u64,
        /// The layer's size.
        total: u64,
    },
    /// Downloaded and verified.
    Fetched,
    /// Being unpacked.
    Unpacking,
    /// Ready for use.
    Unpacked,
}
