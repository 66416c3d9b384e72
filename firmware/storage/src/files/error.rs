//! Errors of file operations. The caller adds the action, the path and the volume.

use std::io;

use bramble_api_types::files::EDIT_BYTES;
use bramble_images::FilesError;
use rustix::io::Errno;

use crate::backup::BackupError;

/// A file operation failed.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    /// The path does not exist.
    #[error("no such file or directory")]
    Missing,
    /// The request cannot succeed.
    #[error("{0}")]
    Invalid(&'static str),
    /// The state of the volume or its files does not allow it.
    #[error("{0}")]
    Conflict(String),
    /// It would overwrite data that the caller has not seen.
    #[error("{0}")]
    Changed(String),
    /// The file exceeds the editor's limit.
    #[error("it is larger than the editor's limit of {} MiB: download it instead", EDIT_BYTES >> 20)]
    TooLarge,
    /// The volume or the backup is not accessible.
    #[error(transparent)]
    Backup(#[from] BackupError),
    /// An archive could not be read or written.
    #[error(transparent)]
    Archive(#[from] FilesError),
    /// The disk or the transfer failed.
    #[error(transparent)]
    Io(io::Error),
}

pub(super) type Result<T> = std::result::Result<T, FileError>;

pub(super) const NOT_A_FILE: FileError = FileError::Invalid("it is not a regular file");

impl From<io::Error> for FileError {
    fn from(error: io::Error) -> Self {
        match Errno::from_io_error(&error) {
            Some(Errno::NOENT) => Self::Missing,
            Some(Errno::EXIST) => Self::Changed("the name already exists".to_owned()),
            Some(Errno::NOTEMPTY) => Self::Conflict("the directory is not empty".to_owned()),
            Some(Errno::ROFS) => Self::Conflict("its file system is read-only".to_owned()),
            Some(Errno::NOTDIR) => Self::Invalid("a part of the path is not a directory"),
            Some(Errno::LOOP) => Self::Invalid("its symbolic links form a loop"),
            _ => Self::Io(error),
        }
    }
}

impl From<Errno> for FileError {
    fn from(errno: Errno) -> Self {
        io::Error::from(errno).into()
    }
}
