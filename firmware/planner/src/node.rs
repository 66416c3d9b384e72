//! Plans a node's task actions ([`plan_node`]) and orders its assignments ([`is_newer`]).
//!
//! The agent observes ([`Observed`]), calls [`plan_node`], executes the [`NodePlan`] and sends its
//! reports to the leader. It repeats on every change and at [`NodePlan::wake_at`].
//!
//! Before the first call, the agent must adopt the previous daemon's running and exited containers:
//! anything missing from [`Observed`] counts as gone. It must record each sent report in
//! [`ObservedTask::reported`], or the report is planned again immediately.
//!
//! # Rules
//! - **Level-triggered.** The plan depends on the assignment, the observations and the time. Work
//!   in progress must appear in [`Observed`] (as [`Phase::Preparing`], [`Phase::Starting`],
//!   [`Phase::Stopping`] or [`Phase::Removing`]) before the next call, or it is planned again.
//! - **One step per task and call.** At most one action and one report for each.
//! - **A task runs once.** A container lost to a power cut has ended, and the orchestrator replaces
//!   its task.
//! - **States only move forward.** A state that the cluster has already reached is not reported.
//! - **Unassigned tasks are stopped and removed**, once a quorum has confirmed the assignment.
//!   Before the first assignment (generation 0), the desired state is unknown and nothing is
//!   touched.
//! - **Exited containers stay** until their task leaves the assignment, to keep their logs.
//! - **A task with a health check** is starting until it is healthy. If it becomes unhealthy it is
//!   stopped, fails and is replaced.
//! - **A withheld task** does not start. If it already has, it keeps running and reporting.
//! - **A task with data** does not start while a container with data runs unknown to the leader.
//! - **A node that boots without a quorum** follows [`ColdStart`], which wraps these rules.
//! - **A node partitioned from the quorum** starts nothing. It signals its `on_partition: stop`
//!   tasks at [`timing::CUT_OFF_AFTER`] and kills them at [`timing::CUT_OFF_KILL_AFTER`], before
//!   the leader may start them elsewhere ([`timing::DOWN_AFTER`]).
//!
//! [`timing::CUT_OFF_AFTER`]: crate::timing::CUT_OFF_AFTER
//! [`timing::CUT_OFF_KILL_AFTER`]: crate::timing::CUT_OFF_KILL_AFTER
//! [`timing::DOWN_AFTER`]: crate::timing::DOWN_AFTER

mod cold_start;
mod observed;
mod report;
mod step;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use bramble_cluster::{Assignment, Generation, TaskId, TaskReport, Timestamp};

pub use self::cold_start::{COLD_START_AFTER, ColdStart};
pub use self::observed::{Health, Observed, ObservedTask, Phase, Reported, StopReason};
pub use self::report::is_plain_exit;

/// The default time between the stop signal and SIGKILL.
pub const GRACE_PERIOD_DEFAULT: Duration = Duration::from_secs(10);

/// SIGKILL is repeated if the container has not exited after this long.
pub const KILL_RETRY_DELAY: Duration = Duration::from_secs(1);

/// A report that was not acknowledged for this long is sent again.
pub const REPORT_RETRY_DELAY: Duration = Duration::from_secs(1);

/// A node's next actions and reports.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodePlan {
    /// The actions, at most one per task, sorted by ID.
    pub actions: Vec<NodeAction>,
    /// The reports for the leader, at most one per task, sorted by ID.
    pub reports: Vec<TaskReport>,
    /// When to plan again if nothing changes first.
    pub wake_at: Option<Timestamp>,
}

/// An action on one task's container. The agent starts it without waiting for completion.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NodeAction {
    /// Fetch the image and create the root file system. Leads to [`Phase::Preparing`], then
    /// [`Phase::Prepared`] or [`Phase::Refused`].
    Prepare(TaskId),
    /// Create the container and start its process. Leads to [`Phase::Starting`], then
    /// [`Phase::Running`] or [`Phase::Failed`].
    Start(TaskId),
    /// Send the stop signal. Leads to [`Phase::Stopping`].
    Signal {
        /// The task's ID.
        id: TaskId,
        /// The spec's stop signal, as a name or number. Empty selects the image's, or else SIGTERM.
        signal: String,
        /// The reason.
        reason: StopReason,
    },
    /// Kill the container. Leads to [`Phase::Stopping`] with `killed_at`. If the container is still
    /// starting, this cancels the start, and the phase stays until the outcome is known.
    Kill {
        /// The task's ID.
        id: TaskId,
        /// The reason to record in [`Phase::Stopping`], unless a stop was already requested.
        reason: StopReason,
    },
    /// Cancel a preparation, or remove the container, file system and log. Leads to
    /// [`Phase::Removing`], then [`Phase::Nothing`].
    Remove(TaskId),
}

impl NodeAction {
    /// The task's ID.
    pub const fn id(&self) -> TaskId {
        match self {
            Self::Prepare(id) | Self::Start(id) | Self::Remove(id) => *id,
            Self::Signal { id, .. } | Self::Kill { id, .. } => *id,
        }
    }
}

/// Whether the `offered` assignment may replace the `current` one.
///
/// Older ones come from deposed leaders or were reordered, and are rejected. An equal one may carry
/// newer addresses of image holders.
pub fn is_newer(offered: Generation, current: Generation) -> bool {
    offered >= current
}

/// Plans a node's next actions and reports, by the rules in the module documentation.
pub fn plan_node(assignment: &Assignment, observed: &Observed, now: Timestamp) -> NodePlan {
    let is_assigned = assignment.generation != Generation::default();
    let assigned_tasks: BTreeMap<_, _> =
        assignment.tasks.iter().map(|task| (task.id, task)).collect();
    let has_stray_writer = observed.tasks.iter().any(|(id, task)| {
        task.phase.is_live()
            && assigned_tasks.get(id).is_none_or(|assigned| assigned.status.state.is_terminal())
            && task.spec.as_ref().is_none_or(|spec| spec.writes_data())
    });
    let mut builder = PlanBuilder { observed, now, has_stray_writer, plan: NodePlan::default() };
    let empty = ObservedTask::default();

    for id in assigned_tasks.keys().chain(observed.tasks.keys()).copied().collect::<BTreeSet<_>>() {
        let task = observed.tasks.get(&id).unwrap_or(&empty);
        let assigned = assigned_tasks.get(&id).copied();
        if is_assigned {
            builder.step(id, assigned, task);
        } else {
            builder.stop_if_cut_off(id, task.spec.as_deref(), &task.phase);
        }
        if let Some(assigned) = assigned {
            builder.report(assigned, task);
        }
    }
    builder.plan
}

/// A plan under construction.
struct PlanBuilder<'a> {
    observed: &'a Observed,
    now: Timestamp,
    /// Whether a container that may have data runs although the leader counts it as gone.
    has_stray_writer: bool,
    plan: NodePlan,
}

impl PlanBuilder<'_> {
    fn act(&mut self, action: NodeAction) {
        self.plan.actions.push(action);
    }

    /// Whether `instant` has been reached. If not, schedules a wake-up for it.
    fn is_reached(&mut self, instant: Timestamp) -> bool {
        let is_reached = self.now >= instant;
        if !is_reached {
            self.wake_at(instant);
        }
        is_reached
    }

    fn wake_at(&mut self, instant: Timestamp) {
        self.plan.wake_at = Some(self.plan.wake_at.map_or(instant, |other| other.min(instant)));
    }
}

#[cfg(test)]
mod tests;
