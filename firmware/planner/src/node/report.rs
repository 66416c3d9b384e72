//! Reports task states that the cluster has not recorded yet.

use bramble_cluster::{
    AssignedTask, DesiredState, StatusReason, TaskReport, TaskState, TaskStatus, Timestamp,
};

use super::{Health, ObservedTask, Phase, PlanBuilder, REPORT_RETRY_DELAY, StopReason};
use crate::why::text::cause_suffix;

impl PlanBuilder<'_> {
    /// Plans an assigned task's report or its retry.
    pub(super) fn report(&mut self, assigned: &AssignedTask, task: &ObservedTask) {
        let Some(status) = status(assigned, task, self.now) else { return };
        let progress = (status.state, status.is_slow_start());
        if progress <= (assigned.status.state, assigned.status.is_slow_start()) {
            return;
        }
        let reported = task.reported.filter(|sent| (sent.state, sent.is_slow_start) == progress);
        let is_due = reported.is_none_or(|reported| {
            !reported.is_acknowledged && self.is_reached(reported.at + REPORT_RETRY_DELAY)
        });
        if is_due {
            // Retry unless the report is acknowledged by then.
            self.wake_at(self.now + REPORT_RETRY_DELAY);
            self.plan.reports.push(TaskReport { id: assigned.id, status });
        }
    }
}

/// A task's locally observed status; `None` if there is nothing to report.
fn status(assigned: &AssignedTask, task: &ObservedTask, now: Timestamp) -> Option<TaskStatus> {
    if assigned.status.state.is_terminal() {
        return None;
    }
    let plain = |state, since, message: &str| TaskStatus {
        state,
        since,
        message: message.into(),
        ..TaskStatus::default()
    };
    Some(match &task.phase {
        Phase::Nothing if assigned.desired != DesiredState::Running => {
            plain(TaskState::Shutdown, now, "stopped before it started")
        }
        Phase::Nothing if assigned.status.state >= TaskState::Starting => {
            let error = "its container was lost when the node restarted".into();
            TaskStatus { error, ..plain(TaskState::Shutdown, now, "lost") }
        }
        Phase::Nothing | Phase::Removing => return None,
        Phase::Preparing { since } | Phase::Prepared { since } => {
            plain(TaskState::Preparing, *since, "preparing")
        }
        Phase::Refused { error, at } => {
            TaskStatus { error: error.into(), ..plain(TaskState::Rejected, *at, "rejected") }
        }
        Phase::Starting { since } => plain(TaskState::Starting, *since, "starting"),
        Phase::Failed { error, at } => {
            TaskStatus { error: error.into(), ..plain(TaskState::Failed, *at, "failed") }
        }
        Phase::Running { pid, started_at } | Phase::Stopping { pid, started_at, .. } => {
            let waiting =
                || plain(TaskState::Starting, *started_at, "waiting for the health check to pass");
            let running = match &task.health {
                Health::Untested => plain(TaskState::Running, *started_at, "started"),
                // Later timers count from when it became healthy.
                Health::Healthy => plain(TaskState::Running, now, "started"),
                Health::Unhealthy { output } if task.may_stay_unhealthy(assigned) => {
                    let error = format!(
                        "still running, but its health check has never passed{}",
                        cause_suffix(output.trim())
                    );
                    TaskStatus { error: error.into(), ..waiting() }
                }
                // It has been reported as running, and is about to be stopped.
                Health::Unhealthy { .. } if assigned.allows_slow_start => return None,
                Health::Starting | Health::Unhealthy { .. } => waiting(),
            };
            TaskStatus { pid: Some(*pid), ..running }
        }
        Phase::Ended { exit_code, is_out_of_memory, at, stopped_for } => {
            let is_unhealthy = *stopped_for == Some(StopReason::Unhealthy);
            let is_stop_requested = assigned.desired != DesiredState::Running;
            let (state, message, error) = match &task.health {
                Health::Unhealthy { output } if is_unhealthy => {
                    let error = format!("unhealthy container: {}", output.trim());
                    (TaskState::Failed, "failed", error)
                }
                _ => exit_status(*exit_code, *is_out_of_memory, *stopped_for, is_stop_requested),
            };
            TaskStatus {
                error: error.into(),
                exit_code: Some(*exit_code),
                is_out_of_memory: *is_out_of_memory,
                reason: is_unhealthy.then_some(StatusReason::Unhealthy),
                ..plain(state, *at, message)
            }
        }
    })
}

/// Maps a container's exit to a task state. A stop initiated by the node is not a failure, and the
/// task is replaced regardless of its restart policy.
fn exit_status(
    exit_code: i32,
    is_out_of_memory: bool,
    stopped_for: Option<StopReason>,
    is_stop_requested: bool,
) -> (TaskState, &'static str, String) {
    match stopped_for {
        Some(StopReason::CutOff) => {
            let error = "stopped: its node lost contact with the quorum";
            (TaskState::Shutdown, "stopped", error.to_owned())
        }
        Some(StopReason::Unhealthy) => {
            (TaskState::Failed, "failed", "unhealthy container".to_owned())
        }
        Some(StopReason::Ordered) => (TaskState::Shutdown, "shutdown", String::new()),
        None if is_stop_requested => (TaskState::Shutdown, "shutdown", String::new()),
        None if exit_code == 0 => (TaskState::Complete, "finished", String::new()),
        None if is_out_of_memory => {
            let error = format!("task: out of memory, exit code {exit_code}");
            (TaskState::Failed, "failed", error)
        }
        None => (TaskState::Failed, "failed", format!("task: non-zero exit ({exit_code})")),
    }
}

/// Whether a task's error only repeats its exit code.
pub fn is_plain_exit(status: &TaskStatus) -> bool {
    status.state == TaskState::Failed
        && status.exit_code.is_some()
        && !status.is_out_of_memory
        && status.reason().is_none()
}
