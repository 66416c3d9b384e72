//! A node's observed task state.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bramble_cluster::{AssignedTask, TaskId, TaskSpec, TaskState, Timestamp};

/// A node's view of its own tasks and its leader.
///
/// All timestamps come from the node's monotonic clock.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Observed {
    /// The tasks that have any local state, by ID.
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
    /// The task's last report in this session. A new session resets it.
    pub reported: Option<Reported>,
    /// The health check status of a running container.
    pub health: Health,
    /// The last assigned spec, if still known. Its stop signal, grace period and partition policy
    /// apply even after the task leaves the assignment.
    pub spec: Option<Arc<TaskSpec>>,
    /// The grace period that a client chose for the current stop. It replaces that of the spec.
    pub requested_grace: Option<Duration>,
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
    /// Its image is being fetched, or its root file system created.
    Preparing {
        /// When this phase began.
        since: Timestamp,
    },
    /// It is ready to start.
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
    /// Its container is running.
    Running {
        /// The PID of the container's main process.
        pid: u32,
        /// The start time.
        started_at: Timestamp,
    },
    /// Its container was signalled and has not exited yet.
    Stopping {
        /// The PID of the container's main process.
        pid: u32,
        /// The start time.
        started_at: Timestamp,
        /// When the stop signal was sent.
        signalled_at: Timestamp,
        /// When SIGKILL was last sent, if ever.
        killed_at: Option<Timestamp>,
        /// The reason.
        reason: StopReason,
    },
    /// Its container has exited.
    Ended {
        /// The exit code; 128 + n if signal n killed it.
        exit_code: i32,
        /// Whether it was OOM-killed.
        is_out_of_memory: bool,
        /// The exit time.
        at: Timestamp,
        /// The reason for the stop, if one was requested.
        stopped_for: Option<StopReason>,
    },
    /// Its resources are being removed.
    Removing,
}

/// The reason for stopping a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StopReason {
    /// The leader requested the stop, or no longer assigns the task.
    Ordered,
    /// The node is partitioned from the quorum, and the task must not run twice.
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
    pub(super) fn may_stay_unhealthy(&self, assigned: &AssignedTask) -> bool {
        // An assignment is not sent again for a new status, so the session's own report counts too.
        let reported = self.reported.map(|reported| reported.state).unwrap_or_default();
        assigned.allows_slow_start && reported.max(assigned.status.state) < TaskState::Running
    }
}

impl Phase {
    /// Whether its container has or may soon have a process.
    pub const fn is_live(&self) -> bool {
        matches!(self, Self::Starting { .. } | Self::Running { .. } | Self::Stopping { .. })
    }
}
