//! Logs: timestamped container output in a ring of bounded size.
//!
//! The supervisor writes (`ring`) and the daemon reads ([`LogReader`]); they share only files. A
//! ring is a directory of sequentially numbered segments, and rotation removes the oldest. A
//! segment is a sequence of records (`record`).
//!
//! The daemon copies rings to the data disk or to a syslog server ([`copy_logs`], [`LogStore`]).

mod budget;
mod copier;
mod driver;
mod follow;
mod lines;
mod position;
mod reader;
mod record;
mod ring;
mod store;
mod syslog;

use std::{io, path::PathBuf};

pub(crate) use self::{budget::Budget, lines::Lines, ring::Ring};
pub use self::{
    copier::copy_logs,
    driver::Destination,
    reader::LogReader,
    store::LogStore,
    syslog::options::{LogSource, Syslog},
};

/// The maximum size of an entry. Longer lines are split.
pub const LINE_BYTES: usize = 16 * 1024;

/// One entry of a container's log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogEntry {
    /// Nanoseconds since the Unix epoch, by the node's clock.
    pub at_nanoseconds: u64,
    /// The stream that the entry was written to.
    pub stream: LogStream,
    /// A line without its newline, or part of a line.
    pub line: Vec<u8>,
    /// Whether the line continues in the next entry of this stream.
    pub is_partial: bool,
}

/// A container's output stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogStream {
    /// Standard output.
    Output,
    /// Standard error.
    Error,
}

/// Which part of a log to read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LogQuery {
    /// Whether to wait for new entries until the container exits.
    pub follow: bool,
    /// Start with only this many of the newest existing entries.
    pub tail: Option<usize>,
    /// Only entries of this time or later, in nanoseconds since the Unix epoch.
    pub since_nanoseconds: Option<u64>,
    /// Only entries before this time.
    pub until_nanoseconds: Option<u64>,
}

/// A log could not be read.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    /// The container does not exist, or was not created by this version.
    #[error("no log found at {path}")]
    NotFound {
        /// The expected path.
        path: PathBuf,
    },
    /// A file could not be read.
    #[error("cannot read the log at {path}")]
    Read {
        /// The path.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
}
