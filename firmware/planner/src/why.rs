//! Why something is where it is, waits or has failed, in plain words.
//!
//! Most of it follows from the state as it is now. What was decided for reasons that are gone by now, the
//! leader remembers as [`Decision`]s.

mod board;
mod service;
mod task;
pub(crate) mod words;

use std::time::Duration;

use bramble_cluster::{ClusterState, NodeId, Slot, Task, TaskCause, Timestamp};

pub use self::{board::why_board, service::why_service, task::why_task};
use crate::plan::{Reason, Subject};

/// How long after a board was lost its tasks have places elsewhere.
const SOON: Duration = Duration::from_secs(5);

/// Why something is as it is.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Explanation {
    /// What people call it: `web`, `web.2`, `pi-1`.
    pub name: String,
    /// The answer, in one sentence.
    pub answer: String,
    /// Whether it is as people want it.
    pub is_fine: bool,
    /// What the answer follows from, the most telling first.
    pub facts: Vec<Fact>,
}

/// Something that an answer follows from.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Fact {
    /// The task or the board that it is about.
    pub about: String,
    /// What is so, without its subject: `is drained`.
    pub text: String,
}

/// What the leader decided, and why.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Decision {
    /// When.
    pub at: Timestamp,
    /// Why.
    pub reason: Reason,
}

impl Decision {
    /// Whether it helps to explain something. What became of a task concerns the board that it left, too.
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

    /// Whether what became of a node made a task leave it.
    fn has_moved(&self, task: &Task, node: NodeId, state: &ClusterState) -> bool {
        task.cause == TaskCause::Moved
            && self.at <= task.created_at
            && task.created_at.since(self.at) < SOON
            && before(state, task).is_some_and(|before| before.node == Some(node))
    }
}

/// The tasks of a service, or the one itself.
fn tasks(state: &ClusterState, subject: Subject) -> impl Iterator<Item = &Task> {
    let (service, task) = match subject {
        Subject::Service(service) => (Some(service), None),
        Subject::Task(task) => (None, state.task(task)),
        _ => (None, None),
    };
    let of_service = service.into_iter().flat_map(|service| state.tasks_of(service));
    of_service.map(AsRef::as_ref).chain(task)
}

/// What people call a task: `web.2`, or `web` if each board has one.
fn called(task: &Task) -> String {
    match task.slot {
        Slot::Replica(number) => format!("{}.{number}", task.service_name),
        Slot::Node(_) => task.service_name.clone(),
    }
}

/// The task that had the slot before, if it is still remembered.
fn before<'a>(state: &'a ClusterState, task: &Task) -> Option<&'a Task> {
    let earlier = state.tasks_in(task.service, task.slot).filter(|it| it.created < task.created);
    earlier.max_by_key(|it| it.created).map(AsRef::as_ref)
}

fn fact(about: impl Into<String>, text: impl Into<String>) -> Fact {
    Fact { about: about.into(), text: text.into() }
}

#[cfg(test)]
mod tests;
