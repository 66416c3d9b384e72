//! Classifies the reasons why tasks wait.

use std::collections::BTreeMap;

use bramble_cluster::{
    ClusterState, DesiredState, StatusReason, Task, TaskId, TaskState, Timestamp,
};

use crate::{scheduler::Probe, session_view::SessionView, view::View, volumes::location::Wait};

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

/// The waits among `tasks`. The scheduler is run again, so an obstacle that has just passed does
/// not count although the task still shows it.
pub fn of_tasks<'a>(
    state: &'a ClusterState,
    now: Timestamp,
    tasks: impl IntoIterator<Item = &'a Task>,
) -> BTreeMap<TaskId, TaskWait> {
    let (sessions, mut waits) = (SessionView::default(), BTreeMap::new());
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
            let new = || Probe::new(View::new(state, &sessions, &BTreeMap::new(), now));
            match probe.get_or_insert_with(new).wait(task) {
                Some(Wait::Blocked(_) | Wait::Address(_)) => TaskWait::Unplaceable,
                Some(Wait::Outage(_)) => TaskWait::Blocked,
                _ => TaskWait::Starting,
            }
        } else if status.state < TaskState::Preparing
            || status.reason() == Some(StatusReason::Pulling)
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
