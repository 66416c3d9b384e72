//! Applies the restart policy to exited tasks.

use std::time::Duration;

use bramble_cluster::{
    RestartCondition, RestartPolicy, Restarts, Service, Task, TaskCause, TaskState, Timestamp,
};

use crate::{
    draft::Draft,
    timing::{GOOD_RUN, RESTART_FIRST, RESTART_MAX, STABLE_RUN},
};

/// Replaces an exited task according to its restart policy. The task keeps its claim until then, or
/// permanently if it is not restarted.
pub(super) fn reconcile<'a>(service: &'a Service, task: &'a Task, draft: &mut Draft<'a>) {
    let Some((at, restarts)) = after(task) else { return };
    if draft.is_due(at) {
        draft.withdraw(task);
        draft.fill(service, task.slot, TaskCause::Restarted, restarts);
    }
}

/// Whether an exited task will be replaced.
pub(super) fn is_retried(task: &Task) -> bool {
    after(task).is_some()
}

/// When an exited task will be replaced; `None` if never.
pub(crate) fn next_at(task: &Task) -> Option<Timestamp> {
    after(task).map(|(at, _)| at)
}

/// When an exited task is replaced, and the inherited counters; `None` if it is not.
fn after(task: &Task) -> Option<(Timestamp, Restarts)> {
    let policy = &task.spec.restart;
    let ended = task.status.since;
    match task.status.state {
        // The node failed, not the task.
        TaskState::Orphaned => return Some((ended, task.restarts)),
        // The node stopped it because of a partition or a shutdown.
        TaskState::Shutdown => {}
        TaskState::Complete if policy.condition != RestartCondition::Any => return None,
        _ if policy.condition == RestartCondition::None => return None,
        _ => {}
    }
    // A power cut or a partition does not count as a restart attempt.
    let is_attempt = task.status.state != TaskState::Shutdown;
    let mut restarts = if is_attempt { count(task, policy)? } else { task.restarts };
    let run = task.started_at.map_or(Duration::ZERO, |started| ended.since(started));
    if run >= GOOD_RUN {
        restarts.in_a_row = 0;
    }
    // Without a window, this time only dates the current series of failures.
    if run >= STABLE_RUN && policy.window.is_none_or(|window| window.is_zero()) {
        restarts.window_since = ended;
    }
    let delay = policy.delay.unwrap_or_else(|| back_off(restarts.in_a_row));
    restarts.in_a_row = restarts.in_a_row.saturating_add(1);
    Some((ended + delay, restarts))
}

/// Counts a restart in the policy's window; `None` if the attempts are exhausted.
///
/// A window starts at its first restart. After it expires, the next restart starts a new one.
fn count(task: &Task, policy: &RestartPolicy) -> Option<Restarts> {
    let mut restarts = task.restarts;
    let ended = task.status.since;
    let is_over = policy
        .window
        .is_some_and(|window| !window.is_zero() && ended.since(restarts.window_since) > window);
    if restarts.in_window == 0 || is_over {
        restarts.in_window = 0;
        restarts.window_since = ended;
    }
    if policy.max_attempts != 0 && restarts.in_window >= policy.max_attempts {
        return None;
    }
    restarts.in_window += 1;
    Some(restarts)
}

/// The backoff after a number of consecutive early exits.
fn back_off(in_a_row: u32) -> Duration {
    RESTART_FIRST.saturating_mul(1u32.checked_shl(in_a_row).unwrap_or(u32::MAX)).min(RESTART_MAX)
}

#[cfg(test)]
mod tests;
