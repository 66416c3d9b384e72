//! This node's view of the leader and the voters.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use bramble_cluster::{NodeId, Timestamp};

/// The leader, the voters and their reachability.
///
/// All fields are empty on a node without a log.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Leadership {
    /// The leader, if this node knows one that has a quorum.
    pub leader: Option<NodeId>,
    /// Whether this node is the leader, has a quorum and has applied all earlier terms' commits.
    pub is_leader_here: bool,
    /// The Raft term, which has at most one leader.
    pub term: u64,
    /// The managers.
    pub voters: BTreeSet<NodeId>,
    /// The workers that have a copy of the log.
    pub learners: BTreeSet<NodeId>,
    /// The recently reachable managers, including this one.
    pub reachable: BTreeSet<NodeId>,
    /// The previous leader.
    pub former_leader: Option<NodeId>,
    /// When `leader` last changed, by this node's cluster clock.
    pub since: Timestamp,
    /// When a quorum was last seen, if there is none now. The state may be stale from then on.
    pub quorum_lost: Option<Instant>,
}

impl Leadership {
    /// How old this node's state may be: zero while there is a quorum.
    pub fn state_age(&self) -> Duration {
        self.quorum_lost.map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// Whether enough managers respond to elect a leader or to commit, however slow their disks.
    pub fn reaches_majority(&self) -> bool {
        self.reachable.len() > self.voters.len() / 2
    }

    /// Whether `node` is a voter.
    pub fn is_voter(&self, node: NodeId) -> bool {
        self.voters.contains(&node)
    }
}
