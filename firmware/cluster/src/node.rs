//! Nodes: the members of a cluster.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
};

use serde::{Deserialize, Serialize};

use crate::{
    Digest, NodeDevice, NodeId, Subnet, Timestamp, Version,
    format::{SchemaCapabilities, SchemaUsage, Unknown},
};

/// Key-value metadata.
pub type Labels = BTreeMap<String, String>;

/// A cluster member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    /// The node's ID.
    pub id: NodeId,
    /// The entry that last changed it.
    pub version: Version,
    /// When it joined.
    pub created_at: Timestamp,
    /// When it was last changed.
    pub updated_at: Timestamp,
    /// Its spec.
    pub spec: NodeSpec,
    /// Its self-reported description.
    pub description: NodeDescription,
    /// Its current Raft role.
    pub role: Role,
    /// The node's liveness.
    pub status: NodeStatus,
    /// The SHA-256 of its public key; see [`crate::NodeAdmission::key`].
    pub key: Digest,
    /// Its 1-based number, which determines its mesh address; 0 until the leader allocates one.
    pub number: u16,
    /// Whether it has left the cluster. It is listed as down until it is removed.
    pub has_left: bool,
    /// The entry that last changed its spec. Other changes do not make a spec update stale.
    #[serde(rename = "wanted_since")]
    pub spec_changed: Version,
    /// The host name that it reports, if the cluster has given it another; otherwise empty.
    pub configured_name: String,
}

impl Node {
    /// The host name from its own settings.
    pub fn reported_name(&self) -> &str {
        if self.configured_name.is_empty() {
            &self.description.hostname
        } else {
            &self.configured_name
        }
    }

    /// The names from before it was renamed.
    pub fn former_names(&self) -> impl Iterator<Item = &str> {
        let names = self.spec.labels.get(FORMER_NAMES_LABEL).map_or("", String::as_str);
        names.split(',').map(str::trim).filter(|name| !name.is_empty())
    }

    /// Its host name, then its former names. Constraints, backup targets and image names accept all.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        [self.description.hostname.as_str()].into_iter().chain(self.former_names())
    }

    /// Whether one of [`Self::names`] matches, ignoring case.
    pub fn has_name(&self, name: &str) -> bool {
        self.names().any(|own| own.eq_ignore_ascii_case(name))
    }

    /// Whether a description that it reports changes nothing.
    pub fn is_described_by(&self, reported: &NodeDescription) -> bool {
        let hostname = self.description.hostname.clone();
        reported.hostname == self.reported_name()
            && self.description == NodeDescription { hostname, ..reported.clone() }
    }

    /// Whether data that is stored on the node survives a reboot.
    pub fn has_disk(&self) -> bool {
        !self.description.engine_labels.contains_key(DISKLESS_LABEL)
    }

    /// Whether it is being retired, so that it must not receive more data.
    pub fn is_retiring(&self) -> bool {
        self.spec.labels.contains_key(RETIRING_LABEL)
    }

    /// Whether its data disk has no space for another container.
    pub fn is_full(&self) -> bool {
        self.description.engine_labels.contains_key(FULL_LABEL)
    }

    /// A used field or variant that the node does not support, which blocks the proposal. Only
    /// ready nodes count.
    pub fn lacks(&self, used: &SchemaUsage) -> Option<Unknown> {
        let capabilities = &self.description.capabilities;
        let must_check = self.status.state == NodeState::Ready && !capabilities.is_empty();
        must_check.then(|| capabilities.lacks(used)).flatten()
    }
}

/// The label of a node that was drained for an OS update and must be reactivated afterwards.
pub const DRAINED_LABEL: &str = "bramble.os-update";

/// The label of a node that is drained for its self-test. Its value is the previous availability.
pub const SELF_TEST_LABEL: &str = "bramble.self-test";

/// The node label with the record of a retirement in progress, which any leader continues.
pub const RETIRING_LABEL: &str = "bramble.retiring";

/// The node label with a node's former host names, separated by commas. As a label, it is in
/// cluster backups, and the administrator can remove it or copy it to a successor.
pub const FORMER_NAMES_LABEL: &str = "bramble.former-names";

/// The engine label with the board's model, for display and placement constraints.
pub const MODEL_LABEL: &str = "board.model";

/// The engine label with a node's health warnings.
pub const PROBLEMS_LABEL: &str = "board.problems";

/// The engine label of an appliance that runs from memory, without its data partition.
pub const DISKLESS_LABEL: &str = "board.diskless";

/// The engine label of a node whose data disk is full.
pub const FULL_LABEL: &str = "board.full";

/// The spec of a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeSpec {
    /// Labels for placement, `node.labels.*` in a constraint.
    pub labels: Labels,
    /// Whether it accepts tasks.
    pub availability: Availability,
    /// The role that the administrator pinned; `None` leaves the choice to the planner.
    pub role: Option<Role>,
    /// A display name in addition to the host name. It is not used for lookups.
    pub name: String,
}

/// Whether a node accepts tasks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Availability {
    /// Accepts tasks.
    #[default]
    Active,
    /// Keeps its tasks but accepts no new ones.
    Pause,
    /// Its tasks are moved to other nodes.
    Drain,
}

/// A node's Raft role.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Role {
    /// Runs tasks, holds no log.
    #[default]
    Worker,
    /// Votes, holds the log, may become leader.
    Manager,
}

/// The description that a node reports when it opens a session.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeDescription {
    /// Its host name.
    pub hostname: String,
    /// Its OS and architecture.
    pub platform: Platform,
    /// Its CPU and memory capacity.
    pub resources: Resources,
    /// The firmware's version.
    pub engine_version: String,
    /// Labels from its configuration file, `engine.labels.*` in a constraint.
    pub engine_labels: Labels,
    /// Its peer addresses (port 7420), in order of preference. They are never used for
    /// authentication.
    pub addresses: Vec<SocketAddr>,
    /// Its firmware's schema capabilities.
    #[serde(rename = "understands")]
    pub capabilities: SchemaCapabilities,
    /// Its host subnets, which cluster networks must not overlap.
    pub networks: Vec<Subnet>,
    /// Its WireGuard public key; `None` if its kernel lacks WireGuard.
    pub tunnel_key: Option<TunnelKey>,
    /// Its devices, excluding those that every node has.
    pub devices: Vec<NodeDevice>,
    /// The SHA-256 of its issuing CA's certificate; `None` if the CA was never rotated.
    pub authority: Option<Digest>,
    /// Whether it is a witness, which votes and does nothing else. This never changes.
    pub is_witness: bool,
    /// Its default gateways. They enter the log only once ingress is enabled.
    pub gateways: Vec<IpAddr>,
}

impl NodeDescription {
    /// The description without the gateways, which only a node's session reports.
    #[must_use]
    pub fn for_admission(self) -> Self {
        Self { gateways: Vec::new(), ..self }
    }
}

/// A node's WireGuard public key (Curve25519).
pub type TunnelKey = [u8; 32];

/// An operating system and an architecture, as named in the OCI image specification.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Platform {
    /// `linux`.
    pub os: String,
    /// `arm64`, `arm`, `amd64`.
    pub architecture: String,
}

/// An amount of CPU and memory.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resources {
    /// CPU time, in billionths of a core.
    pub nano_cpus: u64,
    /// Memory, in bytes.
    pub memory_bytes: u64,
}

/// The node's liveness.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeStatus {
    /// The state.
    pub state: NodeState,
    /// When it entered this state.
    pub since: Timestamp,
    /// A human-readable reason, or empty.
    pub message: String,
}

/// A node's liveness, as determined by the leader.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeState {
    /// It has joined but has not opened a session yet.
    #[default]
    Unknown,
    /// It has a session.
    Ready,
    /// Its heartbeats timed out; its tasks are rescheduled.
    Down,
}
