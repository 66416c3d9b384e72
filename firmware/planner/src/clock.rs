//! When the cluster clock steps forward.
//!
//! It cannot go back, so it follows only a time that most nodes have reached.

use std::time::Duration;

use bramble_cluster::{ClusterState, Command, Feature, NodeId, NodeState, Timestamp};

/// A smaller lag is not corrected.
const STEP_MIN: Duration = Duration::from_secs(2);
/// Smaller steps are drift. They are not recorded, so that an idle cluster writes nothing.
const DRIFT_MAX: Duration = Duration::from_secs(30);
/// The longest time from a node's admission to its first heartbeat.
const JOIN_TIME: Duration = Duration::from_secs(30);
/// A node's clock may differ from the cluster's by this much without a warning.
const OFFSET_MAX: Duration = Duration::from_secs(120);

/// A forward step of the cluster clock.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Step {
    /// Its length.
    pub length: Duration,
    /// The command that must be committed first, so that no timeout counts the step.
    pub record: Option<Command>,
}

/// The time at which a term starts, given the last `known` cluster time and the leader's clock.
pub fn resume(known: Timestamp, wall: Timestamp) -> Timestamp {
    if wall.since(known) < DRIFT_MAX { wall.max(known) } else { known }
}

/// Since when the cluster is known to have run without a shutdown, given the first cluster time that
/// the leader saw after it started. A leader that had just joined found the cluster running.
pub fn running_since(state: &ClusterState, leader: NodeId, first_seen: Timestamp) -> Timestamp {
    let is_bootstrap_node = state.cluster().is_some_and(|cluster| cluster.bootstrap_node == leader);
    let had_joined =
        state.node(leader).is_some_and(|node| first_seen.since(node.created_at) < JOIN_TIME);
    if had_joined && !is_bootstrap_node {
        first_seen.min(state.clock_steps().end())
    } else {
        first_seen
    }
}

/// The step that is due. `clocks` has a reading of each reachable node, including the leader.
/// See also [`running_since`].
pub fn plan_step(
    state: &ClusterState,
    mut clocks: Vec<Timestamp>,
    running_since: Option<Timestamp>,
    now: Timestamp,
) -> Option<Step> {
    let unfinished = state.clock_steps().end().since(now);
    if !unfinished.is_zero() {
        return Some(Step { length: unfinished, record: None });
    }
    clocks.sort_unstable();
    let to = *clocks.get(clocks.len().checked_sub(1)? / 2)?;
    let length = Some(to.since(now)).filter(|length| *length >= STEP_MIN)?;
    let is_recorded =
        length >= DRIFT_MAX && has_timeouts(state) && state.supports(Feature::ClockSteps);
    let record = Command::StepClock { from: now, to, running_since: running_since.unwrap_or(now) };
    Some(Step { length, record: is_recorded.then_some(record) })
}

/// The health warning for a node whose clock shows `own`. It names no amount, because each change
/// of a warning is written to the log.
pub fn warning(own: Timestamp, cluster: Timestamp) -> Option<&'static str> {
    if own.since(cluster) > OFFSET_MAX {
        Some("the clock is ahead of the cluster's: check the time servers of all nodes")
    } else {
        (cluster.since(own) > OFFSET_MAX)
            .then_some("the clock is behind the cluster's: check this node's time servers")
    }
}

/// A new cluster has no running timeouts. Without a record, nodes with an older release can still
/// join it.
fn has_timeouts(state: &ClusterState) -> bool {
    !state.services().is_empty()
        || !state.credentials().is_empty()
        || state.operations().next().is_some()
        || state.nodes().values().any(|node| node.status.state == NodeState::Down)
}

#[cfg(test)]
mod tests;
