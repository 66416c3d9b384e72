//! The protection of applications: policies, their plans, and what the loss of a node would cost.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::{open_enum::open_enum, volume::SurvivingBackup};

/// The body of `POST /bramble/protection`, and part of a [`ProtectRequest`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
pub struct BackupSettings {
    /// The cron schedule, or by default `auto`: hourly where that is cheap, and otherwise at 03:00.
    pub schedule: Option<String>,
    /// Its time zone; by default the cluster's.
    pub time_zone: Option<String>,
    /// The target; by default a disk or volume on another node.
    pub target: Option<String>,
    /// How many backups to keep.
    pub keep: Option<u32>,
    /// In a request, whether to replace an earlier `keep` with the default tiers.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keep_tiered: bool,
    /// In a request, `archive` or `repository`. Earlier clients reject it in a response.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub format: Option<String>,
}

/// The backups that are in effect.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct EffectiveBackups {
    /// The cron schedule.
    pub schedule: String,
    /// Why that schedule applies.
    pub reason: String,
    /// Whether the cluster chooses the schedule.
    pub is_automatic: bool,
    /// How the backups are stored.
    pub format: BackupFormat,
    /// A count, or tiers such as `24h,7d,4w,12m`.
    pub retention: String,
}

open_enum! {
    /// How backups are stored.
    pub enum BackupFormat from bramble_cluster::BackupFormat {
        Archive = "archive",
        Repository = "repository",
    }
}

/// The body of `POST /bramble/stacks/{name}/protection`. Omitted fields are unchanged.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
pub struct ProtectRequest {
    /// The backups.
    pub backup: BackupSettings,
    /// Whether to replicate the data; by default true.
    pub replicate: Option<bool>,
    /// Mounts that stay on their node without a copy or a backup.
    pub exclude: Vec<String>,
    /// Mounts whose files need not be kept.
    pub caches: Vec<String>,
    /// Mounts that are no longer left out.
    pub include: Vec<String>,
}

/// The plan for protecting a stack.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct ProtectionPlan {
    /// Its volumes and bind mounts.
    pub items: Vec<PlannedData>,
    /// The node for the second copies; empty if there are none.
    pub second_node: String,
    /// Why nothing is replicated; empty if something can be.
    pub replication_unavailable: String,
    /// The backup schedule; empty if there is no target.
    pub schedule: String,
    /// The backup target.
    pub target: String,
    /// The details of those backups.
    pub backups: Option<EffectiveBackups>,
    /// An estimate of the stack's one stop; 0 if it keeps running.
    pub downtime_seconds: u64,
    /// An estimate of the time until the second copies are complete.
    pub sync_seconds: u64,
    /// The constraints that keep the stack from failing over.
    pub ties: Vec<String>,
    /// Why the plan cannot be applied; empty if it can.
    pub refusal: String,
}

/// One volume or bind mount of a [`ProtectionPlan`].
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct PlannedData {
    /// Its name or path.
    pub name: String,
    /// The host name of its node.
    pub node: String,
    /// How it is protected.
    pub action: PlannedAction,
    /// The space that its files need.
    pub bytes: u64,
    /// The space that a new copy takes on each of two nodes.
    pub size: u64,
    /// Whether the node ran out of time to count, so that the sizes and times are lower bounds.
    pub is_partial: bool,
}

open_enum! {
    /// How a plan protects a volume or bind mount.
    pub enum PlannedAction {
        /// It gets a second copy.
        Replicate = "replicate",
        /// It already has one.
        Replicated = "replicated",
        /// It is only backed up.
        BackUp = "backup",
        /// It gets no copy and no backup.
        Exclude = "exclude",
        /// Its files need not be kept.
        Cache = "cache",
    }
}

/// The response of `GET /bramble/protection`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct ProtectionStatus {
    /// The backups of all applications, if they are enabled.
    pub default: Option<BackupSettings>,
    /// Their effect, unless the target, pauses or labels of an application change it.
    pub default_backups: Option<EffectiveBackups>,
    /// The applications that have data or a policy, by name.
    pub applications: Vec<ApplicationStatus>,
    /// Whether the nodes can replicate volumes, and keep a quorum after the loss of one.
    pub can_fail_over: bool,
    /// The encryption of new backups.
    pub encryption: EncryptionStatus,
}

/// Whether new backups are encrypted.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct EncryptionStatus {
    /// Whether repositories, stack manifests and images are encrypted with a recovery key.
    pub is_enabled: bool,
    /// If so, the applications and volumes whose schedules write archives, which are not encrypted.
    pub unencrypted: BTreeSet<String>,
}

/// The body of `POST /bramble/protection/encryption` and `POST /bramble/protection/keys`.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct KeyRequest {
    /// A text with the recovery key.
    pub recovery_key: bramble_cluster::BackupKey,
}

/// The response to a [`KeyRequest`].
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct KeyChange {
    /// The resulting encryption.
    pub encryption: EncryptionStatus,
    /// A message for each node that has not confirmed the change.
    pub warnings: Vec<String>,
}

/// A stack, or a service outside any stack.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct ApplicationStatus {
    /// Its name.
    pub name: String,
    /// Whether it has a policy of its own.
    pub is_protected: bool,
    /// The worst cost of losing one node.
    pub loss: DataLoss,
    /// That cost in words, with the volume and the backup.
    pub message: String,
    /// Whether it runs again elsewhere, with its data, after the loss of any one node.
    pub fails_over: bool,
    /// The reason, if it cannot fail over.
    pub obstacle: String,
    /// Whether all of its tasks run.
    pub is_running: bool,
    /// Its volumes and bind mounts.
    pub volumes: Vec<DataStatus>,
    /// With `since_backup`, the time of that backup in whole seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup_time: Option<String>,
    /// The oldest of its volumes' latest backups that would survive the loss of the volume's node.
    /// It is absent if a volume that is not excluded has no such backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_backup: Option<SurvivingBackup>,
    /// Every mount of its services.
    pub mounts: Vec<MountStatus>,
    /// Its scheduled backups; several if its volumes differ.
    pub backups: BTreeSet<EffectiveBackups>,
}

open_enum! {
    /// The data that an application would lose with a node.
    pub enum DataLoss {
        Nothing = "nothing",
        SinceBackup = "since_backup",
        Unknown = "unknown",
        Everything = "everything",
    }
}

/// One volume or bind mount of an [`ApplicationStatus`].
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct DataStatus {
    /// Its name or path.
    pub name: String,
    /// The host name of its node or primary.
    pub node: String,
    /// Whether it has a second copy.
    pub state: Redundancy,
    /// Why a policy left it plain, or why it is degraded.
    pub reason: String,
}

open_enum! {
    /// Whether a volume or bind mount has a second copy.
    pub enum Redundancy {
        Plain = "plain",
        Excluded = "excluded",
        Converting = "converting",
        Syncing = "syncing",
        Degraded = "degraded",
        Redundant = "redundant",
    }
}

/// One mount of an [`ApplicationStatus`].
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(rename = "ApplicationMount"))]
#[serde(rename_all = "PascalCase", default)]
pub struct MountStatus {
    /// The service's name.
    pub service: String,
    /// The path in the container.
    pub target: String,
    /// The volume's name or the bind source; empty if the mount cannot hold persistent files.
    pub name: String,
    /// What it holds.
    pub class: MountClass,
    /// The host names of the nodes that are recorded to have its current files.
    pub nodes: Vec<String>,
    /// The other applications that mount some of its volume's files.
    pub other_users: BTreeSet<String>,
    /// The shared folder that it shows, which the application's backups leave out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shared_folder: Option<String>,
}

open_enum! {
    /// What a mount holds.
    pub enum MountClass from bramble_cluster::MountClass {
        System = "system",
        Temporary = "temporary",
        Remote = "remote",
        Data = "data",
        View = "view",
        Input = "input",
    }
}
