//! The messages between a daemon and its engine. Both run the same binary.

use std::{collections::BTreeSet, ffi::OsString};

use serde::{Deserialize, Serialize};

use crate::{
    frames::Failure,
    records::{Health, Record},
};

/// The size of the frames in which a dump or an archive is streamed.
pub(crate) const STREAM_BYTES: usize = 128 << 10;

/// Where and how a backup is listed.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Destination {
    /// The name of the repository's directory.
    pub repository: String,
    /// The Unix time of the backup.
    pub taken_at_millis: u64,
    /// The rule for [`crate::Host::expire`].
    pub retention: String,
}

/// A request to read a backup.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Export {
    /// The name of the repository's directory.
    pub repository: String,
    /// The backup.
    pub record: Record,
}

/// What a reader needs of a backup of files; by default, everything. The entries that lead to it are
/// included as for a listing.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Part {
    /// A relative path; empty for the volume's root.
    pub path: OsString,
    /// Whether only it and its direct entries are needed, without their contents.
    pub is_listing: bool,
}

/// A request to verify a repository. The index and all trees are always checked.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Check {
    /// The name of the repository's directory.
    pub repository: String,
    /// How much of the files' contents is read back.
    pub reading: Reading,
    /// If set, what no backup needs is deleted, and up to this many bytes are copied to do so.
    pub prune_budget: Option<u64>,
    /// The IDs of the snapshots that [`Report::history_bytes`] measures.
    pub expendable: BTreeSet<String>,
}

/// The packs that a verification reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reading {
    /// None.
    Nothing,
    /// The next thirtieth, and at least 256 MiB.
    Slice,
    /// All.
    Everything,
}

/// The result of a [`Check`].
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Report {
    /// What the repository now records.
    pub health: Health,
    /// The first hundred files and directories that are damaged in some backup.
    pub damaged_files: Vec<String>,
    /// How many there are in all.
    pub damaged_file_count: usize,
    /// How much was read back.
    pub read_bytes: u64,
    /// How much pruning has freed.
    pub freed_bytes: u64,
    /// How much more it would free without [`Check::expendable`]; zero if anything is damaged.
    pub history_bytes: u64,
}

/// The methods of [`crate::Engine`] describe these. The keys precede the first job.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Job {
    Start {
        repository: String,
        path: OsString,
    },
    Prepare {
        catches_up: bool,
    },
    Seal {
        repository: String,
        path: OsString,
    },
    Publish(Destination),
    /// Followed by frames of data, of which the last is empty.
    Dump(Destination),
    Export {
        job: Export,
        part: Part,
    },
    Check(Check),
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Event {
    Progress,
    /// Followed by a frame of output.
    Data,
    /// Ends a job, with its encoded result.
    Done(Result<Vec<u8>, Failure>),
}
