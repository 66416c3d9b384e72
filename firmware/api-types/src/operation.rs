//! `/bramble/operations` and `/bramble/restores`: work that outlives its client and the leader.

use serde::{Deserialize, Serialize};

use crate::open_enum::open_enum;

/// The progress of one request, which may cover several applications.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct OperationStatus {
    /// Its ID.
    #[serde(rename = "ID")]
    pub id: String,
    /// Its kind.
    pub kind: OperationKind,
    /// The stacks that it changes.
    pub stacks: Vec<String>,
    /// The volumes that it writes.
    pub volumes: Vec<String>,
    /// When it started, in RFC 3339 format.
    pub created_at: String,
    /// Whether it has ended, and how.
    pub state: OperationState,
    /// Its phase.
    pub phase: OperationPhase,
    /// Its current activity, or the condition that it is waiting for.
    pub activity: Vec<String>,
    /// Its results and warnings so far.
    pub progress: Vec<String>,
    /// Why it failed or is being undone.
    pub error: Option<String>,
    /// Why an update waits for the administrator to accept or cancel it.
    pub question: Option<String>,
}

open_enum! {
    /// The work of an operation.
    pub enum OperationKind {
        Restore = "restore",
        Update = "update",
        Rollback = "rollback",
        Uninstall = "uninstall",
    }
}

open_enum! {
    /// The phase of an operation.
    pub enum OperationPhase from bramble_cluster::operation::Phase {
        Staging = "staging",
        Stopping = "stopping",
        Loading = "loading",
        Switching = "switching",
        Trying = "trying",
        Undoing = "undoing",
        Finishing = "finishing",
        Finished = "finished",
    }
}

/// Whether an operation has ended, and how.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "lowercase")]
pub enum OperationState {
    /// It has not ended.
    #[default]
    Running,
    /// All of it has taken effect.
    Succeeded,
    /// It was undone, for at least one application.
    Failed,
}

/// A request to restore volumes together.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct VolumesRestore {
    /// The volumes.
    pub volumes: Vec<VolumeRestore>,
    /// The node for the successors of unavailable volumes; `None` chooses one.
    pub node: Option<String>,
    /// Whether containers that use the volumes may be stopped.
    pub stop: bool,
    /// Whether dumps are loaded into empty volumes.
    pub empty: bool,
    /// The ID for the operation, so that the client can follow it if the response is lost.
    pub operation: Option<String>,
}

/// One volume of a [`VolumesRestore`].
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct VolumeRestore {
    /// The volume's ID.
    #[serde(rename = "ID")]
    pub id: String,
    /// Whether it is available and overwritten. Otherwise it must be unavailable, and is replaced.
    pub overwrite: bool,
    /// The backup's file name; empty if the volume's node is receiving an upload.
    pub backup: String,
    /// The backup's location.
    pub location: String,
    /// The ID of a node that can read it.
    pub holder: String,
    /// Whether an upload is a dump.
    pub dump: bool,
}
