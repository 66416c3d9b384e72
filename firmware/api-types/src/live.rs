//! The live stream: compact views of nodes, services and tasks.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{
    enum_names::{Availability, DesiredState, NodeState, PortProtocol, TaskState, UpdateState},
    node::NodeRole,
    open_enum::open_enum,
    problem::{ProblemKind, SubjectKind},
    task::TaskWait,
};

/// One line: the changes since the previous one. The first line has the whole state.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Change {
    /// The cluster time. All times in this module are in milliseconds.
    pub at: u64,
    /// New and changed objects, by kind and ID. The kinds are `cluster`, `board`, `readings`,
    /// `service` and `task`.
    pub put: BTreeMap<String, Value>,
    /// The keys of removed objects.
    pub gone: Vec<String>,
}

/// The cluster itself.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(default)]
pub struct Cluster {
    /// Whether it has a leader.
    pub has_quorum: bool,
    /// Its problems, most urgent first. Older versions do not report them.
    pub problems: Option<Vec<Problem>>,
    /// Its problems, grouped by cause. Older versions do not report them.
    pub conditions: Option<Vec<crate::problem::Problem>>,
    /// Its time zone, if one is set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time_zone: Option<String>,
}

/// A condition that needs attention.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(default)]
pub struct Problem {
    /// Its kind.
    pub kind: ProblemKind,
    /// The kind as a label for a one-line summary.
    pub label: String,
    /// The type of the affected object.
    pub object: SubjectKind,
    /// That object's ID.
    pub id: String,
    /// That object's name.
    pub name: String,
    /// A one-line description, to be displayed after the name.
    pub text: String,
    /// Whether a degraded service is only starting or moving. Only the live stream sets it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_starting: bool,
}

/// A node that waits for approval to join.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(default)]
pub struct PendingNode {
    /// The digest of its key.
    pub id: String,
    /// Its hostname.
    pub name: String,
    /// The address that it connects from.
    pub address: String,
    /// Whether it is approved but has not joined yet.
    pub is_admitted: bool,
    /// Whether the administrator rejected it.
    pub is_rejected: bool,
    /// Its model. Like the name, serial number and MAC address, this is unverified and may be empty.
    pub model: String,
    /// Its serial number.
    pub serial: String,
    /// Its MAC address.
    pub mac: String,
}

/// A node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(default)]
pub struct Node {
    /// Its ID.
    pub id: String,
    /// Its hostname.
    pub name: String,
    /// Its role.
    pub role: NodeRole,
    /// Whether it accepts tasks.
    pub availability: Availability,
    /// Its state.
    pub state: NodeState,
    /// When it entered its state.
    pub since: u64,
    /// The reason for that state.
    pub message: String,
    /// Whether it left the cluster.
    pub has_left: bool,
    /// Its addresses.
    pub addresses: Vec<String>,
    /// `arm64`, `amd64`.
    pub architecture: String,
    /// The version of Bramble that it runs.
    pub version: String,
    /// Its health warnings.
    pub problems: Option<String>,
}

/// A node's sensor readings.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(default)]
pub struct Readings {
    /// The utilization of all CPUs.
    pub cpu_percent: f64,
    /// Memory in use that cannot be reclaimed.
    pub memory_used_bytes: u64,
    /// Total memory.
    pub memory_total_bytes: u64,
    /// The CPU temperature, if there is a sensor.
    pub temperature_celsius: Option<f64>,
    /// Bytes in use on the data file system.
    pub disk_used_bytes: u64,
    /// The size of that file system.
    pub disk_total_bytes: u64,
    /// The time since boot.
    pub uptime_seconds: u64,
}

/// A service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(default)]
pub struct Service {
    /// Its ID.
    pub id: String,
    /// Its name.
    pub name: String,
    /// The stack that it belongs to.
    pub stack: Option<String>,
    /// Its image.
    pub image: String,
    /// How its tasks are scheduled.
    pub mode: ServiceMode,
    /// The number of running tasks.
    pub running: usize,
    /// The number of desired tasks.
    pub desired: usize,
    /// The number of a job's completed tasks.
    pub completed: usize,
    /// Its published ports.
    pub ports: Vec<Port>,
    /// Its last update.
    pub update: Option<Update>,
    /// Whether it has a previous specification.
    pub can_roll_back: bool,
    /// The state version that last changed it.
    pub version: u64,
    /// The current revision of its stack, if that is stored.
    pub stack_revision: Option<u64>,
    /// Whether its stack is stopped.
    pub is_stopped: bool,
    /// The schedule of a job.
    pub schedule: Option<String>,
    /// The published ports that are open only on the nodes of its tasks.
    pub host_ports: Vec<u16>,
    /// The URLs of its ingress routes.
    pub urls: Vec<String>,
    /// Whether it is the cluster's own ingress proxy.
    pub is_proxy: bool,
    /// The shared folder that it holds. Such a service runs nothing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shared_folder: Option<String>,
}

open_enum! {
    /// How the tasks of a service are scheduled.
    pub enum ServiceMode {
        Replicated = "replicated",
        Global = "global",
        ReplicatedJob = "replicated-job",
        GlobalJob = "global-job",
    }
}

impl ServiceMode {
    /// Whether its tasks run to completion.
    pub const fn is_job(&self) -> bool {
        matches!(self, Self::ReplicatedJob | Self::GlobalJob)
    }
}

/// A published port.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(default)]
pub struct Port {
    /// The port on the nodes.
    pub published: u16,
    /// The port in the container.
    pub target: u16,
    /// Its protocol.
    pub protocol: PortProtocol,
}

/// An update of a service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(default)]
pub struct Update {
    /// Its state.
    pub state: UpdateState,
    /// The reason for that state.
    pub message: String,
    /// The ID of the latest failed task, while the update is paused.
    pub failed_task: Option<String>,
}

/// A task.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(default)]
pub struct Task {
    /// Its ID.
    pub id: String,
    /// The ID of its service.
    pub service: String,
    /// The name of its service.
    pub name: String,
    /// Its replica slot, or its node's ID in a global service.
    pub slot: String,
    /// The ID of its node, once it is assigned.
    pub board: Option<String>,
    /// Its state.
    pub state: TaskState,
    /// Its desired state.
    pub desired: DesiredState,
    /// When it entered its state.
    pub since: u64,
    /// The status message.
    pub message: String,
    /// The reason for a failure.
    pub error: String,
    /// Its container's exit code.
    pub exit_code: Option<i32>,
    /// The state version that created it.
    pub created: u64,
    /// When it was created.
    pub created_at: u64,
    /// The reason for its creation.
    pub cause: TaskCause,
    /// The category of `error` before the task starts.
    pub wait: Option<TaskWait>,
    /// Whether `error` only repeats the exit code.
    pub is_plain_exit: bool,
    /// Whether it replaces a task whose node was lost.
    pub is_failover: bool,
}

open_enum! {
    /// The reason for the creation of a task.
    pub enum TaskCause from bramble_cluster::TaskCause {
        Created = "created",
        Restarted = "restarted",
        Updated = "updated",
        Moved = "moved",
        Balanced = "balanced",
    }
}
