//! The responses of `/bramble/board` and `/bramble/cluster`.

use serde::{Deserialize, Serialize};

use crate::{
    enum_names::{Availability, NodeState, Role},
    live::Readings,
    node::NodeRole,
    open_enum::open_enum,
};

/// `GET /bramble/board`: one node and its view of the cluster.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeReport {
    /// The node's ID.
    pub node: String,
    /// Its hostname.
    pub hostname: String,
    /// Its first IP address, or empty.
    pub address: String,
    /// The version that it runs.
    pub firmware_version: String,
    /// Whether it is a member of a cluster.
    pub is_member: bool,
    /// Its membership state.
    pub standing: LocalNodeState,
    /// The leader's ID.
    pub leader: Option<String>,
    /// Its view of Raft.
    pub consensus: Consensus,
    /// The number of its containers.
    pub containers: usize,
    /// Its health warnings.
    pub problems: Vec<String>,
    /// The name of its board profile.
    pub profile: Option<String>,
    /// How it booted, if it is an appliance.
    pub boot: Option<BootReport>,
}

open_enum! {
    /// A node's membership state, by Docker's names.
    pub enum LocalNodeState {
        /// It is standalone.
        Inactive = "inactive",
        /// It is discovering a cluster.
        Pending = "pending",
        /// It is a member.
        Active = "active",
        /// It waits for the unlock key. Only Docker's `/info` reports this.
        Locked = "locked",
    }
}

/// The boot of an appliance.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BootReport {
    /// The phases, in order.
    pub phases: Vec<BootPhase>,
    /// The time until PID 1 started.
    pub kernel_ms: u64,
    /// Health warnings.
    pub problems: Vec<String>,
    /// The A/B slot.
    pub slot: Option<String>,
    /// The boot device.
    pub disk: Option<String>,
    /// The name of the board profile.
    pub board: Option<String>,
    /// Whether this is a trial boot.
    pub is_trial: bool,
    /// Whether `/data` is in memory.
    pub data_is_temporary: bool,
}

/// One phase of a boot.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BootPhase {
    /// Its name.
    pub name: String,
    /// Its start, relative to that of PID 1.
    pub started_ms: u64,
    /// Its duration.
    pub took_ms: u64,
    /// Its result, if that is notable.
    pub note: Option<String>,
}

/// A node's view of Raft. Nodes are given by ID.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Consensus {
    /// The leader.
    pub leader: Option<String>,
    /// Whether the responding node is the leader.
    pub is_leader_here: bool,
    /// The previous leader.
    pub former_leader: Option<String>,
    /// The current term.
    pub term: u64,
    /// The voters.
    pub voters: Vec<String>,
    /// The reachable voters.
    pub reachable: Vec<String>,
    /// Whether the cluster has a quorum.
    pub has_quorum: bool,
    /// How stale the responding node's state may be.
    pub state_age_seconds: f64,
}

/// `GET /bramble/cluster`, and each line of `GET /bramble/events`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClusterOverview {
    /// The cluster's ID.
    pub id: Option<String>,
    /// When it was bootstrapped.
    #[serde(rename = "founded_at")]
    pub bootstrapped_at: Option<String>,
    /// The version of its state.
    pub version: u64,
    /// Whether OS updates are on hold.
    pub holds_updates: bool,
    /// The responding node's view of Raft.
    pub consensus: Consensus,
    /// All nodes.
    pub nodes: Vec<NodeOverview>,
    /// All services.
    pub services: Vec<ServiceOverview>,
}

/// A node in a [`ClusterOverview`].
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeOverview {
    /// Its ID.
    pub id: String,
    /// Its hostname.
    pub hostname: String,
    /// Its cluster addresses, with ports.
    pub addresses: Vec<String>,
    /// Its role.
    pub role: NodeRole,
    /// The role that a user set.
    pub pinned_role: Option<Role>,
    /// Whether it accepts tasks.
    pub availability: Availability,
    /// Its state.
    pub state: NodeState,
    /// The reason for that state.
    pub message: String,
    /// The number of its running tasks.
    pub tasks_running: usize,
    /// Its sensor readings.
    #[serde(rename = "vitals")]
    pub sensor_readings: Option<Readings>,
}

/// A service in a [`ClusterOverview`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ServiceOverview {
    /// Its ID.
    pub id: String,
    /// Its name.
    pub name: String,
    /// The number of its running tasks.
    pub running: usize,
    /// The number of its desired tasks.
    pub desired: usize,
}
