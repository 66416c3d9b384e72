//! Recognizes a slot whose tasks keep exiting.

use std::{cmp::Reverse, time::Duration};

use bramble_cluster::{ClusterState, DesiredState, Task, TaskCause, TaskState, Timestamp};

use crate::{
    node::is_plain_exit,
    orchestrator::restart,
    timing::{BACKOFF_RESET_AFTER, STABLE_RUN},
    why::text::cause_suffix,
};

/// The number of consecutive crashes that make a loop.
pub(crate) const CRASHES_MIN: usize = 3;

/// A slot whose tasks keep exiting.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CrashLoop {
    /// The number of consecutive exits.
    pub exits: usize,
    /// The last exit code, unless the cluster keeps no task history.
    pub exit_code: Option<i32>,
    /// How long a task must run to end the loop.
    pub(crate) recovery: Duration,
    pub(crate) text: String,
}

/// The crash loop of a slot's current task. The loop ends once that task has run twice as
/// long as its predecessors, so it stays visible just after a restart.
pub(crate) fn crash_loop(state: &ClusterState, now: Timestamp, task: &Task) -> Option<CrashLoop> {
    if task.cause != TaskCause::Restarted || task.desired != DesiredState::Running {
        return None;
    }
    let has_ended = task.status.state.is_terminal();
    if has_ended && restart::next_at(task).is_none() {
        return None;
    }
    let (crashes, is_complete) = recent_crashes(state, task);
    // The task history is limited. The back-off counter is not, but it covers only short runs.
    let counter = match is_complete || is_periodic(task) {
        true => 0,
        false => usize::try_from(task.restarts.in_a_row).ok()? + usize::from(has_ended),
    };
    let count = counter.max(crashes.len());
    let longest = crashes.iter().map(|it| run_time(it, it.status.since)).max().unwrap_or_default();
    let recovery = BACKOFF_RESET_AFTER.max(longest * 2);
    let has_recovered = !has_ended && run_time(task, now) >= recovery;
    if count < CRASHES_MIN || has_recovered {
        return None;
    }
    let bound = if !is_complete && counter < count { "at least " } else { "" };
    let exit = crashes.first().map(|it| last_exit(it)).unwrap_or_default();
    let text = format!("is in a crash loop: {bound}{count} exits in a row{exit}");
    Some(CrashLoop {
        exits: count,
        exit_code: crashes.first().and_then(|it| it.status.exit_code),
        recovery,
        text,
    })
}

/// How a task ended, as the end of a sentence.
pub(super) fn last_exit(task: &Task) -> String {
    let error = cause_suffix(&task.status.error);
    match task.status.exit_code {
        Some(code) if is_plain_exit(&task.status) => format!(", last exit code {code}"),
        Some(code) => format!(", last exit code {code}{error}"),
        None => error,
    }
}

/// The consecutive crashes up to a task, latest first, and whether the history has all of them.
fn recent_crashes<'a>(state: &'a ClusterState, task: &Task) -> (Vec<&'a Task>, bool) {
    let mut ended: Vec<&Task> =
        state.tasks_in(task.service, task.slot).map(AsRef::as_ref).collect();
    ended.retain(|it| it.created <= task.created && it.status.state.is_terminal());
    ended.sort_by_key(|it| Reverse(it.created));
    let mut crashes = Vec::new();
    for task in ended {
        if !has_crashed(task) {
            return (crashes, true);
        }
        crashes.push(task);
        if task.cause != TaskCause::Restarted {
            return (crashes, true);
        }
    }
    (crashes, false)
}

pub(crate) fn has_crashed(task: &Task) -> bool {
    let run = run_time(task, task.status.since);
    match task.status.state {
        // Without an exit code, the container never started or was lost with its node.
        TaskState::Failed => task.status.exit_code.is_some() && run < STABLE_RUN,
        TaskState::Complete => run < BACKOFF_RESET_AFTER && !is_periodic(task),
        _ => false,
    }
}

/// A long restart delay is a common way to run a short command repeatedly.
fn is_periodic(task: &Task) -> bool {
    task.spec.restart.delay.is_some_and(|delay| delay >= BACKOFF_RESET_AFTER)
}

pub(crate) fn run_time(task: &Task, until: Timestamp) -> Duration {
    task.started_at.map_or(Duration::ZERO, |started| until.since(started))
}
