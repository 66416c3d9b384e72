//! The cluster backup file, and the recovery key that opens it.
//!
//! The file is a tar archive, encrypted in the age format with the recovery key as its passphrase.
//! It holds `backup.json`, `state`, and each image blob once under `blobs/sha256/`.
//!
//! # Invariants
//! - A reader returns only authenticated bytes. The file is complete only once
//!   [`read_backup`] has returned, so nothing may take effect before that.
//! - No error or `Debug` output contains a key.

#![forbid(unsafe_code)]

mod archive;
mod encryption;
mod error;
mod key;
mod state;

pub use archive::{BackupWriter, Contents, Manifest, OwnImage, for_each_blob, read_backup};
pub use encryption::{decrypt, encrypt};
pub use error::ReadError;
pub use key::{KeyError, RecoveryKey};
pub use state::{STATE_BYTES, decode_state, encode_state};

#[cfg(test)]
mod tests;
