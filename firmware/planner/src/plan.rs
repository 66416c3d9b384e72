//! A plan for the cluster, and the reasons for it.

use std::collections::BTreeSet;

use bramble_cluster::{Command, NodeId, ServiceId, TaskId, Timestamp};

/// What the leader does next. It proposes the commands as one entry and plans again.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Plan {
    /// To propose, in this order, in one entry.
    pub commands: Vec<Command>,
    /// The new voter set, if it should change.
    pub voters: Option<BTreeSet<NodeId>>,
    /// Human-readable reasons.
    pub reasons: Vec<Reason>,
    /// When to plan again if nothing happens before.
    pub wake_at: Option<Timestamp>,
}

impl Plan {
    /// Whether nothing is to be done.
    pub fn is_empty(&self) -> bool {
        self.commands.is_empty() && self.voters.is_none()
    }
}

/// Why something is done, or can not be.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reason {
    /// What it is about.
    pub subject: Subject,
    /// One line.
    pub text: String,
}

/// What a [`Reason`] is about.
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
