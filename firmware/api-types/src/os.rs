//! OS status, uploads and rollouts.

use bramble_cluster::{OsRollout, OsRolloutState};
use serde::{Deserialize, Serialize};

use crate::open_enum::open_enum;

/// A node's active, trial and staged OS versions.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(default)]
pub struct OsStatus {
    /// Whether the node is an appliance. Only appliances have A/B slots.
    pub is_appliance: bool,
    /// Why it has no slots, or what is wrong with them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
    /// The board type that an update must match: `rpi`, `qemu-arm64` or `qemu-x86_64`.
    pub board: String,
    /// The running version.
    pub version: String,
    /// The highest counter of a committed update.
    pub counter: u64,
    /// The running slot: `a` or `b`.
    pub slot: String,
    /// The slot that boots by default.
    pub default_slot: String,
    /// Whether this is a trial boot.
    pub is_trial: bool,
    /// The trial boot method: `kernel`, `firmware` or `counted`.
    pub backend: String,
    /// The complete and verified version in the inactive slot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub staged: Option<String>,
    /// Its counter, which distinguishes updates with the same version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub staged_counter: Option<u64>,
    /// The last failed update.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<OsFailure>,
    /// The URL of the update index that is built into the image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub channel: Option<String>,
    /// The public keys that may sign updates.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub trusted_keys: Vec<String>,
}

/// The result of the leader's check for OS updates.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(default)]
pub struct OsUpdates {
    /// Whether the leader checks daily.
    pub is_automatic: bool,
    /// Where the URL is set; `None` if there is no URL.
    pub source: Option<UpdateSource>,
    /// The URL, unless it is from `bramble.toml`, where it may contain a token.
    pub url: Option<String>,
    /// The RFC 3339 time of this leader's last successful check.
    pub checked_at: Option<String>,
    /// Why the last check failed.
    pub error: Option<String>,
    /// The latest version.
    pub version: Option<String>,
    /// Its release notes, as plain text.
    pub notes: String,
    /// The IDs of the nodes that it is offered for.
    pub nodes: Vec<String>,
}

open_enum! {
    /// Where the URL of the update index is set.
    pub enum UpdateSource {
        File = "bramble.toml",
        Settings = "settings",
        Image = "image",
    }
}

/// An update that was not committed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(default)]
pub struct OsFailure {
    /// Its version.
    pub version: String,
    /// The reason for the failure.
    pub reason: String,
    /// When it was detected, in milliseconds since the Unix epoch.
    pub at: u64,
}

/// A line of the response to an upload.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OsProgress {
    /// The progress of writing the slot.
    Written {
        /// The bytes done.
        bytes: u64,
        /// The total bytes.
        total: u64,
    },
    /// The progress of verifying the slot.
    Checked {
        /// The bytes done.
        bytes: u64,
        /// The total bytes.
        total: u64,
    },
    /// The update is staged.
    Staged {
        /// Its version.
        version: String,
    },
    /// The upload failed for this reason.
    Failed(String),
}

/// The body of `POST /bramble/os/rollout`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RolloutRequest {
    /// The version that the nodes have staged.
    pub version: String,
    /// The IDs of the nodes to update.
    pub nodes: Vec<String>,
}

/// The response of `/bramble/os/rollout`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct RolloutStatus {
    /// Whether a new rollout would survive a change of leader. It would not while a member runs
    /// an older release.
    pub is_replicated: bool,
    /// The latest rollout.
    pub rollout: Option<Rollout>,
}

/// An OS rollout.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct Rollout {
    /// Higher for a later rollout.
    pub id: u64,
    /// The OS version.
    pub version: String,
    /// The IDs of its nodes.
    pub nodes: Vec<String>,
    /// Whether it has ended, and how.
    #[cfg_attr(test, ts(type = "'running' | 'cancelling' | 'finished' | 'stopped' | 'cancelled'"))]
    pub state: OsRolloutState,
    /// The latest progress messages, each with an increasing index.
    pub messages: Vec<(u64, String)>,
}

impl From<&OsRollout> for Rollout {
    fn from(rollout: &OsRollout) -> Self {
        Self {
            id: rollout.started.0,
            version: rollout.target.clone(),
            nodes: rollout.nodes.iter().map(ToString::to_string).collect(),
            state: rollout.state,
            messages: rollout
                .messages
                .iter()
                .map(|(entry, text)| (entry.0, text.clone()))
                .collect(),
        }
    }
}
