//! A plan under construction.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use bramble_cluster::{
    ClockSteps, ClusterState, Command, DesiredState, Restarts, Service, ServiceId, Slot, Task,
    TaskCause, TaskId, Timestamp, limits,
};

use crate::plan::{Plan, Reason, Subject};

/// A plan under construction, with the results that later steps need.
#[derive(Debug)]
pub(crate) struct Draft<'a> {
    /// The planning time.
    pub(crate) now: Timestamp,
    /// The services with an action or a timer in this plan.
    pub(crate) unconverged: BTreeSet<ServiceId>,
    /// The number of wake-ups requested.
    timers: usize,
    commands: Vec<Command>,
    last: Vec<Command>,
    reasons: Vec<Reason>,
    wake_at: Option<Timestamp>,
    withdrawn: BTreeSet<TaskId>,
    requests: BTreeMap<(ServiceId, Slot), Request<'a>>,
    creations_left: usize,
    clock_steps: Arc<ClockSteps>,
}

/// A task that the orchestrator has requested and the scheduler must place.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Request<'a> {
    pub(crate) service: &'a Service,
    pub(crate) slot: Slot,
    pub(crate) cause: TaskCause,
    pub(crate) restarts: Restarts,
    /// Whether to create it only if it can be scheduled now.
    pub(crate) is_optional: bool,
}

impl<'a> Draft<'a> {
    pub(crate) fn new(state: &ClusterState, now: Timestamp) -> Self {
        Self {
            now,
            unconverged: BTreeSet::new(),
            timers: 0,
            clock_steps: Arc::clone(state.clock_steps()),
            commands: Vec::new(),
            last: Vec::new(),
            reasons: Vec::new(),
            wake_at: None,
            withdrawn: BTreeSet::new(),
            requests: BTreeMap::new(),
            creations_left: limits::TASKS.saturating_sub(state.tasks().len()),
        }
    }

    pub(crate) fn into_plan(mut self) -> Plan {
        self.commands.append(&mut self.last);
        Plan { commands: self.commands, voters: None, reasons: self.reasons, wake_at: self.wake_at }
    }

    /// Plans one service, and records whether that produced an action or a timer.
    pub(crate) fn plan_service(&mut self, service: ServiceId, plan: impl FnOnce(&mut Self)) {
        let size = |it: &Self| {
            it.commands.len() + it.last.len() + it.reasons.len() + it.requests.len() + it.timers
        };
        let before = size(self);
        plan(self);
        if size(self) != before {
            self.unconverged.insert(service);
        }
    }

    /// Whether the plan has no actions so far.
    pub(crate) fn is_empty(&self) -> bool {
        self.commands.is_empty() && self.last.is_empty() && self.requests.is_empty()
    }

    /// Whether the plan has reached the command limit of a log entry.
    pub(crate) fn is_full(&self) -> bool {
        self.commands.len() >= limits::COMMANDS
    }

    /// How many of a service's missing tasks fit in this plan. The next plan creates the rest.
    pub(crate) fn capacity_for(&mut self, missing: usize, service: ServiceId) -> usize {
        let capacity = limits::COMMANDS.saturating_sub(self.requests.len());
        if missing > capacity {
            self.unconverged.insert(service);
        }
        missing.min(capacity)
    }

    pub(crate) fn command(&mut self, command: Command) {
        self.commands.push(command);
    }

    /// Adds a command that changes an object's version, after all commands that expect the old
    /// version.
    pub(crate) fn last_command(&mut self, command: Command) {
        self.last.push(command);
    }

    pub(crate) fn reason(&mut self, subject: Subject, text: impl Into<String>) {
        self.reasons.push(Reason { subject, text: text.into() });
    }

    /// Requests another plan at `instant`, or immediately if that has passed.
    pub(crate) fn wake_at(&mut self, instant: Timestamp) {
        self.timers += 1;
        self.wake_at = Some(self.wake_at.map_or(instant, |earlier| earlier.min(instant)));
    }

    /// Whether `instant` has been reached. If not, schedules a wake-up for it.
    pub(crate) fn is_due(&mut self, instant: Timestamp) -> bool {
        if instant > self.now {
            self.wake_at(instant);
        }
        instant <= self.now
    }

    /// [`Self::is_due`] for a timeout, which does not count steps of the clock.
    pub(crate) fn has_elapsed(&mut self, start: Timestamp, timeout: Duration) -> bool {
        self.is_due(self.clock_steps.deadline(start, timeout))
    }

    /// Stops a task and keeps it as history, or removes it if it was never assigned.
    pub(crate) fn withdraw(&mut self, task: &Task) {
        self.set_desired(task, DesiredState::Shutdown);
    }

    /// Stops and removes a task.
    pub(crate) fn discard(&mut self, task: &Task) {
        if task.status.state.is_terminal() {
            self.remove_task(task);
        } else {
            self.set_desired(task, DesiredState::Remove);
        }
    }

    /// Removes a terminal or unassigned task.
    pub(crate) fn remove_task(&mut self, task: &Task) {
        if self.withdrawn.insert(task.id) {
            self.command(Command::RemoveTask { id: task.id });
        }
    }

    fn set_desired(&mut self, task: &Task, desired: DesiredState) {
        if task.node.is_none() {
            return self.remove_task(task);
        }
        if task.desired < desired && self.withdrawn.insert(task.id) {
            self.command(Command::SetDesiredState { id: task.id, desired });
        }
    }

    /// Whether this plan stops or removes the task.
    pub(crate) fn is_withdrawn(&self, id: TaskId) -> bool {
        self.withdrawn.contains(&id)
    }

    /// Whether a task still claims its slot, given this plan's changes so far.
    pub(crate) fn is_claim(&self, task: &Task) -> bool {
        task.desired == DesiredState::Running && !self.is_withdrawn(task.id)
    }

    /// Requests a task for a slot, even if it cannot be scheduled.
    pub(crate) fn fill(
        &mut self,
        service: &'a Service,
        slot: Slot,
        cause: TaskCause,
        restarts: Restarts,
    ) {
        self.request(Request { service, slot, cause, restarts, is_optional: false });
    }

    /// Requests a task for a slot. Only an optional request is replaced by a later one.
    pub(crate) fn request(&mut self, request: Request<'a>) {
        if request.service.stopped_slots.contains(&request.slot) {
            return;
        }
        let known = self.requests.entry((request.service.id, request.slot)).or_insert(request);
        if known.is_optional {
            *known = request;
        }
    }

    /// Whether this plan fills the slot.
    pub(crate) fn is_requested(&self, service: ServiceId, slot: Slot) -> bool {
        self.requests.get(&(service, slot)).is_some_and(|request| !request.is_optional)
    }

    pub(crate) fn take_requests(&mut self) -> Vec<Request<'a>> {
        std::mem::take(&mut self.requests).into_values().collect()
    }

    /// Whether another task may be created. Records the reason once if not.
    pub(crate) fn may_create(&mut self, service: ServiceId) -> bool {
        if self.creations_left == 0 {
            let text = format!("the cluster has reached its limit of {} tasks", limits::TASKS);
            self.reason(Subject::Service(service), text);
            return false;
        }
        self.creations_left -= 1;
        true
    }
}
