//! Human-readable explanations of placements, waits and failures.
//!
//! Most derive from the current state. The leader keeps past reasons as [`Decision`]s.

mod node;
mod service;
mod task;
pub(crate) mod text;

use std::time::Duration;

use bramble_cluster::{ClusterState, NodeId, Slot, Task, TaskCause, Timestamp};

pub use self::{node::why_node, service::why_service, task::why_task};
use crate::plan::{Reason, Subject};

/// The window after a node's failure in which task moves are attributed to it.
const ATTRIBUTION_WINDOW: Duration = Duration::from_secs(5);

/// An explanation of an object's state.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Explanation {
    /// The display name: `web`, `web.2`, `pi-1`.
    pub name: String,
    /// The answer, in one sentence.
    pub answer: String,
    /// Whether the object is in its desired state.
    pub is_fine: bool,
    /// The supporting facts, most relevant first.
    pub facts: Vec<Fact>,
}

/// A fact that supports an explanation.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Fact {
    /// The task or the node that it is about.
    pub about: String,
    /// The statement without its subject: `is drained`.
    pub text: String,
}

/// A decision of the leader, with its reason.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Decision {
    /// The time of the decision.
    pub at: Timestamp,
    /// The reason.
    pub reason: Reason,
}

impl Decision {
    /// Whether it is relevant to a subject. A task's move also concerns the node that it left.
    pub fn concerns(&self, subject: Subject, state: &ClusterState) -> bool {
        if self.reason.subject == subject {
            return true;
        }
        if let Subject::Node(node) = self.reason.subject {
            let mut tasks = tasks(state, subject);
            return tasks.any(|task| self.has_moved(task, node, state));
        }
        let Subject::Task(id) = self.reason.subject else { return false };
        let Some(task) = state.task(id) else { return false };
        match subject {
            Subject::Service(service) => task.service == service,
            Subject::Node(node) => {
                let before = before(state, task).and_then(|task| task.node);
                task.node == Some(node) || before == Some(node)
            }
            Subject::Task(other) => {
                let other = state.task(other);
                other.is_some_and(|it| (it.service, it.slot) == (task.service, task.slot))
            }
            Subject::Cluster => false,
        }
    }

    /// Whether this decision about a node caused a task to leave it.
    fn has_moved(&self, task: &Task, node: NodeId, state: &ClusterState) -> bool {
        task.cause == TaskCause::Moved
            && self.at <= task.created_at
            && task.created_at.since(self.at) < ATTRIBUTION_WINDOW
            && before(state, task).is_some_and(|before| before.node == Some(node))
    }
}

/// A subject's tasks: all tasks of a service, or the task itself.
fn tasks(state: &ClusterState, subject: Subject) -> impl Iterator<Item = &Task> {
    let (service, task) = match subject {
        Subject::Service(service) => (Some(service), None),
        Subject::Task(task) => (None, state.task(task)),
        _ => (None, None),
    };
    let of_service = service.into_iter().flat_map(|service| state.tasks_of(service));
    of_service.map(AsRef::as_ref).chain(task)
}

/// A task's display name: `web.2`, or `web` for a global service.
fn display_name(task: &Task) -> String {
    match task.slot {
        Slot::Replica(number) => format!("{}.{number}", task.service_name),
        Slot::Node(_) => task.service_name.clone(),
    }
}

/// The slot's previous task, if it is still in the history.
pub(crate) fn before<'a>(state: &'a ClusterState, task: &Task) -> Option<&'a Task> {
    let earlier = state.tasks_in(task.service, task.slot).filter(|it| it.created < task.created);
    earlier.max_by_key(|it| it.created).map(AsRef::as_ref)
}

fn fact(about: impl Into<String>, text: impl Into<String>) -> Fact {
    Fact { about: about.into(), text: text.into() }
}

#[cfg(test)]
mod tests;
