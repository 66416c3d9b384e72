//! The protection of applications: policies, their plans, and what the loss of a node would cost.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// The body of `POST /bramble/protection`, and part of a [`ProtectRequest`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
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
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub keep_tiered: bool,
    /// In a request, `archive` or `repository`. Earlier clients reject it in a response.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub format: Option<String>,
}

/// The backups that are in effect.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct EffectiveBackups {
    /// The cron schedule.
    pub schedule: String,
    /// Why that schedule applies.
    pub reason: String,
    /// Whether the cluster chooses the schedule.
    pub is_automatic: bool,
    /// `archive` or `repository`.
    pub format: String,
    /// A count, or tiers such as `24h,7d,4w,12m`.
    pub retention: String,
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
#[serde(rename_all = "PascalCase", default)]
pub struct PlannedData {
    /// Its name or path.
    pub name: String,
    /// The host name of its node.
    pub node: String,
    /// `replicate`, `replicated`, `backup`, `exclude` or `cache`.
    pub action: String,
    /// The space that its files need.
    pub bytes: u64,
    /// The space that a new copy takes on each of two nodes.
    pub size: u64,
    /// Whether the node ran out of time to count, so that the sizes and times are lower bounds.
    pub is_partial: bool,
}

/// The response of `GET /bramble/protection`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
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
#[serde(rename_all = "PascalCase", default)]
pub struct ApplicationStatus {
    /// Its name.
    pub name: String,
    /// Whether it has a policy of its own.
    pub is_protected: bool,
    /// The worst cost of losing one node: `nothing`, `since_backup`, `unknown` or `everything`.
    pub loss: String,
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
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup_time: Option<String>,
    /// Every mount of its services.
    pub mounts: Vec<MountStatus>,
    /// Its scheduled backups; several if its volumes differ.
    pub backups: BTreeSet<EffectiveBackups>,
}

/// One volume or bind mount of an [`ApplicationStatus`].
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct DataStatus {
    /// Its name or path.
    pub name: String,
    /// The host name of its node or primary.
    pub node: String,
    /// `plain`, `excluded`, `converting`, `syncing`, `degraded` or `redundant`.
    pub state: String,
    /// Why a policy left it plain, or why it is degraded.
    pub reason: String,
}

/// One mount of an [`ApplicationStatus`].
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct MountStatus {
    /// The service's name.
    pub service: String,
    /// The path in the container.
    pub target: String,
    /// The volume's name or the bind source; empty if the mount cannot hold persistent files.
    pub name: String,
    /// `system`, `temporary`, `remote`, `data`, `view` or `input`.
    pub class: String,
    /// The host names of the nodes that are recorded to have its current files.
    pub nodes: Vec<String>,
    /// The other applications that mount some of its volume's files.
    pub other_users: BTreeSet<String>,
}
