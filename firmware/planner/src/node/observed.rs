//! A node's observed task state.

use std::{collections::BTreeMap, sync::Arc};

use bramble_cluster::{AssignedTask, TaskId, TaskSpec, TaskState, Timestamp};

/// What a node knows of its own tasks and of its leader.
///
/// All instants are read from one clock of this node that never jumps.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Observed {
    /// The tasks of which there is anything here, by id.
    pub tasks: BTreeMap<TaskId, ObservedTask>,
    /// The *send* time of the last heartbeat that a leader acknowledged, minus the quorum age in
    /// that response. `None` if there was none since the agent started, which counts as
    /// partitioned; keeping the value on tmpfs lets it survive a daemon crash.
    ///
    /// It also confirms the assignment: a response counts only after all earlier assignments have
    /// arrived. Sessions preserve order, and the leader sends the assignment first.
    pub confirmed_at: Option<Timestamp>,
}

/// The observed state of one task.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ObservedTask {
    /// The container's life cycle phase.
    pub phase: Phase,
    /// What was last reported of it in this session. A new session starts without.
    pub reported: Option<Reported>,
    /// The health check status of a running container.
    pub health: Health,
    /// What it runs, as last assigned: its stop signal, grace period and partition rule hold even
    /// when the assignment no longer names it. `None` if that is not known any more.
    pub spec: Option<Arc<TaskSpec>>,
}

/// The health check status of a running container.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Health {
    /// It has no health check, and counts as healthy while it runs.
    #[default]
    Untested,
    /// The health check has not passed yet. The task counts as starting.
    Starting,
    /// The health check passes.
    Healthy,
    /// The health check fails.
    Unhealthy {
        /// The output of the last check.
        output: String,
    },
}

/// The container's life cycle phase.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Phase {
    /// The task has no local state.
    #[default]
    Nothing,
    /// Its image is being fetched, its file system being made.
    Preparing {
        /// When this phase began.
        since: Timestamp,
    },
    /// It may start.
    Prepared {
        /// When this phase began.
        since: Timestamp,
    },
    /// It could not be prepared.
    Refused {
        /// A human-readable error.
        error: String,
        /// When this phase began.
        at: Timestamp,
    },
    /// Its container is being created and started.
    Starting {
        /// When this phase began.
        since: Timestamp,
    },
    /// It was prepared, but its container could not be started.
    Failed {
        /// A human-readable error.
        error: String,
        /// When this phase began.
        at: Timestamp,
    },
    /// Its container runs.
    Running {
        /// The container's first process.
        pid: u32,
        /// The start time.
        started_at: Timestamp,
    },
    /// Its container was asked to stop and has not ended yet.
    Stopping {
        /// The container's first process.
        pid: u32,
        /// The start time.
        started_at: Timestamp,
        /// When the stop signal was sent.
        signalled_at: Timestamp,
        /// When it was last killed, if it was.
        killed_at: Option<Timestamp>,
        /// The reason.
        reason: StopReason,
    },
    /// Its container ended.
    Ended {
        /// The exit code; 128 + n if signal n ended it.
        exit_code: i32,
        /// Whether it was OOM-killed.
        is_out_of_memory: bool,
        /// The exit time.
        at: Timestamp,
        /// Why it was asked to stop, if it was.
        stopped_for: Option<StopReason>,
    },
    /// Its resources are being removed.
    Removing,
}

/// Why a container was asked to stop.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StopReason {
    /// The leader wants it stopped, or no longer knows it.
    Ordered,
    /// The node is cut off from the quorum, and the task must not run twice.
    CutOff,
    /// Its health check failed.
    Unhealthy,
}

/// A report that was sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Reported {
    /// The reported state.
    pub state: TaskState,
    /// Whether it reported a slow start.
    pub is_slow_start: bool,
    /// When it was last sent.
    pub at: Timestamp,
    /// Whether the leader confirmed that it is committed.
    pub is_acknowledged: bool,
}

impl ObservedTask {
    /// Whether a failing health check is only reported. Killing a database while it initializes or
    /// migrates can leave its files half written.
    pub(super) fn may_stay_unhealthy(&self, order: &AssignedTask) -> bool {
        // An assignment is not sent again for a new status, so the session's own report counts too.
        let reported = self.reported.map(|reported| reported.state).unwrap_or_default();
        order.allows_slow_start && reported.max(order.status.state) < TaskState::Running
    }
}

impl Phase {
    /// Whether its container has or may soon have a process.
    pub const fn is_live(&self) -> bool {
        matches!(self, Self::Starting { .. } | Self::Running { .. } | Self::Stopping { .. })
    }
}
