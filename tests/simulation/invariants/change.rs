//! The changes that a log entry has made.

use std::{collections::BTreeSet, sync::Arc};

use bramble_cluster::{DesiredState, NodeId, Task, TaskState, Version};

/// A task's state before an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in super::super) struct TaskSnapshot {
    pub(in super::super) version: Version,
    pub(in super::super) state: TaskState,
    pub(in super::super) desired: DesiredState,
    pub(in super::super) node: Option<NodeId>,
}

/// The metadata of a committed entry.
#[derive(Debug, Default)]
pub(in super::super) struct CommitInfo {
    /// The nodes that had announced a shutdown when the leader planned.
    pub(in super::super) leaving: BTreeSet<NodeId>,
    /// The version that it was planned against, if it was planned.
    pub(in super::super) planned_at: Option<Version>,
    /// Whether all of its commands were accepted.
    pub(in super::super) is_fully_applied: bool,
}

/// A task that an entry has created or changed, with its previous state.
#[derive(Debug)]
pub(in super::super) struct Change<'a> {
    pub(in super::super) task: &'a Arc<Task>,
    pub(in super::super) previous: Option<TaskSnapshot>,
}
