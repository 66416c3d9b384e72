//! Applies the restart policy to exited tasks.

use std::time::Duration;

use bramble_cluster::{
    RestartCondition, RestartPolicy, Restarts, Service, Task, TaskCause, TaskState, Timestamp,
};

use crate::{
    draft::Draft,
    timing::{BACKOFF_RESET_AFTER, RESTART_MAX, RESTART_MIN, STABLE_RUN},
};

/// Replaces an exited task according to its restart policy. The task keeps its claim until then, or
/// permanently if it is not restarted.
pub(super) fn reconcile<'a>(service: &'a Service, task: &'a Task, draft: &mut Draft<'a>) {
    let Some((at, restarts)) = next_restart(task) else { return };
    if draft.is_due(at) {
        draft.withdraw(task);
        draft.fill(service, task.slot, TaskCause::Restarted, restarts);
    }
}

/// Whether an exited task will be replaced.
pub(super) fn is_retried(task: &Task) -> bool {
    next_restart(task).is_some()
}

/// When an exited task will be replaced; `None` if never.
pub(crate) fn next_at(task: &Task) -> Option<Timestamp> {
    next_restart(task).map(|(at, _)| at)
}

/// When an exited task is replaced, and the inherited counters; `None` if it is not.
fn next_restart(task: &Task) -> Option<(Timestamp, Restarts)> {
    let policy = &task.spec.restart;
    let ended_at = task.status.since;
    match task.status.state {
        // The node failed, not the task.
        TaskState::Orphaned => return Some((ended_at, task.restarts)),
        // The node stopped it because of a partition or a shutdown.
        TaskState::Shutdown => {}
        TaskState::Complete if policy.condition != RestartCondition::Any => return None,
        _ if policy.condition == RestartCondition::None => return None,
        _ => {}
    }
    // A power cut or a partition does not count as a restart attempt.
    let is_attempt = task.status.state != TaskState::Shutdown;
    let mut restarts = if is_attempt { count_attempt(task, policy)? } else { task.restarts };
    let run = task.started_at.map_or(Duration::ZERO, |started| ended_at.since(started));
    if run >= BACKOFF_RESET_AFTER {
        restarts.in_a_row = 0;
    }
    // Without a window, this time only dates the current series of failures.
    if run >= STABLE_RUN && policy.window.is_none_or(|window| window.is_zero()) {
        restarts.window_since = ended_at;
    }
    let delay = policy.delay.unwrap_or_else(|| back_off(restarts.in_a_row));
    restarts.in_a_row = restarts.in_a_row.saturating_add(1);
    Some((ended_at + delay, restarts))
}

/// Counts a restart in the policy's window; `None` if the attempts are exhausted.
///
/// A window starts at its first restart. After it expires, the next restart starts a new one.
fn count_attempt(task: &Task, policy: &RestartPolicy) -> Option<Restarts> {
    let mut restarts = task.restarts;
    let ended_at = task.status.since;
    let has_expired = policy
        .window
        .is_some_and(|window| !window.is_zero() && ended_at.since(restarts.window_since) > window);
    if restarts.in_window == 0 || has_expired {
        restarts.in_window = 0;
        restarts.window_since = ended_at;
    }
    if policy.max_attempts != 0 && restarts.in_window >= policy.max_attempts {
        return None;
    }
    restarts.in_window += 1;
    Some(restarts)
}

/// The backoff after a number of consecutive early exits.
fn back_off(early_exits: u32) -> Duration {
    RESTART_MIN.saturating_mul(1u32.checked_shl(early_exits).unwrap_or(u32::MAX)).min(RESTART_MAX)
}

#[cfg(test)]
mod tests;
