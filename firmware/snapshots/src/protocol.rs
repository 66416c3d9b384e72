//! The calls from an engine to a target. They pass between nodes, so variants are only appended.
//!
//! A request is followed by its data. A response is a `Result<(), Failure>`, and on success one
//! frame with the result.

use std::{ops::Range, time::Duration};

use serde::{Deserialize, Serialize};

use crate::records::Record;

/// How often an engine renews its locks.
pub(crate) const RENEWAL_INTERVAL: Duration = Duration::from_secs(20);
/// How long either side waits for the other.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Request {
    /// The name of the repository's directory.
    pub(crate) repository: String,
    pub(crate) call: Call,
    pub(crate) data_bytes: u64,
}

/// Paths are relative to the repository.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Call {
    /// Renews all locks of the connection.
    Renew,
    /// Takes a lock until the connection ends.
    Lock(Purpose),
    /// Returns the size of each entry by name. A missing directory is empty.
    List(String),
    Read {
        path: String,
        range: Option<Range<u64>>,
    },
    /// Creates or replaces a file, atomically and durably.
    Write(String),
    Remove(String),
    /// Returns the listed backups.
    Records,
    /// Stores a snapshot file and lists it. Returns the record with its sequence number.
    Publish {
        record: Record,
        retention: String,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Purpose {
    /// Creates the repository if necessary, and displaces any other writer.
    Backup,
    /// Fails while the repository is in use. It may write into the disk's reserve, to free space.
    Upkeep,
    /// Keeps upkeep from starting, and allows no changes.
    Restore,
}
