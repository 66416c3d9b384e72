//! Resource limits for input from archives and peers.

/// A store's limits. Exceeding one causes an error that names it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Limits {
    /// Maximum decompressed size of an archive.
    pub archive_bytes: u64,
    /// Maximum entries per archive.
    pub archive_entries: u64,
    /// Maximum size of a manifest, index or configuration.
    pub document_bytes: u64,
    /// Maximum layers per image.
    pub layers: usize,
    /// Maximum manifests per index.
    pub manifests: usize,
    /// Maximum total size of an image's unpacked layers.
    pub unpacked_bytes: u64,
    /// Maximum entries per layer.
    pub layer_entries: u64,
    /// Maximum length of a path or link target in a layer.
    pub path_bytes: usize,
    /// Maximum directory depth in a layer.
    pub depth: usize,
    /// Maximum size of one entry's extended attributes and other extended headers.
    pub extras_bytes: u64,
    /// The maximum decompression ratio beyond [`Limits::free_expansion`].
    pub expansion: u64,
    /// Decompressed bytes allowed before [`Limits::expansion`] applies.
    pub free_expansion: u64,
    /// Disk space left free for the Raft log and for tasks.
    pub reserve_bytes: u64,
    /// Interrupted downloads kept for resumption.
    pub partial_downloads: usize,
}

const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;

impl Default for Limits {
    fn default() -> Self {
        Self {
            archive_bytes: 16 * GIB,
            archive_entries: 4_096,
            document_bytes: 4 * MIB,
            layers: 256,
            manifests: 256,
            unpacked_bytes: 8 * GIB,
            layer_entries: 500_000,
            path_bytes: 4_096,
            depth: 256,
            extras_bytes: MIB,
            expansion: 200,
            free_expansion: GIB,
            reserve_bytes: 64 * MIB,
            partial_downloads: 32,
        }
    }
}

/// A limit was exceeded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{what} exceeds the limit of {limit}")]
pub struct OverLimit {
    /// The limited quantity.
    pub what: &'static str,
    /// The limit.
    pub limit: u64,
}
