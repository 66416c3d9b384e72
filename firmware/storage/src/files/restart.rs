//! Tells the user why a change of files has restarted a volume's containers.

use std::path::Path;

/// What the changed path is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Restart {
    Database,
    PartOfDatabase,
    BusyFile,
    BusyDirectory,
}

impl Restart {
    pub(super) fn warning(self, path: &Path) -> String {
        let reason = match self {
            Self::Database => "is a database",
            Self::PartOfDatabase => "is part of a database",
            Self::BusyFile => "was open for writing",
            Self::BusyDirectory => "had a file in use",
        };
        format!("the volume's containers were restarted, because /{} {reason}", path.display())
    }
}
