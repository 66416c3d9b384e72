//! What a task or a rolling update waits for.

use std::collections::BTreeMap;

use bramble_cluster::{ClusterState, DesiredState, Task, TaskId, TaskState, Timestamp};

use crate::{heard::Heard, scheduler::Probe, view::View, volumes::location::Wait};

/// Why a task that shows an error has not started.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TaskWait {
    /// A normal step, such as a pull or the start of a dependency.
    Starting,
    /// Its data, its image or a dependency is unavailable.
    Blocked,
    /// No node can run it as it is specified.
    Unplaceable,
}

impl TaskWait {
    /// The identifier in JSON.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Starting => "starting",
            Self::Blocked => "blocked",
            Self::Unplaceable => "unplaceable",
        }
    }
}

/// A step that Docker's status objects have no field for. Every release stores it as the start of a
/// message, so these prefixes are part of the stored format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// The cluster holds updates.
    Held,
    /// An image is being pulled.
    Pulling,
    /// The pull for an update failed.
    PullFailed,
}

impl Step {
    /// The message for this step.
    pub fn encode(self, detail: &str) -> String {
        [self.prefix(), detail].concat()
    }

    /// The step in a message, and its detail. A rollback quotes the failed pull that caused it.
    pub fn decode(message: &str) -> Option<(Self, &str)> {
        let leading = |step: Self| Some((step, message.strip_prefix(step.prefix())?));
        let quoted = || Some((Self::PullFailed, message.split_once(Self::PullFailed.prefix())?.1));
        leading(Self::Held).or_else(|| leading(Self::Pulling)).or_else(quoted)
    }

    /// The step in a message.
    pub fn of(message: &str) -> Option<Self> {
        Self::decode(message).map(|(step, _)| step)
    }

    const fn prefix(self) -> &'static str {
        match self {
            Self::Held => "updates are on hold",
            Self::Pulling => "pulling ",
            Self::PullFailed => "failed to pull ",
        }
    }
}

/// The waits among `tasks`. The scheduler is asked again, so an obstacle that has just passed does
/// not count although the task still shows it.
pub fn of_tasks<'a>(
    state: &'a ClusterState,
    now: Timestamp,
    tasks: impl IntoIterator<Item = &'a Task>,
) -> BTreeMap<TaskId, TaskWait> {
    let (heard, mut waits) = (Heard::default(), BTreeMap::new());
    let mut probe = None;
    for task in tasks {
        let status = &task.status;
        if task.desired != DesiredState::Running
            || status.state >= TaskState::Starting
            || status.error.is_empty()
        {
            continue;
        }
        let wait = if task.node.is_none() {
            let new = || Probe::new(View::new(state, &heard, &BTreeMap::new(), now));
            match probe.get_or_insert_with(new).wait(task) {
                Some(Wait::Blocked(_)) => TaskWait::Unplaceable,
                Some(Wait::Outage(_)) => TaskWait::Blocked,
                _ => TaskWait::Starting,
            }
        } else if status.state < TaskState::Preparing
            || Step::of(&status.error) == Some(Step::Pulling)
        {
            TaskWait::Starting
        } else {
            TaskWait::Blocked
        };
        waits.insert(task.id, wait);
    }
    waits
}

/// The waits of all tasks.
pub fn of_cluster(state: &ClusterState, now: Timestamp) -> BTreeMap<TaskId, TaskWait> {
    of_tasks(state, now, state.tasks().values().map(AsRef::as_ref))
}
