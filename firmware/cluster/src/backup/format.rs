//! How backups are stored in their target.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};

use crate::{Labels, Rejection};

/// The label with the [`BackupFormat`].
pub const BACKUP_FORMAT_LABEL: &str = "bramble.backup.format";

/// How backups are stored. Variants are only ever appended.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackupFormat {
    /// Each backup is a complete file.
    #[default]
    Archive,
    /// Each backup is a snapshot in a restic repository, and adds only what changed.
    Repository,
}

impl BackupFormat {
    /// The format that labels request, if any.
    ///
    /// # Errors
    /// If the label is invalid.
    pub fn of(labels: &Labels) -> Result<Option<Self>, Rejection> {
        let parsed = labels.get(BACKUP_FORMAT_LABEL).map(|text| text.parse::<Self>());
        parsed.transpose().map_err(|reason| Rejection::invalid(BACKUP_FORMAT_LABEL, reason))
    }
}

impl FromStr for BackupFormat {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "archive" => Ok(Self::Archive),
            "repository" => Ok(Self::Repository),
            _ => Err(format!("`{text}` is not a backup format: expected archive or repository")),
        }
    }
}

impl fmt::Display for BackupFormat {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Archive => "archive",
            Self::Repository => "repository",
        })
    }
}
