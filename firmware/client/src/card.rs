//! Tools for a node's SD card or disk image, run from another computer.
//!
//! # Terms
//! - **medium**: an image file or a block device with the appliance's partition table.
//! - **settings**: the text of `bramble.toml` on the medium's first partition.
//!
//! # Invariants
//! - Editing settings changes only that file, in place: its sectors, its length and any newly
//!   allocated clusters.
//! - A medium is untrusted: every number is validated and every traversal is bounded.
//! - A disk in use is never written to.

pub(crate) mod checksum;
pub(crate) mod disk;
pub(crate) mod image;
pub(crate) mod medium;
pub(crate) mod settings;
pub(crate) mod signature;
pub(crate) mod writing;

/// The settings file on an SD card's first partition.
pub(crate) const SETTINGS_FILE: &str = "bramble.toml";
