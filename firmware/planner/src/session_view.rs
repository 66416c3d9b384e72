//! The leader's heartbeat and session data.

use std::collections::{BTreeMap, BTreeSet};

use bramble_cluster::{NodeId, Timestamp};

/// The leader's in-memory view of the nodes. It never enters the log.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SessionView {
    /// The leader, which is this node.
    pub leader: NodeId,
    /// When it was elected.
    pub leading_since: Timestamp,
    /// The previous leader, if known and different.
    pub former_leader: Option<NodeId>,
    /// The current Raft voters; empty if unknown.
    pub voters: BTreeSet<NodeId>,
    /// The nodes that have contacted this leader in its term.
    pub contacts: BTreeMap<NodeId, Contact>,
}

/// The state of a node's session.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Contact {
    /// The time of its last message.
    pub last_contact: Timestamp,
    /// Whether it has a session. A disconnected node may reconnect before it counts as down.
    pub is_connected: bool,
    /// Whether it announced its shutdown, so that its tasks are replaced first.
    pub is_leaving: bool,
}
