//! The nodes and tasks that commands create.

use serde::{Deserialize, Serialize};

use crate::{
    Address, Digest, Node, NodeDescription, NodeId, NodeSpec, Restarts, ServiceId, Slot, TaskCause,
    TaskId, Version,
};

/// A node to admit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeAdmission {
    /// The node's ID.
    pub id: NodeId,
    /// Its initial spec.
    pub spec: NodeSpec,
    /// Its self-reported description.
    pub description: NodeDescription,
    /// The SHA-256 of its public key. An ID is permanently bound to one key, so admitting a known
    /// ID with another key is rejected as impersonation.
    pub key: Digest,
}

/// A task as the orchestrator creates it. It refers to the service's spec at `service_version`, so
/// that the log does not repeat the spec for each replica.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewTask {
    /// From [`TaskId::derive`].
    pub id: TaskId,
    /// The service's ID.
    pub service: ServiceId,
    /// The service's version that this was planned against.
    pub service_version: Version,
    /// Its replica slot.
    pub slot: Slot,
    /// Its node, if the scheduler found one.
    pub node: Option<NodeId>,
    /// Why it is created.
    pub cause: TaskCause,
    /// The restart counters inherited from the slot's previous task.
    pub restarts: Restarts,
    /// The state version that this was planned against; 0 means any. The slot must have had no new
    /// task since, so a late commit cannot fill it twice.
    pub planned_at: Version,
    /// Its allocated addresses, if it has a node.
    pub addresses: Vec<Address>,
    /// The task whose spec it gets instead of the service's, because the new image has not arrived.
    /// See [`crate::Feature::AwaitedImages`].
    pub spec_of: Option<TaskId>,
}

impl From<Node> for NodeAdmission {
    fn from(node: Node) -> Self {
        Self { id: node.id, spec: node.spec, description: node.description, key: node.key }
    }
}
