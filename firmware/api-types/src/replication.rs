//! The status of replicated volumes.

use serde::{Deserialize, Serialize};

/// The replication status of a volume.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct Replication {
    /// The volume's ID.
    #[serde(rename = "ID")]
    pub id: String,
    /// The volume's name.
    pub name: String,
    /// The log entry that last changed the volume.
    pub version: u64,
    /// The volume's replication state.
    pub state: ReplicationState,
    /// A description to display after the name: `is syncing from pi-1 to pi-2 (42%)`.
    pub message: String,
    /// The size in bytes that the volume has reached.
    pub size: u64,
    /// Larger than `size` during a conversion or growth.
    pub requested_size: u64,
    /// The protocol's epoch.
    pub epoch: u64,
    /// The progress of a running resync.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sync_percent: Option<u8>,
    /// Its copies, the primary first.
    pub copies: Vec<ReplicaStatus>,
    /// Why the last conversion or growth failed; empty if it did not.
    pub error: String,
    /// Whether a comparison of the copies is pending or running.
    pub is_verifying: bool,
    /// When the copies were last compared, in RFC 3339.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verified_at: Option<String>,
    /// How many bytes differ between the copies, until a repair.
    pub differing_bytes: u64,
    /// Some of the files with those bytes.
    pub differing_files: Vec<String>,
}

/// The replication state of a volume.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "snake_case")]
pub enum ReplicationState {
    /// Two reachable copies are in sync.
    Healthy,
    /// It is becoming a replicated volume.
    Converting,
    /// It is becoming a plain volume.
    Reverting,
    /// Its primary has yet to mount it.
    Mounting,
    /// The second copy is catching up.
    Syncing,
    /// It has no working second copy.
    Degraded,
    /// Another node is becoming its primary.
    FailingOver,
    /// No copy can serve it.
    Unavailable,
    /// It is not replicated.
    Plain,
    /// No manager responded, or the state is from a newer release.
    #[default]
    #[serde(other)]
    Unknown,
}

/// One node's copy of a replicated volume.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct ReplicaStatus {
    /// The ID of its node.
    #[serde(rename = "NodeID")]
    pub node: String,
    /// The hostname of its node.
    pub hostname: String,
    /// Whether tasks run on this copy.
    pub is_primary: bool,
    /// Whether it has every acknowledged write.
    pub is_in_sync: bool,
    /// Whether its node is ready.
    pub is_reachable: bool,
    /// Its node's last error; empty if there is none.
    pub error: String,
}

impl ReplicationState {
    /// The states that a manager reports for a replicated volume.
    pub const REPLICATED: [Self; 8] = [
        Self::Healthy,
        Self::Converting,
        Self::Reverting,
        Self::Mounting,
        Self::Syncing,
        Self::Degraded,
        Self::FailingOver,
        Self::Unavailable,
    ];

    /// The name in JSON.
    pub fn name(self) -> String {
        serde_json::json!(self).as_str().unwrap_or_default().to_owned()
    }
}

impl Replication {
    /// The number of reachable copies that are in sync.
    pub fn copies_in_sync(&self) -> usize {
        self.copies.iter().filter(|copy| copy.is_in_sync && copy.is_reachable).count()
    }
}
