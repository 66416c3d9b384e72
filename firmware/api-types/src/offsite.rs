//! `/bramble/offsite`: off-site backups.

pub use bramble_cluster::{OffsiteRepository, OffsiteSettings};
use serde::{Deserialize, Serialize};

/// The settings and the outcome of off-site backups, without credentials.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct OffsiteStatus {
    /// The settings; `None` if off-site backups are disabled.
    #[cfg_attr(test, ts(as = "Option<tests::OffsiteSettings>"))]
    pub settings: Option<OffsiteSettings>,
    /// Whether a backup is running or about to start.
    pub running: bool,
    /// The number of the last request for a backup.
    pub requested: u64,
    /// The number of the last request whose attempt has ended.
    pub answered: u64,
    /// The ID of the last successful backup.
    pub last_backup: String,
    /// When it ended, in RFC 3339 format.
    pub succeeded_at: Option<String>,
    /// The bytes that it added to the repository, before compression.
    pub added_bytes: u64,
    /// Why the last attempt failed, if it did.
    pub error: Option<String>,
    /// Whether some data in the last backup is missing or outdated.
    pub incomplete: bool,
    /// The health warnings.
    pub warnings: Vec<String>,
}

/// A backup in a repository.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct OffsiteBackup {
    /// Its ID.
    #[serde(rename = "ID")]
    pub id: String,
    /// The cluster that made it.
    pub cluster: String,
    /// When it started, in RFC 3339 format.
    pub created_at: String,
    /// The number of volumes.
    pub volumes: u64,
    /// Whether one of its snapshots is missing.
    pub damaged: bool,
}

/// A request to list, verify or restore backups.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct OffsiteRequest {
    /// The repository; `None` is the configured one.
    pub repository: Option<OffsiteRepository>,
    /// A prefix of the backup's ID; empty is the newest.
    pub backup: String,
    /// The names of the volumes to restore; empty is all.
    pub volumes: Vec<String>,
    /// Whether to replace the data of those volumes even if they are available.
    pub overwrite: bool,
    /// The node for the lost volumes; `None` chooses one for each.
    pub node: Option<String>,
    /// Whether a blank cluster gets its state before all volumes have been read.
    pub skip_verification: bool,
    /// Another name for the only volume in `volumes`.
    pub new_name: Option<String>,
    /// Whether dumps are loaded into empty volumes.
    pub empty: bool,
    /// The ID for the operation. The client then reads its progress from `/bramble/operations`.
    pub operation: Option<String>,
}

/// One line of a streamed response. The last is `Done` or `Error`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum OffsiteEvent {
    /// A message for the user.
    Progress(String),
    /// An entry of a list.
    Backup(OffsiteBackup),
    /// The operation failed.
    Error(String),
    /// The operation succeeded.
    Done {},
}

#[cfg(test)]
mod tests {
    use bramble_cluster::Labels;
    use serde::Serialize;
    use serde_json::json;
    use ts_rs::TS;

    /// Stands in for the cluster's type in the dashboard's declarations.
    #[derive(Default, Serialize, TS)]
    #[serde(rename_all = "PascalCase")]
    pub(super) struct OffsiteSettings {
        repository: OffsiteRepository,
        schedule: String,
        time_zone: String,
        keep: u32,
        keep_weekly: u32,
        append_only: bool,
        max_pause_seconds: u64,
        exclude: Vec<String>,
    }

    #[derive(Default, Serialize, TS)]
    #[serde(rename_all = "PascalCase")]
    struct OffsiteRepository {
        address: String,
        recovery_key: String,
        environment: Labels,
        ssh_key: String,
        known_hosts: String,
        ca_certificate: String,
        image: String,
        memory_bytes: u64,
    }

    #[test]
    fn the_declared_settings_have_the_json_of_the_stored_ones() {
        assert_eq!(json!(OffsiteSettings::default()), json!(super::OffsiteSettings::default()));
    }
}
