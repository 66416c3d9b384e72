//! `/bramble/storage`: volumes together with their backups.

use serde::{Deserialize, Serialize};

use crate::volume::{BackupFile, ListedVolume};

/// The volumes, bind mounts and stored backups of a cluster.
#[derive(Debug, Clone, Default, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase")]
pub struct Storage {
    /// The volumes and bind mounts, including unavailable ones.
    pub volumes: Vec<VolumeReport>,
    /// The stored backups, oldest first.
    pub backups: Vec<BackupFile>,
    /// Warnings about items that could not be listed.
    pub warnings: Vec<String>,
}

/// A volume and the state of its backups.
#[derive(Debug, Clone, Default, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase")]
pub struct VolumeReport {
    /// The volume.
    #[serde(flatten)]
    pub volume: ListedVolume,
    /// See [`ListedVolume::is_available`].
    pub is_available: bool,
    /// See [`ListedVolume::needs_restore`].
    pub needs_restore: bool,
    /// Its backup schedule.
    pub schedule: Option<BackupSchedule>,
    /// Whether its backups are the output of a command.
    pub is_dumped: bool,
    /// Its newest backup or, if it has none yet, the one that it was restored from.
    pub latest_backup: Option<BackupFile>,
    /// Why a restore must not default to `latest_backup`, so that the administrator has to choose.
    pub restore_refusal: Option<String>,
    /// The other backups that the administrator may prefer to `latest_backup`.
    pub restore_warnings: Vec<String>,
    /// The file names of the backups of all volumes with its name.
    pub backup_files: Vec<String>,
    /// Set if its backup has failed or is overdue.
    pub backup_warning: Option<String>,
}

/// The backup labels that apply to a volume.
#[derive(Debug, Clone, Default, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase")]
pub struct BackupSchedule {
    /// A cron expression.
    pub when: String,
    /// Why a policy has this schedule; absent for a schedule in labels.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Its time zone, if a label sets one.
    pub time_zone: Option<String>,
    /// Where the backups go.
    pub target: String,
    /// How many are kept; with tiers, the upper limit.
    pub keep: usize,
    /// The tiers, such as `24h,7d,4w,12m`; absent for a plain count.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tiers: Option<String>,
    /// The service that has the labels; `None` if the volume itself has them.
    pub service: Option<String>,
}

/// The response of a restore with `switch=1`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ReplacedVolume {
    /// The ID of the volume that the services now use.
    #[serde(rename = "ID")]
    pub id: String,
    /// Whether its dump has yet to be loaded, by a restore with `pending=1`.
    pub is_dump_pending: bool,
}
