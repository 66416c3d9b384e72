//! Updates of a stack that restore its images and data if they fail.

use serde::{Deserialize, Serialize};

/// How a new version is tried.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
pub struct TrialOptions {
    /// Mounts, or directories in them, to leave out of this and later checkpoints.
    pub exclude: Vec<String>,
    /// Mounts to keep in this and later checkpoints.
    pub include: Vec<String>,
    /// Whether a rollback always needs the owner's consent.
    pub manual_rollback: bool,
    /// How long the new version must pass its checks; 30 by default.
    pub monitor_seconds: Option<u32>,
    /// How long it may fail them while it does no work; 600 by default.
    pub idle_timeout_seconds: Option<u32>,
    /// The ID for the operation, so that the client can follow it if the response is lost.
    pub operation: Option<String>,
}

/// What an update copies, and how it is undone.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TrialPlan {
    /// Whether the stack has no data, and so gets a rolling update without a checkpoint.
    pub is_rolling: bool,
    /// The volumes of the checkpoint.
    pub volumes: Vec<CheckpointVolume>,
    /// Why a failed update asks before it is rolled back; `None` if it does not ask.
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
    /// Whether it exceeds 2 GiB, and the owner has not yet chosen to include or exclude it.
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
    /// Warnings for the user, in the plan of a rollback.
    pub warnings: Vec<String>,
}
