//! Decides whether the current revision of a stack has converged or failed.
//!
//! A service that only waits, for its node, its image or another service, has not failed. A failed
//! revision still succeeds if its services come up later without being edited.

use std::time::Duration;

use bramble_cluster::{
    ClusterState, Command, DesiredState, Feature, NodeState, RevisionOutcome, SCHEDULE_LABEL,
    Service, ServiceMode, Stack, Task, TaskState, Timestamp, UpdateState, Version,
    operation::Operation,
};

use crate::{
    draft::Draft,
    health::crash_loop,
    orchestrator::{restart, update::is_in_progress},
    timing::BACKOFF_RESET_AFTER,
    volumes::handover,
    waits::{self, TaskWait},
    why::text::cause_suffix,
};

/// How long a task must run before it counts.
const STEADY: Duration = Duration::from_secs(1);
/// How long a service may keep failing, as programs do until their database is up.
const FAILURE_TIMEOUT: Duration = Duration::from_secs(60);
/// The number of consecutive exits from which that timeout applies.
const FAILURES: usize = 3;

/// The progress of a task, service or stack. The overall verdict is the maximum over its parts.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Verdict {
    Converged,
    /// The text is the reason, if there is a particular one.
    Waiting(String),
    /// It may still recover.
    Failing(String),
    Failed(String),
}

/// Evaluates one deployment.
pub(crate) struct Judge<'a> {
    pub(crate) state: &'a ClusterState,
    pub(crate) now: Timestamp,
    /// The deployment's entry and time.
    pub(crate) deployed: (Version, Timestamp),
    /// Whether the tasks of a new service must outlast its update's monitoring period.
    pub(crate) monitors: bool,
    /// The instants at which the verdict can change by itself.
    pub(crate) deadlines: Vec<Timestamp>,
}

/// Whether the leader is still evaluating the current revision of a stack.
pub fn is_open(state: &ClusterState, stack: &Stack) -> bool {
    stack.revisions.last().is_some_and(|current| current.outcome != RevisionOutcome::Succeeded)
        && !state.is_stack_changed_since(&stack.name, stack.version)
        && state.supports(Feature::Rollbacks)
}

/// Marks a revision as failed if it is about to be replaced while its services are failing.
pub fn closing_command(state: &ClusterState, name: &str, now: Timestamp) -> Option<Command> {
    let stack = state.stacks().get(name)?;
    match Judge::of_open(state, stack, now)?.stack(name) {
        Verdict::Failing(reason) | Verdict::Failed(reason) => {
            Some(command(stack, RevisionOutcome::Failed(reason)))
        }
        Verdict::Converged | Verdict::Waiting(_) => None,
    }
}

/// Records the outcomes of the revisions that no operation watches.
pub(crate) fn record_outcomes(state: &ClusterState, draft: &mut Draft<'_>) {
    for stack in state.stacks().values() {
        let Some(mut judge) = Judge::of_open(state, stack, draft.now) else { continue };
        if state
            .operations()
            .filter_map(Operation::active_rollback)
            .any(|work| work.stack == stack.name)
        {
            continue;
        }
        let has_failed = stack.revisions.last().is_some_and(|current| current.has_failed());
        match judge.stack(&stack.name) {
            Verdict::Converged => draft.last_command(command(stack, RevisionOutcome::Succeeded)),
            Verdict::Failed(reason) if !has_failed => {
                draft.last_command(command(stack, RevisionOutcome::Failed(reason)))
            }
            _ => judge.deadlines.into_iter().for_each(|deadline| draft.wake_at(deadline)),
        }
    }
}

fn command(stack: &Stack, outcome: RevisionOutcome) -> Command {
    Command::SetRevisionOutcome { name: stack.name.clone(), version: stack.version, outcome }
}

impl<'a> Judge<'a> {
    fn of_open(state: &'a ClusterState, stack: &Stack, now: Timestamp) -> Option<Self> {
        let current = stack.revisions.last().filter(|_| is_open(state, stack))?;
        let deployed = (stack.version, current.created_at);
        Some(Self { state, now, deployed, monitors: current.has_failed(), deadlines: Vec::new() })
    }

    pub(crate) fn stack(&mut self, name: &str) -> Verdict {
        // A new global service has no tasks to wait for until the leader has planned once.
        let (state, least) = (self.state, self.after(self.deployed.1, STEADY));
        state.services_of(name).map(|service| self.service(service)).fold(least, Ord::max)
    }

    fn service(&mut self, service: &Service) -> Verdict {
        let (state, name) = (self.state, &service.spec.name);
        if let Some(update) = &service.update_status {
            if service.is_reverted_since(self.deployed.0) {
                return Verdict::Failed(format!(
                    "service {name} was rolled back{}",
                    cause_suffix(&update.message)
                ));
            }
            if matches!(update.state, UpdateState::Paused | UpdateState::RollbackPaused) {
                return Verdict::Failed(format!(
                    "service {name} is paused{}",
                    cause_suffix(&update.message)
                ));
            }
        }
        if service.spec.labels.contains_key(SCHEDULE_LABEL) {
            return Verdict::Converged;
        }
        let replaces_tasks = is_in_progress(service) || service.spec.mode.is_job();
        let claims = state.tasks_of(service.id).filter(|task| {
            task.desired == DesiredState::Running
                && (!replaces_tasks || task.spec_version == service.spec_version)
        });
        let waits = waits::of_tasks(state, self.now, state.tasks_of(service.id).map(AsRef::as_ref));
        let mut verdicts: Vec<_> =
            claims.map(|task| self.task(service, task, waits.get(&task.id).copied())).collect();
        let desired = match service.spec.mode {
            ServiceMode::Replicated { replicas: count }
            | ServiceMode::ReplicatedJob { completions: count, .. } => count,
            ServiceMode::GlobalJob => 1,
            ServiceMode::Global => 0,
        };
        if let Some(update) = service.update_status.as_ref().filter(|_| is_in_progress(service)) {
            verdicts.push(Verdict::Waiting(format!("service {name}: {}", update.message)));
        } else if verdicts.len() < desired as usize {
            verdicts.push(Verdict::Waiting(String::new()));
        }
        verdicts.into_iter().fold(Verdict::Converged, Ord::max)
    }

    fn task(&mut self, service: &Service, task: &Task, wait: Option<TaskWait>) -> Verdict {
        let (name, status) = (&service.spec.name, &task.status);
        let failure =
            || format!("service {name} failed to converge{}", cause_suffix(&status.error));
        let waiting = |reason: &str| match reason {
            "" => Verdict::Waiting(String::new()),
            _ => Verdict::Waiting(format!("service {name}: {reason}")),
        };
        let node = task.node.and_then(|node| self.state.node(node));
        let is_periodic = task.spec.restart.delay.is_some_and(|delay| delay >= BACKOFF_RESET_AFTER);
        match status.state {
            TaskState::Complete if is_periodic || restart::next_at(task).is_none() => {
                Verdict::Converged
            }
            _ if node.is_some_and(|node| node.status.state == NodeState::Down) => {
                if service.spec.mode.is_global() {
                    Verdict::Converged
                } else {
                    waiting("its node is down")
                }
            }
            TaskState::Complete | TaskState::Failed | TaskState::Rejected => {
                match self.has_given_up(service, task) {
                    true => Verdict::Failed(failure()),
                    false => Verdict::Failing(failure()),
                }
            }
            TaskState::Running if !service.spec.mode.is_job() => {
                let monitor =
                    if self.monitors { service.spec.update.monitor } else { Duration::ZERO };
                let steady = if task.restarts.in_a_row > 0 { BACKOFF_RESET_AFTER } else { STEADY };
                if crash_loop(self.state, self.now, task).is_some() {
                    return self.after(self.now, BACKOFF_RESET_AFTER);
                }
                self.after(task.started_at.unwrap_or(status.since), steady.max(monitor))
            }
            _ if status.is_slow_start() || wait == Some(TaskWait::Unplaceable) => {
                match self.is_due(task.updated_at.max(self.deployed.1), FAILURE_TIMEOUT) {
                    true => Verdict::Failed(failure()),
                    false => Verdict::Failing(failure()),
                }
            }
            _ => waiting(
                handover::explain_wait(self.state, task).as_deref().unwrap_or(&status.error),
            ),
        }
    }

    /// Whether the slot of a task that has exited is not expected to recover.
    fn has_given_up(&mut self, service: &Service, task: &Task) -> bool {
        if restart::next_at(task).is_none() {
            // During an update, its failure action decides.
            return !is_in_progress(service);
        }
        let looped = crash_loop(self.state, self.now, task).map_or(0, |found| found.exits);
        let first_exit =
            task.spec.restart.window.map_or(task.restarts.window_since, |_| self.deployed.1);
        looped.max(task.restarts.in_a_row as usize + 1) >= FAILURES
            && self.is_due(first_exit.max(self.deployed.1), FAILURE_TIMEOUT)
    }

    fn after(&mut self, start: Timestamp, timeout: Duration) -> Verdict {
        if self.is_due(start, timeout) {
            Verdict::Converged
        } else {
            Verdict::Waiting(String::new())
        }
    }

    fn is_due(&mut self, start: Timestamp, timeout: Duration) -> bool {
        let instant = self.state.clock_steps().deadline(start, timeout);
        self.deadlines.extend((instant > self.now).then_some(instant));
        instant <= self.now
    }
}
