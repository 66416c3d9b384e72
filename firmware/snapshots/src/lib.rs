//! Incremental backups, as snapshots in repositories of restic's format. Everything here blocks.
//!
//! rustic_core can panic and cannot be cancelled, so it runs in a child process, the [`Engine`].
//! The engine reads a volume directly. It reaches repositories only through a socket, which the
//! daemon of the target's node [serves](serve) without knowing any key. These invariants hold:
//!
//! - A backup is listed only after everything that it needs has been flushed and looked up again.
//! - A repository has one writer. Once another has taken the lock, all its changes fail.
//! - A pack is deleted only after no index file names it, and its needed blobs are indexed elsewhere.

#![forbid(unsafe_code)]

mod archiver;
mod assembly;
mod backend;
mod cipher;
mod compaction;
mod directory;
mod engine;
mod export;
mod frames;
mod jobs;
mod keys;
mod listing;
mod lock;
mod marks;
mod nodes;
mod packs;
mod progress;
mod protocol;
mod records;
mod repository;
mod saving;
mod server;
mod store;
mod survey;
#[cfg(test)]
mod tests;
mod upkeep;
mod worker;

pub use engine::{Engine, Output};
pub use jobs::{Check, Destination, Export, Part, Reading, Report};
pub use keys::Keys;
pub use records::{Catalog, Health, Record, SUFFIX};
pub use server::{Host, serve};
pub use worker::{ROLE, main};
