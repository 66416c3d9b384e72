//! A plan for the cluster, and the reasons for it.

use std::collections::BTreeSet;

use bramble_cluster::{Command, NodeId, ServiceId, TaskId, Timestamp};

/// The leader's next actions. It proposes the commands as one entry and plans again.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Plan {
    /// The commands to propose, in order.
    pub commands: Vec<Command>,
    /// The new voter set, if it should change.
    pub voters: Option<BTreeSet<NodeId>>,
    /// Human-readable reasons.
    pub reasons: Vec<Reason>,
    /// When to plan again if nothing changes first.
    pub wake_at: Option<Timestamp>,
}

impl Plan {
    /// Whether there is nothing to do.
    pub fn is_empty(&self) -> bool {
        self.commands.is_empty() && self.voters.is_none()
    }
}

/// The reason for an action or an obstacle.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reason {
    /// The object concerned.
    pub subject: Subject,
    /// A one-line explanation.
    pub text: String,
}

/// The object that a [`Reason`] concerns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Subject {
    /// The voters, or the cluster as a whole.
    Cluster,
    /// A node.
    Node(NodeId),
    /// A service.
    Service(ServiceId),
    /// A task.
    Task(TaskId),
}
