//! Errors of backups and restores, by what the caller can do about them.

use std::{error::Error, fmt::Display};

use bramble_cluster::chain;
use bramble_containers::HoldError;

/// A backup or restore failed. Each variant holds the whole message for the user.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BackupError {
    /// The request or its input is invalid.
    #[error("{0}")]
    Invalid(String),
    /// A volume, node, directory or backup does not exist.
    #[error("{0}")]
    NotFound(String),
    /// The volume's state or configuration does not allow it.
    #[error("{0}")]
    Conflict(String),
    /// It may succeed later.
    #[error("{0}")]
    Unavailable(String),
    /// I/O or a command failed.
    #[error("{0}")]
    Failed(String),
}

impl From<HoldError> for BackupError {
    fn from(error: HoldError) -> Self {
        match error {
            HoldError::Busy { .. } => Self::Conflict(error.to_string()),
            HoldError::Volume(error) => Self::Failed(chain(&error)),
        }
    }
}

pub(super) type Result<T> = std::result::Result<T, BackupError>;

/// Maps an error to "cannot ACTION: CAUSES".
pub(super) fn cannot<E: Error + 'static>(action: impl Display) -> impl FnOnce(E) -> BackupError {
    move |error| BackupError::Failed(format!("cannot {action}: {}", chain(&error)))
}

pub(super) fn replaced() -> BackupError {
    BackupError::Unavailable("a volume was moved, replaced or removed during the backup".to_owned())
}
