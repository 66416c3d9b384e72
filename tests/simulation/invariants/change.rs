//! What an entry of the log has changed.

use std::{collections::BTreeSet, sync::Arc};

use bramble_cluster::{DesiredState, NodeId, Task, TaskState, Version};

/// A task's state before an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in super::super) struct Past {
    pub(in super::super) version: Version,
    pub(in super::super) state: TaskState,
    pub(in super::super) desired: DesiredState,
    pub(in super::super) node: Option<NodeId>,
}

/// What is known of an entry besides its commands.
#[derive(Debug, Default)]
pub(in super::super) struct Committed {
    /// The nodes that had announced a shutdown when the leader planned.
    pub(in super::super) leaving: BTreeSet<NodeId>,
    /// The version that it was planned against, if it was planned.
    pub(in super::super) planned_at: Option<Version>,
    /// Whether none of it was rejected.
    pub(in super::super) is_whole: bool,
}

/// A task that an entry has created or changed, and what was true of it before.
#[derive(Debug)]
pub(in super::super) struct Change<'a> {
    pub(in super::super) task: &'a Arc<Task>,
    pub(in super::super) past: Option<Past>,
}
