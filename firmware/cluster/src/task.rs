//! Tasks: one run of a service's container on one node.

use std::{ops::Deref, sync::Arc};

use arcstr::{ArcStr, literal};
use serde::{Deserialize, Serialize};

use crate::{
    Address, NodeId, ServiceId, StatusReason, TaskId, TaskSpec, Timestamp, Version, limits,
};

/// One run of a service's container on one node. It dereferences to its [`Origin`].
///
/// A manager keeps thousands, so this holds only what differs from task to task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Task {
    /// The task's ID.
    pub id: TaskId,
    /// Its immutable fields.
    pub origin: Arc<Origin>,
    /// The entry that last changed it.
    pub version: Version,
    /// When it was last changed.
    pub updated_at: Timestamp,
    /// Its replica slot.
    pub slot: Slot,
    /// Its node, once scheduled.
    pub node: Option<NodeId>,
    /// The desired state. Written only by the orchestrator.
    pub desired: DesiredState,
    /// The observed status. Written by its node, or by the planner until it has one.
    pub status: TaskStatus,
    /// When its container first ran; `None` until then.
    pub started_at: Option<Timestamp>,
    /// Its addresses, allocated when it is assigned and released when it becomes terminal.
    pub addresses: Box<[Address]>,
}

/// A task's immutable fields, shared by identical tasks from one entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Origin {
    /// The entry that created the task; orders the tasks of a slot.
    pub created: Version,
    /// The creation time.
    pub created_at: Timestamp,
    /// The service's ID.
    pub service: ServiceId,
    /// The service's name when the task was created; the service may be removed before its tasks.
    pub service_name: String,
    /// The version of the service spec that it runs.
    pub spec_version: Version,
    /// The service's task spec at the time of creation.
    pub spec: Arc<TaskSpec>,
    /// Why it was created.
    pub cause: TaskCause,
    /// The restart counters inherited from the slot's earlier tasks.
    pub restarts: Restarts,
}

impl Origin {
    /// Reuses `cached` if it is equal; otherwise caches this origin there.
    pub(crate) fn shared(self, cached: &mut Option<Arc<Self>>) -> Arc<Self> {
        let same = cached.take().filter(|cached| **cached == self);
        Arc::clone(cached.insert(same.unwrap_or_else(|| Arc::new(self))))
    }
}

impl Deref for Task {
    type Target = Origin;

    fn deref(&self) -> &Origin {
        &self.origin
    }
}

impl Task {
    /// Whether it is assigned and not terminal, and so holds resources.
    pub fn is_alive(&self) -> bool {
        self.node.is_some() && !self.status.state.is_terminal()
    }
}

/// Why a task was created.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum TaskCause {
    /// Its slot is new.
    #[default]
    Created,
    /// The slot's previous task exited.
    Restarted,
    /// The service's specification changed.
    Updated,
    /// The previous task's node was lost, was drained, left or no longer meets the constraints.
    Moved,
    /// The slot was rebalanced to a less loaded node.
    Balanced,
}

/// A slot's restart counters. Each task passes them to its successor, so backoff survives a leader
/// change.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restarts {
    /// The number of consecutive early exits.
    pub in_a_row: u32,
    /// The number of restarts in the restart policy's current window.
    pub in_window: u64,
    /// When that window began.
    pub window_since: Timestamp,
}

/// A task's position in its service. At most one task of a slot should run at a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Slot {
    /// The n-th replica, counted from 1.
    Replica(u32),
    /// The one task of a global service on this node.
    Node(NodeId),
}

impl Slot {
    /// A number that differs between the slots of a service, for [`TaskId::derive`].
    pub const fn number(self) -> u128 {
        match self {
            Self::Replica(number) => number as u128,
            Self::Node(node) => node.bits(),
        }
    }
}

/// A task's life cycle state. It only advances, in this order.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub enum TaskState {
    /// Created by the orchestrator.
    #[default]
    New,
    /// Waiting to be scheduled.
    Pending,
    /// Assigned to a node by the scheduler.
    Assigned,
    /// The node is fetching its image and creating its root file system.
    Preparing,
    /// The node is starting its container.
    Starting,
    /// Its container is running.
    Running,
    /// Its container exited with status 0.
    Complete,
    /// Its container was stopped on request.
    Shutdown,
    /// Its container failed.
    Failed,
    /// The node could not run it.
    Rejected,
    /// Its node was removed or is considered permanently lost.
    Orphaned,
}

impl TaskState {
    /// Whether the state is final.
    pub fn is_terminal(self) -> bool {
        self >= Self::Complete
    }
}

/// A task's desired state. It only advances, in this order.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub enum DesiredState {
    /// The task should be running, or run to completion.
    #[default]
    Running,
    /// The task should stop and be kept as history.
    Shutdown,
    /// The task should stop and be deleted.
    Remove,
}

/// A task's observed status.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskStatus {
    /// The state.
    pub state: TaskState,
    /// When it entered this state.
    pub since: Timestamp,
    /// A human-readable message ("started", "preparing").
    pub message: ArcStr,
    /// The error, or the reason why the task is waiting; otherwise empty.
    pub error: ArcStr,
    /// The container's exit code, once it has exited; 128 + n if signal n killed it.
    pub exit_code: Option<i32>,
    /// Whether it was OOM-killed.
    pub is_out_of_memory: bool,
    /// The host PID of the container's main process, while it runs.
    pub pid: Option<u32>,
    /// The stored reason. Read it with [`Self::reason()`].
    pub reason: Option<StatusReason>,
}

impl TaskStatus {
    /// Whether the container runs on although its health check has used up its retries without ever
    /// passing. No other status of a starting task has an error.
    pub fn is_slow_start(&self) -> bool {
        self.state == TaskState::Starting && !self.error.is_empty()
    }

    pub(crate) fn set_error(&mut self, error: &str) {
        (self.error, self.reason) = (intern_message(error), None);
    }
}

/// Truncates a task message to the limit. Common messages are interned.
pub(crate) fn intern_message(text: &str) -> ArcStr {
    static COMMON_MESSAGES: [ArcStr; 4] =
        [literal!("started"), literal!("shutdown"), literal!("finished"), literal!("failed")];
    let interned = COMMON_MESSAGES.iter().find(|interned| *interned == text).cloned();
    interned.unwrap_or_else(|| limits::truncated(text).into())
}
