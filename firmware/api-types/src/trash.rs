//! `/bramble/trash`: the data that restores, rollbacks and changes to files have displaced.

use serde::{Deserialize, Serialize};

use crate::operation::OperationStatus;

/// The response header with the ID of the entry that a request has created.
pub const ENTRY_HEADER: &str = "bramble-trash-entry";

/// Begins the `volume` of an item that a repair has found, and whose volume is unknown.
pub const UNKNOWN_VOLUME: &str = "lost+found";

/// The response of `GET /bramble/trash`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct TrashListing {
    /// The entries, newest first.
    pub entries: Vec<TrashEntry>,
    /// The nodes that did not answer, and whatever else may be missing from the list.
    pub warnings: Vec<String>,
}

/// Everything that one command has displaced from one application.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct TrashEntry {
    /// Its ID, which has 12 letters and digits.
    #[serde(rename = "ID")]
    pub id: String,
    /// The stacks and services that use the data.
    pub applications: Vec<String>,
    /// What displaced the data.
    pub cause: TrashCause,
    /// When that happened, in RFC 3339 format.
    pub created_at: String,
    /// When the entry is due to be deleted, in RFC 3339 format; empty if it never is.
    pub expires_at: String,
    /// The size of its files; `None` unless all of them have been counted.
    pub bytes: Option<u64>,
    /// The stack whose definition returns with the data.
    pub stack: Option<String>,
    /// The data of each volume.
    pub items: Vec<TrashItem>,
    /// The volumes that belong to the entry and cannot be reached.
    pub missing: Vec<String>,
}

/// The part of an entry that comes from one volume.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct TrashItem {
    /// The name under which the file routes of its node serve it, as a read-only volume.
    pub name: String,
    /// The name of the volume that it comes from, or the path of a bind mount.
    pub volume: String,
    /// The file or directory that was deleted or overwritten; `None` for a whole volume.
    pub path: Option<String>,
    /// The ID of its node.
    #[serde(rename = "NodeID")]
    pub node_id: String,
    /// The host name of its node.
    pub hostname: String,
    /// The size of its files; `None` until they have been counted.
    pub bytes: Option<u64>,
    /// The `.newer-ID` volume or directory that has the files, and that outlives the entry.
    pub kept_in: Option<String>,
}

/// What has displaced data.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "kebab-case")]
pub enum TrashCause {
    /// A backup was restored.
    #[default]
    Restore,
    /// A stack was rolled back with its data.
    Rollback,
    /// An update failed, and was rolled back.
    FailedUpdate,
    /// Another entry of the trash was restored.
    Undo,
    /// Files were overwritten.
    Overwrite,
    /// Files were deleted.
    Deletion,
    /// A container with data outside its mounts was removed.
    Container,
    /// A copy of a replicated volume was overwritten from one that was unverified or stale.
    Resync,
    /// A repair of the node's file system has damaged the files, or found them without a name.
    Repair,
}

/// The request of `POST /bramble/trash/{id}/restore`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TrashRestore {
    /// Whether the stack keeps its current definition.
    pub data_only: bool,
    /// Whether the entry is restored although some of its volumes are missing.
    pub partial: bool,
    /// Whether `data_only` may discard the only copy of an application's passwords.
    pub discard_passwords: bool,
    /// The ID for the operation, so that the client can follow it if the response is lost.
    pub operation: Option<String>,
    /// The volume or bind mount path that receives the files of a repair's entry.
    pub to: Option<String>,
}

/// The response of `POST /bramble/trash/{id}/restore`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TrashRestored {
    /// The operation to follow. Without one, the restore is complete.
    pub operation: Option<OperationStatus>,
    /// The entry with the data that a complete restore has displaced in turn.
    pub trash: Option<String>,
    /// The warnings of a complete restore.
    pub warnings: Vec<String>,
}

/// The response of `DELETE /bramble/trash/{id}`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TrashDeleted {
    /// The data of the entry that remains, or may remain.
    pub warnings: Vec<String>,
}

/// The error for an `object` that a listing with these `warnings` lacks, and that may still exist.
pub fn describe_unlisted(object: &str, warnings: &[String]) -> String {
    format!("cannot find {object}, but {}", warnings.join("; "))
}

/// The clause that tells the user how to get the data of an entry back.
pub fn undo_advice(entry: &str) -> String {
    format!("to undo this, run `bramble trash restore {entry}`")
}
