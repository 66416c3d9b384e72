//! The cluster's part of `/info`.

use serde::{Deserialize, Serialize};

use super::Swarm;
use crate::json::is_default;

/// The `Swarm` section of `docker info`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct SwarmInfo {
    /// This node's ID.
    #[serde(rename = "NodeID")]
    pub node_id: String,
    /// This node's address.
    pub node_addr: String,
    /// `active`, `locked`, `inactive`, or `pending` while the node discovers its cluster.
    pub local_node_state: String,
    /// Whether this node accepts cluster commands.
    pub control_available: bool,
    /// Why the leader could not be queried.
    pub error: String,
    /// The managers.
    pub remote_managers: Option<Vec<RemoteManager>>,
    /// How many nodes there are.
    #[serde(skip_serializing_if = "is_default")]
    pub nodes: usize,
    /// How many of them are managers.
    #[serde(skip_serializing_if = "is_default")]
    pub managers: usize,
    /// The swarm object.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster: Option<Swarm>,
}

/// A manager's ID and address.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct RemoteManager {
    /// Its ID.
    #[serde(rename = "NodeID")]
    pub node_id: String,
    /// Its address.
    pub addr: String,
}
