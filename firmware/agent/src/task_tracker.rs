//! Local task state, combined from the supervisor's container states and the agent's jobs. Does no
//! I/O; the planner sees it as [`Observed`].

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use bramble_cluster::{Assignment, ContainerId, TaskId, TaskReport, TaskSpec, Timestamp};
use bramble_containers::{ContainerState, Containers, Health as Verdict, HealthStatuses};
use bramble_planner::node::{Health, Observed, ObservedTask, Phase, Reported, StopReason};
use serde::{Deserialize, Serialize};

/// The containers of tasks. The agent ignores the supervisor's other containers.
pub(crate) type TaskContainers<'a> = BTreeMap<TaskId, &'a ContainerState>;

/// Selects the containers that belong to tasks.
pub(crate) fn tasks(containers: &Containers) -> TaskContainers<'_> {
    containers.values().filter_map(|it| Some((it.owner.task()?, &it.state))).collect()
}

/// The local state of all tasks.
#[derive(Debug, Default)]
pub(crate) struct TaskTracker {
    tasks: BTreeMap<TaskId, LocalTask>,
}

/// The task state that the supervisor does not track.
#[derive(Debug, Clone, Default)]
struct LocalTask {
    step: Step,
    stop: Option<Stop>,
    /// The grace period that a client chose for `stop`.
    requested_grace: Option<Duration>,
    reported: Option<Reported>,
    spec: Option<Arc<TaskSpec>>,
    /// The container's health status; after an exit, the last known one.
    health: Health,
    /// Whether the exited container's resources have been released.
    is_released: bool,
}

/// The agent's current operation on a task, or its result.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) enum Step {
    /// No operation is in progress, or the supervisor tracks the container.
    #[default]
    None,
    /// The root file system is being created.
    Preparing { since: Timestamp },
    /// The task is ready to start.
    Prepared { since: Timestamp },
    /// Preparation failed.
    Refused { error: String, at: Timestamp },
    /// The start request was sent to the supervisor.
    Starting { since: Timestamp },
    /// The supervisor failed to start the container.
    Failed { error: String, at: Timestamp },
    /// The task is being removed.
    Removing,
}

/// A task that failed without a container, so the supervisor has no record of it.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct FailedStart {
    id: TaskId,
    was_prepared: bool,
    error: String,
    at: Timestamp,
}

/// A requested stop.
#[derive(Debug, Clone, Copy)]
struct Stop {
    signalled_at: Timestamp,
    killed_at: Option<Timestamp>,
    reason: StopReason,
}

impl TaskTracker {
    /// Restores the failed starts that the previous daemon saved.
    pub(crate) fn restore(failed_starts: Vec<FailedStart>) -> Self {
        let mut tracker = Self::default();
        for FailedStart { id, was_prepared, error, at } in failed_starts {
            let step =
                if was_prepared { Step::Failed { error, at } } else { Step::Refused { error, at } };
            tracker.set(id, step);
        }
        tracker
    }

    /// The failed starts to save for [`Self::restore`].
    pub(crate) fn failed_starts(&self) -> Vec<FailedStart> {
        let failed_start = |(id, task): (&TaskId, &LocalTask)| match &task.step {
            Step::Refused { error, at } | Step::Failed { error, at } => {
                let was_prepared = matches!(task.step, Step::Failed { .. });
                Some(FailedStart { id: *id, was_prepared, error: error.clone(), at: *at })
            }
            _ => None,
        };
        self.tasks.iter().filter_map(failed_start).collect()
    }

    /// Records the specs of assigned tasks, and drops tasks that are neither assigned nor present.
    pub(crate) fn record_assignment(
        &mut self,
        assignment: &Assignment,
        containers: &TaskContainers<'_>,
    ) {
        for task in &assignment.tasks {
            self.tasks.entry(task.id).or_default().spec = Some(Arc::clone(&task.spec));
        }
        let assigned: BTreeSet<TaskId> = assignment.tasks.iter().map(|task| task.id).collect();
        self.tasks.retain(|id, task| {
            assigned.contains(id) || containers.contains_key(id) || task.step != Step::None
        });
    }

    /// Records the health status of running containers. A container without a status yet may still
    /// have a health check.
    pub(crate) fn record_health(
        &mut self,
        containers: &TaskContainers<'_>,
        health_statuses: &HealthStatuses,
    ) {
        let is_running = |state: &ContainerState| matches!(state, ContainerState::Running { .. });
        for (id, _) in containers.iter().filter(|(_, state)| is_running(state)) {
            let health = health_statuses.get(&ContainerId::from(*id));
            self.tasks.entry(*id).or_default().health = match health.map(|it| it.health) {
                Some(Verdict::Untested) => Health::Untested,
                Some(Verdict::Healthy) => Health::Healthy,
                None | Some(Verdict::Starting) => Health::Starting,
                Some(Verdict::Unhealthy) => {
                    let last = health.and_then(|it| it.probes.back());
                    Health::Unhealthy {
                        output: last.map(|it| it.output.clone()).unwrap_or_default(),
                    }
                }
            };
        }
    }

    /// Builds the planner's input. `node_time` converts the supervisor's timestamps.
    pub(crate) fn observed(
        &self,
        containers: &TaskContainers<'_>,
        confirmed_at: Option<Timestamp>,
        node_time: impl Fn(Timestamp) -> Timestamp,
    ) -> Observed {
        let ids: BTreeSet<TaskId> = self.tasks.keys().chain(containers.keys()).copied().collect();
        let default_task = LocalTask::default();
        let observe = |id: TaskId| {
            let task = self.tasks.get(&id).unwrap_or(&default_task);
            let state = containers.get(&id).copied();
            let phase = phase(task, state, &node_time);
            let (reported, health, spec) = (task.reported, task.health.clone(), task.spec.clone());
            (
                id,
                ObservedTask {
                    phase,
                    reported,
                    health,
                    spec,
                    requested_grace: task.requested_grace,
                },
            )
        };
        Observed { tasks: ids.into_iter().map(observe).collect(), confirmed_at }
    }

    pub(crate) fn set(&mut self, id: TaskId, step: Step) {
        self.tasks.entry(id).or_default().step = step;
    }

    pub(crate) fn step(&self, id: TaskId) -> &Step {
        self.tasks.get(&id).map_or(&Step::None, |task| &task.step)
    }

    /// Records that a task's container was sent the stop signal.
    pub(crate) fn record_signal(&mut self, id: TaskId, reason: StopReason, now: Timestamp) {
        let stop = Stop { signalled_at: now, killed_at: None, reason };
        self.tasks.entry(id).or_default().stop.get_or_insert(stop);
    }

    /// Records the grace period that a client chose for a task's stop.
    pub(crate) fn record_requested_grace(&mut self, id: TaskId, grace: Option<Duration>) {
        self.tasks.entry(id).or_default().requested_grace = grace;
    }

    /// Records that a task's container was killed.
    pub(crate) fn record_kill(&mut self, id: TaskId, reason: StopReason, now: Timestamp) {
        self.record_signal(id, reason, now);
        if let Some(stop) = self.tasks.get_mut(&id).and_then(|task| task.stop.as_mut()) {
            stop.killed_at = Some(now);
        }
    }

    /// When a task's container was last killed.
    pub(crate) fn killed_at(&self, id: TaskId) -> Option<Timestamp> {
        self.tasks.get(&id)?.stop?.killed_at
    }

    /// Drops the state of a removed task.
    pub(crate) fn remove(&mut self, id: TaskId) {
        self.tasks.remove(&id);
    }

    /// Marks a report as acknowledged, because the outbox guarantees its delivery.
    pub(crate) fn reported(&mut self, report: &TaskReport, now: Timestamp) {
        let (state, is_slow_start) = (report.status.state, report.status.is_slow_start());
        let reported = Reported { state, is_slow_start, at: now, is_acknowledged: true };
        self.tasks.entry(report.id).or_default().reported = Some(reported);
    }

    /// Resets the reported states, so that a new session's assignment determines what to report.
    pub(crate) fn reset_reports(&mut self) {
        self.tasks.values_mut().for_each(|task| task.reported = None);
    }

    /// The tasks whose containers have exited since the last call. Their resources can be released,
    /// except for the logs.
    pub(crate) fn take_newly_exited(&mut self, containers: &TaskContainers<'_>) -> Vec<TaskId> {
        let mut exited = Vec::new();
        for (id, state) in containers {
            let has_exited =
                matches!(state, ContainerState::Exited(_) | ContainerState::NotStarted { .. });
            let task = self.tasks.entry(*id).or_default();
            if has_exited && !task.is_released && task.step != Step::Removing {
                task.is_released = true;
                exited.push(*id);
            }
        }
        exited
    }
}

/// A task's phase. Removal takes precedence, then the supervisor's container state, then the
/// agent's own step.
fn phase(
    task: &LocalTask,
    container: Option<&ContainerState>,
    node_time: impl Fn(Timestamp) -> Timestamp,
) -> Phase {
    if task.step == Step::Removing {
        return Phase::Removing;
    }
    match (container, &task.step) {
        (Some(ContainerState::Starting), Step::Starting { since }) => {
            Phase::Starting { since: *since }
        }
        (Some(ContainerState::Starting), _) => Phase::Starting { since: Timestamp::default() },
        (Some(ContainerState::Running { pid, since }), _) => {
            let (pid, started_at) = (*pid, node_time(*since));
            match task.stop {
                Some(Stop { signalled_at, killed_at, reason }) => {
                    Phase::Stopping { pid, started_at, signalled_at, killed_at, reason }
                }
                None => Phase::Running { pid, started_at },
            }
        }
        (Some(ContainerState::Exited(exit)), _) => Phase::Ended {
            exit_code: exit.code,
            is_out_of_memory: exit.is_out_of_memory,
            at: node_time(exit.at),
            stopped_for: task.stop.map(|stop| stop.reason),
        },
        (Some(ContainerState::NotStarted { reason, at }), _) => {
            Phase::Failed { error: reason.clone(), at: node_time(*at) }
        }
        (None, step) => match step.clone() {
            Step::None => Phase::Nothing,
            Step::Preparing { since } => Phase::Preparing { since },
            Step::Prepared { since } => Phase::Prepared { since },
            Step::Refused { error, at } => Phase::Refused { error, at },
            Step::Starting { since } => Phase::Starting { since },
            Step::Failed { error, at } => Phase::Failed { error, at },
            Step::Removing => Phase::Removing,
        },
    }
}

#[cfg(test)]
mod tests;
