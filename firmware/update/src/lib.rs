//! OS update files: a signed image for an A/B slot.
//!
//! The format has its own crate because the image builder writes it and the CLI uploads it.
//! Installation is in `host`.
//!
//! # Terms
//! - **update file**: a signed [`Header`] and the compressed bytes of a slot.
//! - **index**: the signed list of the latest update files, [`Index`].
//! - **trust**: the public keys that may sign updates, [`Trust`].
//!
//! # Invariants
//! - The crate compiles for any operating system.
//! - [`read_head`] returns only signed data. The result of [`peek_head`] is for display only.

#![forbid(unsafe_code)]

mod file;
mod index;
mod trust;

pub use file::{
    Compression, Content, Header, ReadHeadError, peek_head, read_head, signed_bytes, write_head,
};
pub use index::{Index, IndexEntry, IndexError};
pub use trust::{Trust, TrustError};
