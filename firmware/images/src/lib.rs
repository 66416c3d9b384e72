//! Images on this board: kept by digest, loaded from archives, fetched from other boards, mounted.
//!
//! # Terms
//! - **blob**: bytes named by their digest: manifests, indexes, configurations, layers' archives.
//! - **layer**: the difference between two file systems; its archive is a blob, and unpacked once
//!   it is a folder named by the digest of the uncompressed archive, shared by all images and
//!   containers that have it.
//! - **image**: a manifest (or an index of manifests for several platforms) and all blobs that
//!   hang on it. It is listed when all of them are here, checked and unpacked; never before.
//! - **draft**: an image in the making. It has no name, and is listed when it is finished.
//! - **root file system**: what a container sees as `/`: an image's layers and what it writes.
//! - **files**: a tree that a container may be at work in, of which parts are copied as archives.
//! - **source**: somebody who gives images: another board, or a registry ([`BlobSource`]).
//!
//! This crate owns all files below the store's folder, and knows nothing of what runs: a container
//! is a name that stands on an image. Who asks for images, and with whom the board speaks, is the
//! caller's.
//!
//! # On the disk
//! ```text
//! index                       the images, their names and blobs (postcard, versioned, replaced whole)
//! pushed                      the same for what was pushed and no board runs
//! pulled                      the tags that came from a registry
//! blobs/sha256/<hex>          every blob
//! layers/<hex>                every unpacked layer, by the digest of its uncompressed archive
//! containers/<id>/            one root file system each: image, upper, work, rootfs (mounted)
//! partial/<hex>               downloads that were cut, to be resumed
//! caches/<name>/              folders that builds keep for themselves
//! steps/<hex>                 what builds made, by the step that made it; losing one costs time alone
//! incoming/ making/ unpacking/ trash/ what is under way; emptied when the store is opened
//! ```
//!
//! # Invariants
//! - What has its final name is whole and was written through: power may go at any instant.
//! - Nothing in an archive or from a peer is believed: digests, sizes, counts, depths and paths are
//!   checked, memory is bounded whatever they say, and what fails leaves nothing behind.
//! - No path of an archive is ever looked up outside of its layer's folder.
//! - What an image, a container or a transfer under way needs is never removed.
//! - Nothing is written while nothing happens.

#![forbid(unsafe_code)]

mod archive;
mod attributes;
mod blobs;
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
mod exchange;
mod fetch;
mod files;
mod flat;
mod import;
mod index;
mod layer_stack;
mod limits;
mod manifest;
mod materials;
mod mirror;
mod outline;
mod overlay;
mod publish;
mod pull;
mod pushed;
mod registry;
mod room;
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
mod workbench;

pub use archive::archive_folder;
pub use blobs::{BlobError, digest_of};
pub use builder::{BuildError, FileContent, ImageBuilder};
pub use changes::ChangesError;
pub use commit::CommitError;
pub use compression::{decompressed, zstd_decoder};
pub use compressor::{Compression, Compressor};
pub use config::ImageConfig;
pub use content_digest::ContentDigest;
pub use differences::{Difference, DifferenceKind};
pub use draft::{Change, ConfigJson, Draft, NewLayer};
pub use exchange::{BoardSource, ServeError};
pub use fetch::FetchError;
pub use files::{FileInfo, Files, FilesError, TrackedFiles, Unpacking};
pub use import::LoadError;
pub use index::{IndexError, StoredImage};
pub use limits::{Limits, OverLimit};
pub use manifest::{DocumentError, native_platform};
pub use materials::MaterialError;
pub use mirror::{MirrorError, MirroredBlob};
pub use outline::Referrer;
pub use publish::{PublishError, Published, PushStep, TellPush};
pub use pull::{PullError, Pulled};
pub use registry::{
    Access, Answer, Call, Content, Credentials, DownloadError, ParseProxyError, Proxies,
    PullRefused, ReadAuthorityError, Registries, RegistryError, RegistryOptions, RegistrySource,
    Resolved, Session, registry_of_login,
};
pub use rootfs::RootfsError;
pub use save::SaveError;
pub use source::{BlobSource, OpenBlob, SourceError, Wanted};
pub use space::DiskFull;
pub use staging::StagedBlobs;
pub use steps::ForgottenSteps;
pub use store::{
    ChangeImageError, ConfigError, FoundManifest, ImageStore, ImageStoreOptions, OpenStoreError,
    PushManifestError, PushedManifest, ResolveError, UnlistError,
};
pub use tar_stream::TarError;
pub use unpack::UnpackError;
pub use upload::{Upload, UploadError};
pub use usage::Usage;
pub use workbench::Workbench;

use bramble_cluster::Digest;
use bramble_threads::blocking;

/// How far a load or a fetch is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Progress {
    /// An archive is read.
    Reading {
        /// How much was.
        bytes: u64,
        /// How much there is, if that is known.
        total: Option<u64>,
    },
    /// Blobs come from a source.
    Fetching {
        /// How much came.
        bytes: u64,
        /// How much there is.
        total: u64,
    },
    /// Something happens with one layer of an image that is fetched.
    Layer {
        /// Its blob.
        blob: Digest,
        /// What.
        step: LayerStep,
    },
    /// A layer is unpacked.
    Unpacking {
        /// Which, counted from 1.
        layer: usize,
        /// How many there are.
        layers: usize,
    },
}

/// How far a layer is that is fetched.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LayerStep {
    /// It is here already.
    Known,
    /// It will come.
    Waiting,
    /// It comes.
    Fetching {
        /// How much of it came.
        bytes: u64,
        /// How large it is.
        total: u64,
    },
    /// It is here, and has its digest.
    Fetched,
    /// It is unpacked.
    Unpacking,
    /// It is ready.
    Unpacked,
}
