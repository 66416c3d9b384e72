//! Updates of a stack that restore its images and data if they fail.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{
    apps::Answers,
    stack::{Change, DeployRequest, ImageState, ImageUpdate},
};

/// The options for the trial of a new version.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
pub struct TrialOptions {
    /// Mounts, or directories in them, to leave out of this and later checkpoints.
    pub exclude: Vec<String>,
    /// Mounts to keep in this and later checkpoints.
    pub include: Vec<String>,
    /// Whether a rollback always needs the administrator's consent.
    pub manual_rollback: bool,
    /// How long the new version must pass its checks; 30 by default.
    pub monitor_seconds: Option<u32>,
    /// How long it may fail them while it does no work; 600 by default.
    pub idle_timeout_seconds: Option<u32>,
    /// The ID for the operation, so that the client can follow it if the response is lost.
    pub operation: Option<String>,
}

/// The checkpoint and rollback plan of an update.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct TrialPlan {
    /// Whether the stack has no data, and so gets a rolling update without a checkpoint.
    pub is_rolling: bool,
    /// The volumes of the checkpoint.
    pub volumes: Vec<CheckpointVolume>,
    /// Why the rollback of a failed update needs confirmation; `None` if it is automatic.
    pub asks_because: Option<String>,
    /// How long the stack stays closed to clients after the new version has started.
    pub monitor_seconds: u64,
    /// Why the update would be refused, such as too little space.
    pub obstacle: Option<String>,
    /// Warnings for the user.
    pub warnings: Vec<String>,
}

/// One volume of a [`TrialPlan`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct CheckpointVolume {
    /// Its name, or the path of a bind mount.
    pub name: String,
    /// The host name of its node.
    pub node: String,
    /// The size of its copy.
    pub bytes: u64,
    /// The relative paths that are left out; `.` for all files.
    pub excluded: Vec<String>,
    /// Whether it exceeds 2 GiB, and the administrator has not yet chosen to include or exclude it.
    pub needs_choice: bool,
}

/// The state that a rollback with data returns to.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Checkpoint {
    /// Its ID.
    #[serde(rename = "ID")]
    pub id: String,
    /// When it was taken, in RFC 3339 format.
    pub created_at: String,
    /// When it is deleted.
    pub expires_at: String,
    /// The revision that ran then; `None` for a stack without stored files.
    pub revision: Option<u64>,
    /// The names of its volumes.
    pub volumes: Vec<String>,
    /// Warnings for the user.
    pub warnings: Vec<String>,
}

/// The body of `POST /bramble/stacks/{name}/trial` and `/trial-plan`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
pub struct UpdateRequest {
    /// The services that get the current image of their tag; empty for all.
    pub services: Vec<String>,
    /// The services that move to another tag.
    pub tags: BTreeMap<String, String>,
    /// A new definition, instead of `services` and `tags`.
    pub deployment: Option<DeployRequest>,
    /// The choices for the current version of the stack's catalogue entry, instead of those three.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub app: Option<Answers>,
    /// The images of the plan that the user has seen. Any others are refused.
    pub confirmed: Option<Vec<ImageChange>>,
    /// Whether a path may start empty or get other data.
    pub allow_mount_changes: bool,
    /// The options for the trial.
    pub options: TrialOptions,
}

/// The response to an [`UpdateRequest`].
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct UpdatePlan {
    /// The images that change, ordered by service.
    pub images: Vec<ImageChange>,
    /// For a catalogue entry, the changes to the stack's objects.
    pub changes: Vec<Change>,
    /// The trial; `None` if there is nothing to update.
    pub trial: Option<TrialPlan>,
    /// The paths that may start empty or get other data.
    pub mount_changes: Vec<String>,
    /// Warnings for the user, beside those of the trial.
    pub warnings: Vec<String>,
    /// The ID of the operation, once it has started.
    pub operation: Option<String>,
}

/// The images of a service before and after an update, with their digests.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct ImageChange {
    /// The service's name.
    pub service: String,
    /// Empty for a new service.
    pub old: String,
    /// The image to install.
    pub new: String,
}

/// An entry of `GET /bramble/stack-updates`.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase")]
pub struct AvailableUpdate {
    /// The service's stack.
    pub stack: String,
    /// The state of the running tag.
    #[serde(flatten)]
    pub image: ImageUpdate,
    /// The newest tag of the same shape and major version.
    pub newer_tag: Option<String>,
    /// The newest tag of the same shape with a higher major version.
    pub major_tag: Option<String>,
    /// The version of the stack's catalogue entry, if the store has changed it.
    pub app_version: Option<String>,
    /// Notes on the unattended update, and on failed checks.
    pub notes: Vec<String>,
}

/// The response of `GET /bramble/app-updates`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct AppUpdates {
    /// Whether the daily check is on.
    pub is_automatic: bool,
    /// The stacks that the leader has checked since their last deployment, by name.
    pub applications: Vec<UpdateCheck>,
}

/// The result of a stack's last check for updates.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase")]
pub struct UpdateCheck {
    /// The stack.
    pub stack: String,
    /// `outdated` if it has any update, or else `unknown` if a request failed.
    pub state: ImageState,
    /// The versions of its store entry or images that are available, if they have names.
    pub versions: Vec<String>,
    /// The time of the check.
    pub checked_at: String,
}

/// When a stack is updated unattended.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
pub struct AutoUpdate {
    /// The daily period in which an update may start, such as `02:00-05:00`.
    pub window: String,
    /// Its time zone; empty for the cluster's.
    pub time_zone: String,
    /// How long an image must have been available; three days by default.
    pub delay_seconds: Option<u32>,
}
