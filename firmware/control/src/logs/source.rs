//! The tasks of a requested log, and their nodes.

use bramble_cluster::{ClusterState, NodeId, ServiceId, Task, TaskId, TaskState};

/// A task that has a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Source {
    /// Its service.
    pub service: ServiceId,
    /// Its ID.
    pub task: TaskId,
    /// The node on which it runs or ran.
    pub node: NodeId,
}

/// The subject of a log request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Subject {
    /// All tasks of a service, including future ones.
    Service(ServiceId),
    /// One task.
    Task(TaskId),
}

impl Subject {
    /// The tasks that have a log now.
    pub(super) fn sources(self, state: &ClusterState) -> Vec<Source> {
        match self {
            Self::Service(service) => {
                state.tasks_of(service).filter_map(|task| source(task)).collect()
            }
            Self::Task(task) => state.task(task).and_then(source).into_iter().collect(),
        }
    }

    /// Whether it still exists, so that more lines may come.
    pub(super) fn exists(self, state: &ClusterState) -> bool {
        match self {
            Self::Service(service) => state.service(service).is_some(),
            Self::Task(task) => state.task(task).is_some(),
        }
    }
}

/// A task has a log once its container was started.
fn source(task: &Task) -> Option<Source> {
    let has_run = task.started_at.is_some() || task.status.state >= TaskState::Running;
    let node = task.node.filter(|_| has_run)?;
    Some(Source { service: task.service, task: task.id, node })
}
