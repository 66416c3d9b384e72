//! Standalone containers attached to overlay networks.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::{Address, ContainerId, NetworkId, NodeId, Version};

/// One run of a standalone container on overlay networks. The cluster allocates its addresses; its
/// node controls its life cycle.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Guest")]
pub struct AttachedContainer {
    /// The ID of this run. The next run gets new addresses.
    pub id: ContainerId,
    /// The entry that last changed it.
    pub version: Version,
    /// Its node.
    pub node: NodeId,
    /// The Docker container ID.
    pub container: String,
    /// The requested network attachments.
    #[serde(rename = "places")]
    pub attachments: Vec<OverlayAttachment>,
    /// All its allocated addresses.
    pub addresses: Vec<Address>,
    /// The address allocation error, or empty.
    pub error: String,
}

/// A standalone container's requested network attachment.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "GuestPlace")]
pub struct OverlayAttachment {
    /// The network's ID.
    pub network: NetworkId,
    /// Its DNS names on the network, container name first.
    pub names: Vec<String>,
    /// The requested addresses, at most one per family. The rest are allocated.
    pub ips: Vec<IpAddr>,
}

impl AttachedContainer {
    /// The container's name.
    pub fn name(&self) -> &str {
        self.attachments
            .iter()
            .find_map(|attachment| attachment.names.first())
            .map_or("", String::as_str)
    }
}
