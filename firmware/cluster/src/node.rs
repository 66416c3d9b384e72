//! Nodes: the boards that are members.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
};

use serde::{Deserialize, Serialize};

use crate::{
    BoardDevice, Digest, NodeId, Subnet, Timestamp, Version,
    format::{Unknown, Used, Vocabulary},
};

/// Names and values that people attach to things.
pub type Labels = BTreeMap<String, String>;

/// A board that is a member of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    /// Which node this is.
    pub id: NodeId,
    /// The entry that last changed it.
    pub version: Version,
    /// When it joined.
    pub created_at: Timestamp,
    /// When it was last changed.
    pub updated_at: Timestamp,
    /// What people want of it.
    pub spec: NodeSpec,
    /// What it said of itself.
    pub description: NodeDescription,
    /// What it is in the consensus now.
    pub role: Role,
    /// Whether it is there.
    pub status: NodeStatus,
    /// The SHA-256 of its public key; see [`crate::NodeAdmission::key`].
    pub key: Digest,
    /// Its number among the nodes, from 1, which its address among them follows from; 0 until the leader
    /// has given it one.
    pub number: u16,
    /// Whether its board left the cluster for good. It is listed, and down, until it is removed.
    pub has_left: bool,
    /// The entry that last changed what people want of it. What else becomes of it meanwhile makes no
    /// wish of theirs stale.
    pub wanted_since: Version,
}

impl Node {
    /// Whether data that is stored on the node survives a reboot.
    pub fn has_disk(&self) -> bool {
        !self.description.engine_labels.contains_key(DISKLESS_LABEL)
    }

    /// What its firmware would not understand, if it is there: nothing is agreed on without it then.
    pub fn lacks(&self, used: &Used) -> Option<Unknown> {
        let understands = &self.description.understands;
        let is_asked = self.status.state == NodeState::Ready && !understands.is_empty();
        is_asked.then(|| understands.lacks(used)).flatten()
    }
}

/// The label of a node that was drained for an update of its system, and is to be activated after it.
pub const DRAINED_LABEL: &str = "bramble.os-update";

/// The label of a board's engine by which it tells what is wrong with it.
pub const PROBLEMS_LABEL: &str = "board.problems";

/// The engine label of an appliance that runs from memory, without its data partition.
pub const DISKLESS_LABEL: &str = "board.diskless";

/// What people want of a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeSpec {
    /// Labels for placement, `node.labels.*` in a constraint.
    pub labels: Labels,
    /// Whether it takes tasks.
    pub availability: Availability,
    /// The role that a person pinned; `None` leaves the choice to the planner.
    pub role: Option<Role>,
    /// What people call it, beside its host name. Nothing goes by it.
    pub name: String,
}

/// Whether a node takes tasks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Availability {
    /// Takes tasks.
    #[default]
    Active,
    /// Keeps its tasks and takes no more.
    Pause,
    /// Gives its tasks away.
    Drain,
}

/// What a node is in the consensus.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Role {
    /// Runs tasks, holds no log.
    #[default]
    Worker,
    /// Votes, holds the log, may become leader.
    Manager,
}

/// What a node says of itself when it opens a session.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeDescription {
    /// Its host name.
    pub hostname: String,
    /// What it runs binaries for.
    pub platform: Platform,
    /// What it has.
    pub resources: Resources,
    /// The firmware's version.
    pub engine_version: String,
    /// Labels from its configuration file, `engine.labels.*` in a constraint.
    pub engine_labels: Labels,
    /// Where other boards reach it (port 7420), most useful first. Discovered, never identity.
    pub addresses: Vec<SocketAddr>,
    /// What its firmware has words for.
    pub understands: Vocabulary,
    /// The networks that it is on by itself: no network of the cluster may have the same addresses.
    pub networks: Vec<Subnet>,
    /// By what others know its end of encrypted networks; `None` if its kernel has no WireGuard.
    pub tunnel_key: Option<TunnelKey>,
    /// The devices that it has and others may not have.
    pub devices: Vec<BoardDevice>,
    /// The SHA-256 of the certificate of the authority that signed its own; `None` as long as the cluster
    /// has had one alone.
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

/// The public key (Curve25519) of a board's end of encrypted networks.
pub type TunnelKey = [u8; 32];

/// An operating system and an architecture, by the names of the OCI image specification.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Platform {
    /// `linux`.
    pub os: String,
    /// `arm64`, `arm`, `amd64`.
    pub architecture: String,
}

/// An amount of what tasks consume.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resources {
    /// Processor time, in billionths of a core.
    pub nano_cpus: u64,
    /// Memory, in bytes.
    pub memory_bytes: u64,
}

/// Whether a node is there.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeStatus {
    /// The verdict.
    pub state: NodeState,
    /// Since when.
    pub since: Timestamp,
    /// Why, in a person's words; empty if there is nothing to say.
    pub message: String,
}

/// The leader's verdict on a node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeState {
    /// It has joined and opened no session yet.
    #[default]
    Unknown,
    /// It has a session.
    Ready,
    /// It was not heard of for too long; its tasks run elsewhere.
    Down,
}
