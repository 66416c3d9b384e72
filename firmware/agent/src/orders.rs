//! The board's standing orders: the last assignment it took, who gave it, and how fresh the
//! leader's word is. Kept in the run folder, so that a restarted daemon goes on where it was.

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
    timing::{CUT_OFF_AFTER, KEEPER_KILL_AFTER},
};
use tokio::sync::watch;

use self::{maps::Maps, record::Record};
use crate::{
    clock::{BoardClock, SystemClock},
    work::Refusal,
};

/// The orders of the moment.
#[derive(Debug, Clone, Default)]
pub(crate) struct Current {
    /// What to run. Generation 0 until a first assignment has come.
    pub(crate) assignment: Arc<Assignment>,
    /// Counts the sessions that brought an assignment: what was said in an earlier one is judged
    /// anew by what the cluster knows in this one.
    pub(crate) session: u64,
    /// Who leads, while a session is open.
    pub(crate) leader: Option<NodeId>,
    /// Whether the leader has said that this board may leave.
    pub(crate) may_leave: bool,
    /// Whether a member has refused this node as removed from the cluster.
    pub(crate) is_removed: bool,
    /// Counts how often a board that was cut off was confirmed again.
    pub(crate) confirmations: u64,
}

/// The standing orders. Clones share them.
#[derive(Debug, Clone)]
pub(crate) struct Orders(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    clock: BoardClock,
    record: Record,
    current: watch::Sender<Current>,
    map: watch::Sender<Arc<NetworkMap>>,
    maps: Maps,
    leader: Mutex<LeadersWord>,
    lease: watch::Sender<Lease>,
}

/// The tasks that must not run twice, and until when they may run here.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Lease {
    pub(crate) tasks: Vec<TaskId>,
    pub(crate) until: Timestamp,
}

/// What heartbeats brought.
#[derive(Debug, Clone, Copy, Default)]
struct LeadersWord {
    /// When the last answered heartbeat was sent, less the age of the leader's quorum.
    confirmed_at: Option<Timestamp>,
    /// The cluster clock, and this board's clock at the same instant.
    clocks: Option<(Timestamp, Timestamp)>,
    /// Whether an assignment came in this session.
    has_assigned: bool,
}

impl Orders {
    /// The orders that an earlier daemon left in `run` for this cluster, if any.
    pub(crate) fn load(run: &Path, cluster: ClusterId, clock: BoardClock) -> Self {
        let record = Record::new(run, cluster);
        let assignment = Arc::new(record.assignment().unwrap_or_default());
        let confirmed_at = record.confirmed_at();
        let leader = Mutex::new(LeadersWord { confirmed_at, ..LeadersWord::default() });
        let current = watch::Sender::new(Current { assignment, ..Current::default() });
        let map = watch::Sender::new(Arc::new(record.map().unwrap_or_default()));
        let maps = Maps::new(Arc::clone(&map.borrow()));
        let lease = watch::Sender::default();
        Self(Arc::new(Shared { clock, record, current, map, maps, leader, lease }))
    }

    /// Tells of each change.
    pub(crate) fn subscribe(&self) -> watch::Receiver<Current> {
        self.0.current.subscribe()
    }

    /// This board's clock.
    pub(crate) fn now(&self) -> Timestamp {
        self.0.clock.now()
    }

    /// How the operating system's clock relates to this board's.
    pub(crate) fn system_clock(&self) -> SystemClock {
        self.0.clock.system_clock()
    }

    /// When the leader, and with it a quorum, was last known to count on this board.
    pub(crate) fn confirmed_at(&self) -> Option<Timestamp> {
        self.word().confirmed_at
    }

    /// An instant of this board's clock, by the cluster's clock.
    pub(crate) fn cluster_time(&self, at: Timestamp) -> Timestamp {
        match self.word().clocks {
            Some((cluster, board)) if at > board => cluster + at.since(board),
            Some((cluster, board)) => cluster - board.since(at),
            None => at,
        }
    }

    /// A leader opened a session.
    pub(crate) fn session_began(&self, welcome: &Welcome) {
        let now = self.now();
        let mut word = self.word();
        word.clocks = Some((welcome.now, now));
        word.has_assigned = false;
        drop(word);
        self.0.current.send_modify(|current| {
            current.leader = Some(welcome.leader);
            current.may_leave = false;
            current.is_removed = false;
        });
    }

    /// The session is over.
    pub(crate) fn session_ended(&self) {
        self.0.current.send_modify(|current| current.leader = None);
    }

    /// Takes an assignment, unless it is older than the one there is.
    pub(crate) fn take(&self, assignment: Arc<Assignment>) {
        let current = self.0.current.borrow().assignment.generation;
        let offered = assignment.generation;
        if !is_newer(offered, current) {
            tracing::warn!(?offered, ?current, "ignoring a stale assignment");
            return;
        }
        if let Err(error) = self.0.record.keep_assignment(&assignment) {
            tracing::warn!(%error, "failed to save the assignment");
        }
        let is_first = !std::mem::replace(&mut self.word().has_assigned, true);
        self.0.current.send_modify(|current| {
            current.session += u64::from(is_first);
            current.assignment = assignment;
        });
        self.renew_lease();
    }

    /// Takes a map of the network, unless it is older than the one there is.
    pub(crate) fn take_map(&self, map: Arc<NetworkMap>) {
        if !is_newer(map.generation, self.0.map.borrow().generation) {
            return;
        }
        if let Err(error) = self.0.record.keep_map(&map) {
            tracing::warn!(%error, "failed to save the network map");
        }
        self.0.maps.receive(Arc::clone(&map));
        self.0.map.send_replace(map);
    }

    /// Who is where, as last heard.
    pub(crate) fn map(&self) -> watch::Receiver<Arc<NetworkMap>> {
        self.0.map.subscribe()
    }

    /// The maps for routing and storage.
    pub(crate) fn maps(&self) -> &Maps {
        &self.0.maps
    }

    /// What an earlier daemon could not carry out.
    pub(crate) fn refusals(&self) -> Vec<Refusal> {
        self.0.record.refusals().unwrap_or_default()
    }

    /// Notes it for the next daemon, before the leader is told: it replaces such tasks, so they must not start after all.
    pub(crate) fn keep_refusals(&self, refusals: &[Refusal]) {
        if let Err(error) = self.0.record.keep_refusals(refusals) {
            tracing::warn!(%error, "failed to save the list of tasks that did not start");
        }
    }

    /// Notes that this node was removed from the cluster.
    pub(crate) fn mark_removed(&self) {
        self.0.current.send_modify(|current| current.is_removed = true);
    }

    /// The leader says that this board may leave.
    pub(crate) fn let_leave(&self) {
        self.0.current.send_modify(|current| current.may_leave = true);
    }

    /// The heartbeat sent at `sent_at` was answered by a leader whose quorum was `quorum_age` old.
    pub(crate) fn confirm(&self, sent_at: Timestamp, quorum_age: Duration, cluster_now: Timestamp) {
        let confirmed_at = sent_at - quorum_age;
        let now = self.now();
        let mut word = self.word();
        let was_cut_off = word.confirmed_at.is_none_or(|at| now >= at + CUT_OFF_AFTER);
        word.clocks = Some((cluster_now, now));
        word.confirmed_at = word.confirmed_at.max(Some(confirmed_at));
        drop(word);
        if was_cut_off {
            // The loop sleeps over heartbeats, but not over this.
            self.0.current.send_modify(|current| current.confirmations += 1);
        }
        // Only such tasks depend on it; without them an idle board writes nothing, not even here.
        if self.renew_lease()
            && let Err(error) = self.0.record.keep_confirmed_at(confirmed_at)
        {
            tracing::warn!(%error, "failed to save the time of the last lease renewal");
        }
    }

    /// Until when tasks that must not run twice may run here; whether there are any.
    fn renew_lease(&self) -> bool {
        let confirmed_at = self.confirmed_at();
        let assignment = Arc::clone(&self.0.current.borrow().assignment);
        let tasks =
            assignment.tasks.iter().filter(|task| task.spec.on_partition == OnPartition::Stop);
        let tasks: Vec<TaskId> = tasks.map(|task| task.id).collect();
        let has_some = !tasks.is_empty();
        let until = confirmed_at.filter(|_| has_some).map(|at| at + KEEPER_KILL_AFTER);
        let lease = Lease { tasks, until: until.unwrap_or_default() };
        self.0.lease.send_if_modified(|known| {
            let is_new = *known != lease;
            *known = lease;
            is_new
        });
        has_some
    }

    /// Tells of each change of it.
    pub(crate) fn lease(&self) -> watch::Receiver<Lease> {
        self.0.lease.subscribe()
    }

    fn word(&self) -> MutexGuard<'_, LeadersWord> {
        self.0.leader.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests;
