//! Reconciles this node's tasks and reports their status.

use std::{sync::Arc, time::Duration};

use bramble_cluster::{Assignment, NetworkMap, TaskId, Timestamp};
use bramble_containers::{Containers, HealthStatuses};
use bramble_planner::node::{KILL_RETRY_DELAY, NodeAction, NodePlan};
use tokio::{sync::watch, time::Instant};

use crate::{
    cold_start::Starter,
    error::AgentError,
    jobs::{Done, Jobs, Outcome},
    orders::{Current, Orders},
    outbox::Outbox,
    reconciler::{Reconcile, Step as Round},
    secrets_and_configs,
    work::{Step, Work, tasks},
};

/// The delay before the stop signal, so that every node can stop routing connections to the task.
const DRAIN_DELAY: Duration = Duration::from_millis(100);

/// The task reconciler.
pub(crate) struct Tasks {
    orders: Orders,
    current: watch::Receiver<Current>,
    containers: watch::Receiver<Containers>,
    health_statuses: watch::Receiver<HealthStatuses>,
    outbox: Outbox,
    work: Work,
    jobs: Jobs,
    starter: Starter,
    map: watch::Receiver<Arc<NetworkMap>>,
    /// The session in which tasks were last reported.
    session: u64,
    /// The assignment that was last applied.
    known: Option<Arc<Assignment>>,
}

impl Tasks {
    /// Resumes from the state that an earlier daemon left. Links are adopted before this returns, so
    /// that the mesh's first rules include them.
    pub(crate) fn take_over(
        orders: Orders,
        (containers, health_statuses): (
            watch::Receiver<Containers>,
            watch::Receiver<HealthStatuses>,
        ),
        outbox: Outbox,
        jobs: Jobs,
        starter: Starter,
    ) -> impl Future<Output = Self> {
        let current = orders.subscribe();
        let assignment =
            starter.assignment().unwrap_or_else(|| Arc::clone(&current.borrow().assignment));
        jobs.adopt(&assignment);
        async move {
            jobs.clean(&assignment).await;
            Self {
                map: orders.map(),
                work: Work::after(orders.refusals()),
                orders,
                current,
                containers,
                health_statuses,
                outbox,
                jobs,
                starter,
                session: 0,
                known: None,
            }
        }
    }

    /// Observes the current state and plans the next actions.
    fn plan(&mut self) -> NodePlan {
        // A confirmation vouches only for an assignment that is read after it.
        self.current.mark_unchanged();
        let confirmed_at = self.orders.confirmed_at();
        let current = self.current.borrow().clone();
        let containers = Arc::clone(&self.containers.borrow_and_update());
        let containers = tasks(&containers);
        if current.session != self.session {
            self.session = current.session;
            self.work.forget_reports();
        }
        let saved = self.starter.assignment().filter(|_| confirmed_at.is_none());
        let assignment = saved.unwrap_or_else(|| Arc::clone(&current.assignment));
        if self.known.as_ref().is_none_or(|known| !Arc::ptr_eq(known, &assignment)) {
            self.work.record_assignment(&assignment, &containers);
            let ids: std::collections::BTreeSet<_> =
                assignment.tasks.iter().map(|task| task.id).collect();
            self.outbox.retain(|id| ids.contains(&id));
            self.known = Some(Arc::clone(&assignment));
        }
        self.work.record_health(&containers, &self.health_statuses.borrow_and_update());
        for id in self.work.newly_ended(&containers) {
            self.jobs.release(id);
        }
        let now = self.orders.now();
        let offset = self.orders.system_clock();
        let node_time = |at: Timestamp| offset.node_time(at);
        let observed = self.work.observed(&containers, confirmed_at, node_time);
        self.starter.plan(&current, &observed, now)
    }

    /// Starts the plan's actions and queues its reports. Returns whether it had actions.
    fn carry_out(&mut self, plan: NodePlan) -> bool {
        let now = self.orders.now();
        let has_actions = !plan.actions.is_empty();
        for action in plan.actions {
            self.begin(action, now);
        }
        for report in plan.reports {
            self.work.reported(&report, now);
            self.outbox.put(report, std::time::Instant::now());
        }
        has_actions
    }

    fn begin(&mut self, action: NodeAction, now: Timestamp) {
        match action {
            NodeAction::Prepare(id) => {
                let Some(known) = &self.known else { return };
                let Some(task) = known.tasks.iter().find(|task| task.id == id) else { return };
                // Secrets and configs are missing just after a daemon start, or while the leader
                // cannot read them.
                if let Some(objects) = secrets_and_configs::needed(task, &known.secrets_and_configs)
                {
                    self.work.set(id, Step::Preparing { since: now });
                    self.jobs.prepare(task.clone(), objects);
                }
            }
            NodeAction::Start(id) => {
                self.work.set(id, Step::Starting { since: now });
                self.jobs.start(id);
            }
            // The supervisor knows the signal, and enforces the grace period even without the
            // daemon.
            NodeAction::Signal { id, reason, .. } => {
                self.work.signalled(id, reason, now);
                let pause = if self.is_reached(id) { DRAIN_DELAY } else { Duration::ZERO };
                self.jobs.stop(id, pause, None);
            }
            NodeAction::Kill { id, reason } => {
                let is_due = self.work.killed_at(id).is_none_or(|at| now >= at + KILL_RETRY_DELAY);
                if is_due {
                    self.work.killed(id, reason, now);
                    self.jobs.stop(id, Duration::ZERO, Some(Duration::ZERO));
                }
            }
            NodeAction::Remove(id) => {
                self.work.set(id, Step::Removing);
                self.jobs.remove(id);
            }
        }
    }

    /// Whether clients reach the task by its service's ports or address.
    fn is_reached(&self, id: TaskId) -> bool {
        let known = self.known.as_ref().map(|known| known.tasks.as_slice());
        let task = known.unwrap_or_default().iter().find(|task| task.id == id);
        let map = self.map.borrow();
        let endpoint = task.and_then(|task| map.endpoints.get(&task.service));
        endpoint.is_some_and(|it| !it.ports.is_empty() || !it.addresses.is_empty())
    }

    fn give_up(&mut self, id: TaskId, step: Step) {
        self.work.set(id, step);
        self.orders.save_refusals(&self.work.refusals());
    }

    fn done(&mut self, done: Done) {
        let Done { id, outcome } = done;
        let at = self.orders.now();
        let is_preparing = matches!(self.work.step(id), Step::Preparing { .. });
        let is_starting = matches!(self.work.step(id), Step::Starting { .. });
        match outcome {
            Outcome::Prepared(Ok(())) if is_preparing => {
                self.work.set(id, Step::Prepared { since: at });
            }
            Outcome::Prepared(Err(error)) if is_preparing => {
                tracing::info!(%id, error, "failed to prepare task");
                self.give_up(id, Step::Refused { error, at });
            }
            // From here on, the supervisor tracks the state.
            Outcome::Started(Ok(())) if is_starting => self.work.set(id, Step::None),
            Outcome::Started(Err(error)) if is_starting => {
                tracing::info!(%id, error, "failed to start task");
                self.give_up(id, Step::Failed { error, at });
            }
            Outcome::Removed => self.work.removed(id),
            Outcome::Prepared(_) | Outcome::Started(_) | Outcome::Nothing => {}
        }
    }
}

impl Reconcile for Tasks {
    fn step(&mut self) -> Round {
        let plan = self.plan();
        let (now, soonest) = (self.orders.now(), Duration::from_millis(1));
        let wake_at = plan.wake_at.map(|at| Instant::now() + at.since(now).max(soonest));
        Round { has_begun: self.carry_out(plan), wake_at }
    }

    async fn changed(&mut self) -> Result<(), AgentError> {
        tokio::select! {
            changed = self.current.changed() => changed.map_err(|_| AgentError::Ended)?,
            changed = self.containers.changed() => changed.map_err(|_| AgentError::SupervisorGone)?,
            changed = self.health_statuses.changed() => {
                changed.map_err(|_| AgentError::SupervisorGone)?;
            }
            changed = self.starter.changed() => changed?,
            done = self.jobs.next() => self.done(done),
        }
        // Handle all other finished jobs in the same round.
        while let Some(done) = self.jobs.try_next() {
            self.done(done);
        }
        Ok(())
    }
}
