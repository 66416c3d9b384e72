//! The consensus model: one log, pending proposals, and current and stale leaders.
//!
//! Raft itself is covered by `tests/consensus`; here the log holds only committed entries. The
//! model has the effects that Raft's users see: a proposal may be lost with its leader or commit
//! long after a leader change, and a deposed leader continues until it learns of the new term.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use bramble_cluster::{Command, Entry, NodeId, TaskId, TaskState, Timestamp, Version};

use super::node::NodeIndex;

/// The log and the leadership state.
#[derive(Debug, Default)]
pub(super) struct Consensus {
    /// The entries that have not been compacted.
    pub(super) log: Vec<Arc<Entry>>,
    /// The number of compacted entries.
    pub(super) compacted: usize,
    /// When the last entry was proposed.
    pub(super) last_at: Timestamp,
    pub(super) voters: BTreeSet<NodeId>,
    /// The latest term.
    pub(super) term: u64,
    /// The current and stale leaders, by term.
    pub(super) leaderships: BTreeMap<u64, Leadership>,
    /// The most recent leader.
    pub(super) former_leader: Option<NodeId>,
    /// The uncommitted proposals.
    pub(super) proposals: BTreeMap<u64, Proposal>,
    pub(super) is_electing: bool,
    /// The last number given to a proposal or session.
    pub(super) last_number: u64,
}

/// A current or stale leader.
#[derive(Debug)]
pub(super) struct Leadership {
    pub(super) node_index: NodeIndex,
    pub(super) since: Timestamp,
    /// The cluster clock's offset from simulated time under this leader.
    pub(super) clock_offset: u64,
    pub(super) former_leader: Option<NodeId>,
    pub(super) contacts: BTreeMap<NodeIndex, Contact>,
    /// The ticket and deadline of its pending proposal.
    pub(super) pending_proposal: Option<(u64, u64)>,
    pub(super) wake_at: Option<u64>,
    pub(super) planner: bramble_planner::Planner,
}

/// A session, as the leader sees it.
#[derive(Debug, Clone)]
pub(super) struct Contact {
    pub(super) node: NodeId,
    pub(super) number: u64,
    pub(super) opened_at: u64,
    /// Since when the node has been unreachable, if it is.
    pub(super) unreachable_since: Option<u64>,
    pub(super) is_connected: bool,
    pub(super) is_leaving: bool,
    /// The fingerprint of the last assignment sent.
    pub(super) sent: Option<Fingerprint>,
    pub(super) is_sending: bool,
    /// Assignments in flight. Heartbeat responses do not overtake them.
    pub(super) in_flight: u32,
}

/// Identifies an assignment, to detect changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Fingerprint {
    pub(super) tasks: usize,
    pub(super) newest: u64,
    pub(super) ids: u128,
    pub(super) is_down: bool,
}

/// Proposed commands that have not committed.
#[derive(Debug, Clone)]
pub(super) struct Proposal {
    pub(super) term: u64,
    pub(super) commands: Vec<Command>,
    pub(super) origin: Origin,
    /// Whether it is still in flight after its leader was deposed.
    pub(super) is_late: bool,
}

/// Where a proposal comes from.
#[derive(Debug, Clone)]
pub(super) enum Origin {
    /// The leader's plan, with its voter set, its base version and the nodes that announced a
    /// shutdown to this leader, which the next may not know.
    Plan { voters: Option<BTreeSet<NodeId>>, planned_at: Version, leaving: BTreeSet<NodeId> },
    /// A node's reports.
    Reports { node_index: NodeIndex, session: u64, states: Vec<(TaskId, TaskState)> },
    /// An operator's request.
    Operator,
}

impl Consensus {
    pub(super) fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    /// The entries after the first `version` ones.
    pub(super) fn after(&self, version: u64) -> &[Arc<Entry>] {
        let version = usize::try_from(version).expect("a log fits into memory");
        &self.log[version - self.compacted..]
    }

    /// The term in which a node leads or believes that it does.
    pub(super) fn term_of(&self, node_index: NodeIndex) -> Option<u64> {
        self.leaderships.iter().find(|(_, it)| it.node_index == node_index).map(|(term, _)| *term)
    }
}
