//! The engine's own responses. Where the daemon sends more fields for Docker's clients, a type has
//! those that Bramble's CLI reads.

use serde::{Deserialize, Serialize};

use crate::{json::is_default, overview::LocalNodeState, swarm::Swarm};

/// The body of a response with an error status.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ErrorResponse {
    /// The reason.
    pub message: String,
}

/// A line of a streamed response, such as that of `POST /images/load`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StreamMessage {
    /// Text to print.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stream: Option<String>,
    /// The reason for a failure.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// Part of `GET /system/df`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct DiskUsage {
    /// The bytes of all images, with shared layers counted once.
    pub layers_size: u64,
}

/// Part of `GET /version`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct SystemVersion {
    /// Bramble's version.
    pub version: String,
    /// The newest supported API version.
    pub api_version: String,
    /// The oldest supported API version.
    #[serde(rename = "MinAPIVersion")]
    pub min_api_version: String,
    /// `linux`.
    pub os: String,
    /// The architecture, as Go names it.
    pub arch: String,
    /// The kernel release.
    pub kernel_version: String,
}

/// Part of `GET /info`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct SystemInfo {
    /// The hostname.
    pub name: String,
    /// `Bramble` and its version.
    pub operating_system: String,
    /// The kernel release.
    pub kernel_version: String,
    /// The architecture, as the kernel names it.
    pub architecture: String,
    /// The number of CPUs.
    #[serde(rename = "NCPU")]
    pub cpus: u64,
    /// The bytes of memory.
    pub mem_total: u64,
    /// The data directory.
    pub docker_root_dir: String,
    /// The number of images.
    pub images: usize,
    /// The number of running containers.
    pub containers_running: usize,
    /// The number of stopped containers.
    pub containers_stopped: usize,
    /// The cluster.
    pub swarm: SwarmInfo,
}

/// The cluster's part of `GET /info`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct SwarmInfo {
    /// This node's ID.
    #[serde(rename = "NodeID")]
    pub node_id: String,
    /// This node's address.
    pub node_addr: String,
    /// Its membership state.
    pub local_node_state: LocalNodeState,
    /// Whether this node accepts cluster commands.
    pub control_available: bool,
    /// Why the leader did not respond.
    pub error: String,
    /// The managers.
    pub remote_managers: Option<Vec<RemoteManager>>,
    /// The number of nodes.
    #[serde(skip_serializing_if = "is_default")]
    pub nodes: usize,
    /// The number of managers.
    #[serde(skip_serializing_if = "is_default")]
    pub managers: usize,
    /// The swarm object.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster: Option<Swarm>,
}

/// A manager and its address.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct RemoteManager {
    /// Its node ID.
    #[serde(rename = "NodeID")]
    pub node_id: String,
    /// Its cluster address.
    pub addr: String,
}
