//! The last accepted assignment, the leader, and the time of its last confirmation. Saved in the
//! run directory, so that a restarted daemon can resume.

mod maps;
mod record;

use std::{
    path::Path,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use bramble_cluster::{Assignment, ClusterId, NetworkMap, NodeId, OnPartition, TaskId, Timestamp};
use bramble_peering::session::Welcome;
use bramble_planner::{
    node::is_newer,
    timing::{CUT_OFF_AFTER, SUPERVISOR_KILL_AFTER},
};
use tokio::sync::watch;

use self::{maps::Maps, record::Record};
use crate::{
    clock::{NodeClock, SystemClock},
    task_tracker::FailedStart,
};

/// The current assignment and session state.
#[derive(Debug, Clone, Default)]
pub(crate) struct AssignmentSnapshot {
    /// The tasks to run. Has generation 0 until the first assignment arrives.
    pub(crate) assignment: Arc<Assignment>,
    /// Counts the sessions that delivered an assignment. In each new one, earlier reports are
    /// checked again against the cluster's state.
    pub(crate) session: u64,
    /// The leader, while a session is open.
    pub(crate) leader: Option<NodeId>,
    /// Whether the leader has allowed this node to leave.
    pub(crate) may_leave: bool,
    /// Whether a member has refused this node as removed from the cluster.
    pub(crate) is_removed: bool,
    /// Counts the confirmations that ended a partition.
    pub(crate) confirmations: u64,
}

/// A handle to the assignment and session state. Clones share it.
#[derive(Debug, Clone)]
pub(crate) struct AssignmentState(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    clock: NodeClock,
    record: Record,
    current: watch::Sender<AssignmentSnapshot>,
    map: watch::Sender<Arc<NetworkMap>>,
    maps: Maps,
    leader: Mutex<HeartbeatState>,
    lease: watch::Sender<Lease>,
}

/// The at-most-once tasks, and the deadline until which they may run on this node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Lease {
    pub(crate) tasks: Vec<TaskId>,
    pub(crate) until: Timestamp,
}

/// State derived from heartbeat responses.
#[derive(Debug, Clone, Copy, Default)]
struct HeartbeatState {
    /// When the last answered heartbeat was sent, less the age of the leader's quorum.
    confirmed_at: Option<Timestamp>,
    /// Simultaneous readings of the cluster clock and the node clock.
    clocks: Option<(Timestamp, Timestamp)>,
    /// Whether an assignment arrived in this session.
    has_assignment: bool,
}

impl AssignmentState {
    /// Loads any state that an earlier daemon saved in `run_dir` for this cluster.
    pub(crate) fn load(run_dir: &Path, cluster: ClusterId, clock: NodeClock) -> Self {
        let record = Record::new(run_dir, cluster);
        let assignment = Arc::new(record.assignment().unwrap_or_default());
        let confirmed_at = record.confirmed_at();
        let leader = Mutex::new(HeartbeatState { confirmed_at, ..HeartbeatState::default() });
        let current =
            watch::Sender::new(AssignmentSnapshot { assignment, ..AssignmentSnapshot::default() });
        let map = watch::Sender::new(Arc::new(record.map().unwrap_or_default()));
        let maps = Maps::new(Arc::clone(&map.borrow()));
        let lease = watch::Sender::default();
        Self(Arc::new(Shared { clock, record, current, map, maps, leader, lease }))
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<AssignmentSnapshot> {
        self.0.current.subscribe()
    }

    /// The time on the node clock.
    pub(crate) fn now(&self) -> Timestamp {
        self.0.clock.now()
    }

    /// Samples the system clock together with the node clock.
    pub(crate) fn system_clock(&self) -> SystemClock {
        self.0.clock.system_clock()
    }

    /// When a leader with a quorum last confirmed this node.
    pub(crate) fn confirmed_at(&self) -> Option<Timestamp> {
        self.heartbeat_state().confirmed_at
    }

    /// The cluster time, once a leader has reported it.
    pub(crate) fn cluster_now(&self) -> Option<Timestamp> {
        self.heartbeat_state().clocks.map(|(cluster, node)| cluster + self.now().since(node))
    }

    /// Converts node time to cluster time.
    pub(crate) fn cluster_time(&self, at: Timestamp) -> Timestamp {
        match self.heartbeat_state().clocks {
            Some((cluster, node)) if at > node => cluster + at.since(node),
            Some((cluster, node)) => cluster - node.since(at),
            None => at,
        }
    }

    /// A leader opened a session.
    pub(crate) fn session_opened(&self, welcome: &Welcome) {
        let now = self.now();
        let mut heartbeat = self.heartbeat_state();
        heartbeat.clocks = Some((welcome.now, now));
        heartbeat.has_assignment = false;
        drop(heartbeat);
        self.0.current.send_modify(|current| {
            current.leader = Some(welcome.leader);
            current.may_leave = false;
            current.is_removed = false;
        });
    }

    pub(crate) fn session_closed(&self) {
        self.0.current.send_modify(|current| current.leader = None);
    }

    /// Accepts an assignment unless it is stale.
    pub(crate) fn accept(&self, assignment: Arc<Assignment>) {
        let current = self.0.current.borrow().assignment.generation;
        let offered = assignment.generation;
        if !is_newer(offered, current) {
            tracing::warn!(?offered, ?current, "ignoring a stale assignment");
            return;
        }
        if let Err(error) = self.0.record.save_assignment(&assignment) {
            tracing::warn!(%error, "failed to save the assignment");
        }
        let is_first = !std::mem::replace(&mut self.heartbeat_state().has_assignment, true);
        self.0.current.send_modify(|current| {
            current.session += u64::from(is_first);
            current.assignment = assignment;
        });
        self.renew_lease();
    }

    /// Accepts a network map unless it is stale.
    pub(crate) fn accept_map(&self, map: Arc<NetworkMap>) {
        if !is_newer(map.generation, self.0.map.borrow().generation) {
            return;
        }
        if let Err(error) = self.0.record.save_map(&map) {
            tracing::warn!(%error, "failed to save the network map");
        }
        self.0.maps.receive(Arc::clone(&map));
        self.0.map.send_replace(map);
    }

    /// The latest network map.
    pub(crate) fn map(&self) -> watch::Receiver<Arc<NetworkMap>> {
        self.0.map.subscribe()
    }

    /// The maps for routing and storage.
    pub(crate) fn maps(&self) -> &Maps {
        &self.0.maps
    }

    /// The tasks that an earlier daemon failed to start.
    pub(crate) fn failed_starts(&self) -> Vec<FailedStart> {
        self.0.record.failed_starts().unwrap_or_default()
    }

    /// Saves failed starts for the next daemon. Call this before reporting them: the leader
    /// replaces such tasks, so they must not start later.
    pub(crate) fn save_failed_starts(&self, failed_starts: &[FailedStart]) {
        if let Err(error) = self.0.record.save_failed_starts(failed_starts) {
            tracing::warn!(%error, "failed to save the list of tasks that did not start");
        }
    }

    /// Notes that this node was removed from the cluster.
    pub(crate) fn mark_removed(&self) {
        self.0.current.send_modify(|current| current.is_removed = true);
    }

    /// Records the leader's permission to leave.
    pub(crate) fn allow_leave(&self) {
        self.0.current.send_modify(|current| current.may_leave = true);
    }

    /// Records the response to the heartbeat sent at `sent_at`. The leader had last confirmed its
    /// quorum `quorum_age` earlier.
    pub(crate) fn confirm(&self, sent_at: Timestamp, quorum_age: Duration, cluster_now: Timestamp) {
        let confirmed_at = sent_at - quorum_age;
        let now = self.now();
        let mut heartbeat = self.heartbeat_state();
        let was_partitioned = heartbeat.confirmed_at.is_none_or(|at| now >= at + CUT_OFF_AFTER);
        heartbeat.clocks = Some((cluster_now, now));
        heartbeat.confirmed_at = heartbeat.confirmed_at.max(Some(confirmed_at));
        drop(heartbeat);
        if was_partitioned {
            // Ordinary heartbeats do not wake the reconciler, but the end of a partition must.
            self.0.current.send_modify(|current| current.confirmations += 1);
        }
        // Only at-most-once tasks need this. Without them, an idle node does not even write to
        // tmpfs.
        if self.renew_lease()
            && let Err(error) = self.0.record.save_confirmed_at(confirmed_at)
        {
            tracing::warn!(%error, "failed to save the time of the last lease renewal");
        }
    }

    /// Extends the lease of at-most-once tasks. Returns whether there are any.
    fn renew_lease(&self) -> bool {
        let confirmed_at = self.confirmed_at();
        let assignment = Arc::clone(&self.0.current.borrow().assignment);
        let tasks =
            assignment.tasks.iter().filter(|task| task.spec.on_partition == OnPartition::Stop);
        let tasks: Vec<TaskId> = tasks.map(|task| task.id).collect();
        let has_tasks = !tasks.is_empty();
        let until = confirmed_at.filter(|_| has_tasks).map(|at| at + SUPERVISOR_KILL_AFTER);
        let lease = Lease { tasks, until: until.unwrap_or_default() };
        self.0.lease.send_if_modified(|known| {
            let is_new = *known != lease;
            *known = lease;
            is_new
        });
        has_tasks
    }

    /// Subscribes to lease changes.
    pub(crate) fn lease(&self) -> watch::Receiver<Lease> {
        self.0.lease.subscribe()
    }

    fn heartbeat_state(&self) -> MutexGuard<'_, HeartbeatState> {
        self.0.leader.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests;
