//! Reads application stores in the CasaOS format, and converts their entries to stacks.
//!
//! This crate does no I/O. Files, the cluster's state and randomness are arguments.
//!
//! # Terms
//! - **store**: an index of [`Listing`]s, each with a Compose file, its [`Entry`].
//! - **record**: `catalog.yaml` among a stack's files. It holds the stack's [`Origin`], the choices
//!   made so far, and the **base**: the Compose file as it was generated.
//! - **marker**: a reference to a variable inside otherwise literal text.
//!
//! # From entry to stack
//! [`Entry::read`] → [`Entry::questions`] → [`install`]. An [`update`] converts the new version with
//! the record's choices, and merges its differences from the base into the administrator's file.
//!
//! # Invariants
//! - A store is untrusted. A stack is built from an allow-list of keys, after interpolation, and
//!   reaches nothing outside itself without a [`Consent`] or a path from the administrator,
//!   except for the shared folders that its questions name.
//! - An update changes no existing password, published port or data directory.

#![forbid(unsafe_code)]

mod consents;
mod convert;
mod data_safety;
mod directories;
mod entry;
mod error;
mod installed;
mod markers;
mod merge;
mod mounts;
mod passwords;
mod ports;
mod questions;
mod recommended;
mod record;
mod route;
mod search;
mod service_names;
mod shared_folders;
mod sign_in;
mod store;
mod text;
mod time_zone;
mod variables;
mod yaml;

pub use convert::{
    Conversion, ID_LABEL, SOURCE_LABEL, changes_services, install, reinstall, update,
    update_questions,
};
pub use entry::Entry;
pub use error::{ConvertError, ReadError};
pub use installed::{origin, passwords};
pub use questions::{
    Answers, Consent, ConsentKind, Facts, Location, Password, Questions, Setting, SharedLocation,
};
pub use recommended::recommendation;
pub use record::Origin;
pub use search::{Relevance, relevance, searchable};
pub use shared_folders::{PrivateDirectory, private_directories, share_directories};
pub use sign_in::logins;
pub use store::{
    Credit, Details, ENTRIES, ENTRY_BYTES, INDEX_BYTES, Index, Listing, read_credit, read_details,
    read_index,
};

#[cfg(test)]
mod tests;
