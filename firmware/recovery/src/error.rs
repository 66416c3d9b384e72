//! The reasons for refusing a backup.

use std::io;

/// A backup cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// It is some other file.
    #[error("the file is not a Bramble cluster backup")]
    NotABackup,
    /// The key does not open it.
    #[error("wrong recovery key for this backup, or its header is damaged")]
    WrongKey,
    /// It fails authentication or ends early.
    #[error("the backup is damaged or truncated")]
    Damaged,
    /// It uses a format or field that this release does not know.
    #[error("the backup was written by a newer release of Bramble: update first")]
    Newer,
    /// Reading the input or storing its contents failed.
    #[error("failed to read the backup")]
    Io(#[source] io::Error),
}

/// Recovers the errors that passed through [`io::Read`].
impl From<io::Error> for ReadError {
    fn from(error: io::Error) -> Self {
        error.downcast().unwrap_or_else(Self::Io)
    }
}
