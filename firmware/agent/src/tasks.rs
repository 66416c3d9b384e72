//! Reconciles this node's tasks and reports their status.

use std::{sync::Arc, time::Duration};

use bramble_cluster::{Assignment, NetworkMap, TaskId, Timestamp};
use bramble_containers::{Containers, HealthStatuses};
use bramble_planner::node::{KILL_RETRY_DELAY, NodeAction, NodePlan};
use tokio::{sync::watch, time::Instant};

use crate::{
    assignment::{AssignmentSnapshot, AssignmentState},
    cold_start::Starter,
    error::AgentError,
    jobs::{FinishedJob, Jobs, Outcome},
    outbox::Outbox,
    reconciler::{Reconcile, Step as Round},
    secrets_and_configs,
    stop_requests::StopOptions,
    task_tracker::{Step, TaskTracker, tasks},
};

/// The delay before the stop signal, so that every node can stop routing connections to the task.
const DRAIN_DELAY: Duration = Duration::from_millis(100);

/// The task reconciler.
pub(crate) struct Tasks {
    assignments: AssignmentState,
    current: watch::Receiver<AssignmentSnapshot>,
    containers: watch::Receiver<Containers>,
    health_statuses: watch::Receiver<HealthStatuses>,
    outbox: Outbox,
    tracker: TaskTracker,
    jobs: Jobs,
    starter: Starter,
    map: watch::Receiver<Arc<NetworkMap>>,
    /// The session in which tasks were last reported.
    session: u64,
    /// The assignment that was last applied.
    applied: Option<Arc<Assignment>>,
}

impl Tasks {
    /// Resumes from the state that an earlier daemon left. Links are adopted before this returns, so
    /// that the mesh's first rules include them.
    pub(crate) fn resume(
        assignments: AssignmentState,
        (containers, health_statuses): (
            watch::Receiver<Containers>,
            watch::Receiver<HealthStatuses>,
        ),
        outbox: Outbox,
        jobs: Jobs,
        starter: Starter,
    ) -> impl Future<Output = Self> {
        let current = assignments.subscribe();
        let assignment =
            starter.assignment().unwrap_or_else(|| Arc::clone(&current.borrow().assignment));
        jobs.adopt(&assignment);
        async move {
            jobs.clean(&assignment).await;
            Self {
                map: assignments.map(),
                tracker: TaskTracker::restore(assignments.failed_starts()),
                assignments,
                current,
                containers,
                health_statuses,
                outbox,
                jobs,
                starter,
                session: 0,
                applied: None,
            }
        }
    }

    /// Observes the current state and plans the next actions.
    fn plan(&mut self) -> NodePlan {
        // A confirmation vouches only for an assignment that is read after it.
        self.current.mark_unchanged();
        let confirmed_at = self.assignments.confirmed_at();
        let current = self.current.borrow().clone();
        let containers = Arc::clone(&self.containers.borrow_and_update());
        let containers = tasks(&containers);
        if current.session != self.session {
            self.session = current.session;
            self.tracker.reset_reports();
        }
        let saved = self.starter.assignment().filter(|_| confirmed_at.is_none());
        let assignment = saved.unwrap_or_else(|| Arc::clone(&current.assignment));
        if self.applied.as_ref().is_none_or(|applied| !Arc::ptr_eq(applied, &assignment)) {
            self.tracker.record_assignment(&assignment, &containers);
            let ids: std::collections::BTreeSet<_> =
                assignment.tasks.iter().map(|task| task.id).collect();
            self.outbox.retain(|id| ids.contains(&id));
            self.applied = Some(Arc::clone(&assignment));
        }
        self.tracker.record_health(&containers, &self.health_statuses.borrow_and_update());
        for id in self.tracker.take_newly_exited(&containers) {
            self.jobs.release(id);
        }
        let now = self.assignments.now();
        let offset = self.assignments.system_clock();
        let node_time = |at: Timestamp| offset.node_time(at);
        let observed = self.tracker.observed(&containers, confirmed_at, node_time);
        self.starter.plan(&current, &observed, now)
    }

    /// Starts the plan's actions and queues its reports. Returns whether it had actions.
    fn apply_plan(&mut self, plan: NodePlan) -> bool {
        let now = self.assignments.now();
        let has_actions = !plan.actions.is_empty();
        for action in plan.actions {
            self.start_action(action, now);
        }
        for report in plan.reports {
            self.tracker.reported(&report, now);
            self.outbox.put(report, std::time::Instant::now());
        }
        has_actions
    }

    fn start_action(&mut self, action: NodeAction, now: Timestamp) {
        match action {
            NodeAction::Prepare(id) => {
                let Some(applied) = &self.applied else { return };
                let Some(task) = applied.tasks.iter().find(|task| task.id == id) else { return };
                // Secrets and configs are missing just after a daemon start, or while the leader
                // cannot read them.
                if let Some(objects) =
                    secrets_and_configs::needed(task, &applied.secrets_and_configs)
                {
                    self.tracker.set(id, Step::Preparing { since: now });
                    self.jobs.prepare(task.clone(), objects);
                }
            }
            NodeAction::Start(id) => {
                self.tracker.set(id, Step::Starting { since: now });
                self.jobs.start(id);
            }
            // The supervisor knows the signal, and enforces the grace period even without the
            // daemon.
            NodeAction::Signal { id, reason, .. } => {
                self.tracker.record_signal(id, reason, now);
                let delay = if self.receives_traffic(id) { DRAIN_DELAY } else { Duration::ZERO };
                let options = self.jobs.stop_requests.take(id);
                self.tracker.record_requested_grace(id, options.grace);
                self.jobs.stop(id, delay, options);
            }
            NodeAction::Kill { id, reason } => {
                let is_due =
                    self.tracker.killed_at(id).is_none_or(|at| now >= at + KILL_RETRY_DELAY);
                if is_due {
                    self.tracker.record_kill(id, reason, now);
                    let at_once = StopOptions { signal: None, grace: Some(Duration::ZERO) };
                    self.jobs.stop(id, Duration::ZERO, at_once);
                }
            }
            NodeAction::Remove(id) => {
                self.tracker.set(id, Step::Removing);
                self.jobs.remove(id);
            }
        }
    }

    /// Whether clients reach the task by its service's ports or address.
    fn receives_traffic(&self, id: TaskId) -> bool {
        let applied = self.applied.as_ref().map(|applied| applied.tasks.as_slice());
        let task = applied.unwrap_or_default().iter().find(|task| task.id == id);
        let map = self.map.borrow();
        let endpoint = task.and_then(|task| map.endpoints.get(&task.service));
        endpoint.is_some_and(|it| !it.ports.is_empty() || !it.addresses.is_empty())
    }

    fn record_failure(&mut self, id: TaskId, step: Step) {
        self.tracker.set(id, step);
        self.assignments.save_failed_starts(&self.tracker.failed_starts());
    }

    fn handle_finished_job(&mut self, job: FinishedJob) {
        let FinishedJob { id, outcome } = job;
        let at = self.assignments.now();
        let is_preparing = matches!(self.tracker.step(id), Step::Preparing { .. });
        let is_starting = matches!(self.tracker.step(id), Step::Starting { .. });
        match outcome {
            Outcome::Prepared(Ok(())) if is_preparing => {
                self.tracker.set(id, Step::Prepared { since: at });
            }
            Outcome::Prepared(Err(error)) if is_preparing => {
                tracing::info!(%id, error, "failed to prepare task");
                self.record_failure(id, Step::Refused { error, at });
            }
            // From here on, the supervisor tracks the state.
            Outcome::Started(Ok(())) if is_starting => self.tracker.set(id, Step::None),
            Outcome::Started(Err(error)) if is_starting => {
                tracing::info!(%id, error, "failed to start task");
                self.record_failure(id, Step::Failed { error, at });
            }
            Outcome::Removed => self.tracker.remove(id),
            Outcome::Prepared(_) | Outcome::Started(_) | Outcome::NoFollowUp => {}
        }
    }
}

impl Reconcile for Tasks {
    fn step(&mut self) -> Round {
        let plan = self.plan();
        let (now, min_delay) = (self.assignments.now(), Duration::from_millis(1));
        let wake_at = plan.wake_at.map(|at| Instant::now() + at.since(now).max(min_delay));
        Round { started_actions: self.apply_plan(plan), wake_at }
    }

    async fn changed(&mut self) -> Result<(), AgentError> {
        tokio::select! {
            changed = self.current.changed() => changed.map_err(|_| AgentError::ComponentExited)?,
            changed = self.containers.changed() => changed.map_err(|_| AgentError::SupervisorGone)?,
            changed = self.health_statuses.changed() => {
                changed.map_err(|_| AgentError::SupervisorGone)?;
            }
            changed = self.starter.changed() => changed?,
            job = self.jobs.next() => self.handle_finished_job(job),
        }
        // Handle all other finished jobs in the same round.
        while let Some(job) = self.jobs.try_next() {
            self.handle_finished_job(job);
        }
        Ok(())
    }
}
