//! Cluster bootstrap and the resolution of competing clusters: [`decide`].
//!
//! Nodes with the same cluster key discover each other by mDNS ([`Neighbour`]). A node without a
//! cluster joins any member that it discovers. Otherwise the lowest ID bootstraps and the others
//! wait for it. Message loss is tolerated: if two nodes bootstrap, one cluster dissolves into the
//! other. Two clusters that are both in use are only reported, never merged.
//!
//! # Rules
//! - A node that discovers a member joins it immediately.
//! - The lowest ID bootstraps after [`BOOTSTRAP_AFTER`], or from [`DISCOVERY_PERIOD`] on if it has
//!   discovered peers but no new one for [`QUIET_PERIOD`]. A lone node always waits the full time.
//! - A node waits an extra [`LOWER_ID_DELAY`] per lower ID, so a hung node cannot block it forever.
//! - Of two clusters, the used one survives, then the older, then the lower ID
//!   ([`ClusterFacts::survives`]). Both sides compare the same facts and so agree. A used cluster
//!   never dissolves.
//! - The leader decides for its cluster. A member decides alone only after [`LEADERLESS_AFTER`]
//!   without a leader, as its cluster has then dissolved without it.
//!
//! The caller decides again whenever the neighbours change or a step's `until` is reached. It drops
//! expired or unreachable neighbours until they are rediscovered. It dissolves only after the other
//! cluster has agreed to admit it and, on the leader, after confirming that its own cluster is
//! still unused.

use std::{collections::BTreeMap, time::Duration};

use bramble_cluster::{ClusterId, NodeId, Timestamp};

/// The minimum discovery time before bootstrapping, if peers were found.
pub const DISCOVERY_PERIOD: Duration = Duration::from_secs(2);

/// The time without a new neighbour required to bootstrap before [`BOOTSTRAP_AFTER`].
pub const QUIET_PERIOD: Duration = Duration::from_secs(1);

/// The maximum discovery time of the node with the lowest ID.
pub const BOOTSTRAP_AFTER: Duration = Duration::from_secs(3);

/// The extra wait for each discovering node with a lower ID.
pub const LOWER_ID_DELAY: Duration = Duration::from_secs(4);

/// The range of the ID-based jitter that keeps nodes from acting simultaneously.
pub const JITTER: Duration = Duration::from_millis(250);

/// A member of an unused cluster that has had no leader for this long may decide for itself.
pub const LEADERLESS_AFTER: Duration = Duration::from_secs(3);

/// The facts that decide which of two clusters survives. All but `is_used` are fixed at bootstrap.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClusterFacts {
    /// The cluster's ID.
    pub id: ClusterId,
    /// When it was bootstrapped, by its own clock.
    pub bootstrapped_at: Timestamp,
    /// Whether anything was ever created in it.
    pub is_used: bool,
}

/// A node's membership state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClusterStatus {
    /// It has no cluster.
    Discovering,
    /// It is a member.
    Member {
        /// Its cluster.
        cluster: ClusterFacts,
        /// Whether it is the leader and has a quorum.
        is_leader: bool,
        /// How long it has been without a leader; `None` if it has one.
        leaderless_for: Option<Duration>,
    },
}

/// Another node with our cluster key, as it announces itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Neighbour {
    /// Its cluster; `None` during discovery.
    pub cluster: Option<ClusterFacts>,
    /// Whether it announces itself as a manager.
    pub is_manager: bool,
    /// When it was discovered, on the same clock as [`decide`]'s `elapsed`.
    pub first_seen: Duration,
    /// The number of join requests that it has rejected since discovery began.
    pub refusals: u32,
}

/// A node's next bootstrap step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BootstrapStep {
    /// Continue discovery, and decide again at the deadline.
    Wait {
        /// The deadline, on the same clock as `elapsed`.
        until: Duration,
    },
    /// Request to join a neighbour's cluster.
    Join {
        /// The node to contact.
        via: NodeId,
        /// The cluster to join.
        cluster: ClusterId,
    },
    /// Bootstrap a cluster.
    Bootstrap,
    /// Remain a member of the cluster.
    Stay {
        /// Other used clusters with the same key, between which the administrator must choose.
        rivals: Vec<ClusterId>,
    },
    /// Abandon the unused cluster and join another one.
    Dissolve {
        /// The node to contact.
        via: NodeId,
        /// The cluster to join.
        into: ClusterId,
    },
}

impl ClusterFacts {
    /// Whether this cluster takes precedence over `other`.
    pub fn survives(&self, other: &Self) -> bool {
        self.rank() < other.rank()
    }

    /// The lower rank survives.
    fn rank(&self) -> (bool, Timestamp, ClusterId) {
        (!self.is_used, self.bootstrapped_at, self.id)
    }
}

/// The next step of node `own_id`, `elapsed` after discovery began.
pub fn decide(
    own_id: NodeId,
    status: &ClusterStatus,
    elapsed: Duration,
    neighbours: &BTreeMap<NodeId, Neighbour>,
) -> BootstrapStep {
    match status {
        ClusterStatus::Discovering => discover(own_id, elapsed, neighbours),
        ClusterStatus::Member { cluster, is_leader, leaderless_for } => {
            let may_decide =
                *is_leader || leaderless_for.is_some_and(|since| since >= LEADERLESS_AFTER);
            decide_as_member(cluster, may_decide, neighbours)
        }
    }
}

fn discover(
    own_id: NodeId,
    elapsed: Duration,
    neighbours: &BTreeMap<NodeId, Neighbour>,
) -> BootstrapStep {
    if let Some((via, cluster)) = best_member(neighbours.iter()) {
        return BootstrapStep::Join { via, cluster: cluster.id };
    }
    let until = bootstrap_at(own_id, neighbours);
    if elapsed >= until { BootstrapStep::Bootstrap } else { BootstrapStep::Wait { until } }
}

/// When a node that has discovered no member bootstraps.
fn bootstrap_at(own_id: NodeId, neighbours: &BTreeMap<NodeId, Neighbour>) -> Duration {
    let lower = u32::try_from(neighbours.range(..own_id).count()).unwrap_or(u32::MAX);
    if lower > 0 {
        return BOOTSTRAP_AFTER.saturating_add(LOWER_ID_DELAY.saturating_mul(lower))
            + jitter(own_id);
    }
    match neighbours.values().map(|neighbour| neighbour.first_seen).max() {
        Some(last) => (DISCOVERY_PERIOD + jitter(own_id))
            .max(last.saturating_add(QUIET_PERIOD))
            .min(BOOTSTRAP_AFTER),
        None => BOOTSTRAP_AFTER + jitter(own_id),
    }
}

fn jitter(own_id: NodeId) -> Duration {
    let share = u32::try_from(own_id.bits() % 1_000).unwrap_or(0);
    JITTER * share / 1_000
}

/// Decides for a member that may have discovered other clusters.
fn decide_as_member(
    own_cluster: &ClusterFacts,
    may_decide: bool,
    neighbours: &BTreeMap<NodeId, Neighbour>,
) -> BootstrapStep {
    let others = neighbours
        .iter()
        .filter(|(_, neighbour)| neighbour.cluster.is_some_and(|other| other.id != own_cluster.id));
    if own_cluster.is_used {
        let used = others.filter_map(|(_, neighbour)| neighbour.cluster).filter(|it| it.is_used);
        let mut rivals: Vec<ClusterId> = used.map(|cluster| cluster.id).collect();
        rivals.sort_unstable();
        rivals.dedup();
        return BootstrapStep::Stay { rivals };
    }
    let survivors = others.filter(|(_, neighbour)| {
        neighbour.cluster.is_some_and(|other| other.survives(own_cluster))
    });
    match best_member(survivors) {
        Some((via, other)) if may_decide => BootstrapStep::Dissolve { via, into: other.id },
        _ => BootstrapStep::Stay { rivals: Vec::new() },
    }
}

/// The member to contact first. Prefers the surviving cluster, then members that have not refused,
/// then managers.
fn best_member<'a>(
    neighbours: impl Iterator<Item = (&'a NodeId, &'a Neighbour)>,
) -> Option<(NodeId, ClusterFacts)> {
    neighbours
        .filter_map(|(id, neighbour)| Some((*id, neighbour, neighbour.cluster?)))
        .min_by_key(|(id, neighbour, cluster)| {
            (neighbour.refusals, cluster.rank(), !neighbour.is_manager, *id)
        })
        .map(|(id, _, cluster)| (id, cluster))
}

#[cfg(test)]
mod tests;
