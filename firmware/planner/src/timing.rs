//! Timing constants on which nodes and the leader must agree.

use std::time::Duration;

use bramble_cluster::ClusterState;

/// How often the copies of a replicated volume are compared.
pub const VERIFY_INTERVAL: Duration = Duration::from_secs(7 * 24 * 3_600);

/// How long a primary's disk may complete no request. DRBD has the same limit for the secondary's.
pub const DISK_STALL_TIMEOUT: Duration = Duration::from_secs(15);

/// How often a node sends its leader a heartbeat.
pub const HEARTBEAT: Duration = Duration::from_millis(200);

/// The heartbeat timeout after which a node is down and its tasks are rescheduled.
pub const DOWN_AFTER: Duration = Duration::from_millis(1_500);

/// The heartbeat timeout that `--dispatcher-heartbeat` sets: three periods, as in Swarm. `None`
/// unless that exceeds [`DOWN_AFTER`].
///
/// The setting can only delay a failover, and leases do not depend on it. They therefore stay safe
/// when it changes while a node is partitioned.
pub(crate) fn extended_timeout(state: &ClusterState) -> Option<Duration> {
    let timeout = state.cluster()?.spec.heartbeat_period?.saturating_mul(3);
    (timeout > DOWN_AFTER).then_some(timeout)
}

/// How long a node that returns has to report lost containers before their failover is cancelled.
pub const RETURN_GRACE: Duration = Duration::from_secs(1);

/// A node considers itself partitioned this long after sending its last confirmed heartbeat. It
/// then starts no tasks and signals its `on_partition: stop` tasks.
///
/// This tolerates three lost or late heartbeats.
pub const CUT_OFF_AFTER: Duration = Duration::from_millis(700);

/// The time after which a partitioned node kills its remaining `on_partition: stop` tasks.
///
/// Like [`CUT_OFF_AFTER`], it counts from when the last confirmed heartbeat was *sent*. The leader
/// cannot have received that earlier, so its [`DOWN_AFTER`] expires later by at least the
/// difference.
pub const CUT_OFF_KILL_AFTER: Duration = Duration::from_millis(1_100);

/// The supervisor kills those tasks if their lease is not renewed for this long, in case the daemon
/// hangs.
pub const SUPERVISOR_KILL_AFTER: Duration = Duration::from_millis(1_200);

/// The margin for a kill on a busy node, before the leader starts the task elsewhere.
const KILL_MARGIN: Duration = Duration::from_millis(300);

const _: () = assert!(HEARTBEAT.as_millis() * 3 < CUT_OFF_AFTER.as_millis());
const _: () = assert!(CUT_OFF_AFTER.as_millis() < CUT_OFF_KILL_AFTER.as_millis());
const _: () = assert!(CUT_OFF_KILL_AFTER.as_millis() < SUPERVISOR_KILL_AFTER.as_millis());
const _: () = assert!(
    SUPERVISOR_KILL_AFTER.as_millis() + KILL_MARGIN.as_millis() <= DOWN_AFTER.as_millis(),
    "a partitioned node must kill its tasks before the leader may start them elsewhere"
);

/// How long a new leader waits for nodes to find it and reconnect.
pub const LEADER_GRACE: Duration = Duration::from_secs(3);

/// How long a new leader waits for the previous one, whose failure probably caused the election.
pub const SUSPECT_AFTER: Duration = Duration::from_millis(400);

/// The initial restart delay, doubled after each early exit.
pub const RESTART_MIN: Duration = Duration::from_millis(100);

/// The maximum restart delay.
pub const RESTART_MAX: Duration = Duration::from_secs(30);

/// A run of this length resets the restart backoff.
pub const BACKOFF_RESET_AFTER: Duration = Duration::from_secs(10);

/// A failure after a run of this length is not part of a crash loop.
pub const STABLE_RUN: Duration = Duration::from_secs(300);

/// How long a task that should leave its node waits for its successor to run.
pub const SUCCESSOR_TIMEOUT: Duration = Duration::from_secs(30);

/// How long a start-first successor waits for resources before its predecessor is stopped.
pub const CAPACITY_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a node must be ready before tasks are rebalanced to it.
pub const REBALANCE_AFTER: Duration = Duration::from_secs(10);

/// The interval between rebalancing moves.
pub const REBALANCE_COOL_DOWN: Duration = Duration::from_secs(5);

/// How long a failed task lowers its node's rank for the same service.
pub const FAILURE_WINDOW: Duration = Duration::from_secs(300);

/// The minimum interval between updates of a pending task's reason.
pub const EXPLAIN_INTERVAL: Duration = Duration::from_secs(1);

/// The downtime after which a node's tasks are orphaned.
pub const ORPHAN_AFTER: Duration = Duration::from_secs(24 * 3_600);

/// The downtime after which a node no longer raises the voter count. Reboots and updates take far
/// less.
pub const DEAD_AFTER: Duration = Duration::from_secs(3_600);

const _: () = assert!(DOWN_AFTER.as_millis() <= LEADER_GRACE.as_millis());

/// How long a secondary that has lost power too waits for the previous primary before it claims.
pub const PRIMARY_GRACE: Duration = Duration::from_secs(30);

/// How long a copy may be unusable before it is rebuilt elsewhere, so that a reboot costs no full copy.
pub const REBUILD_AFTER: Duration = Duration::from_secs(600);
