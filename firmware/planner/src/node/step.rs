//! The next step of one task: at most one action.

use std::time::Duration;

use bramble_cluster::{
    AssignedTask, DesiredState, OnPartition, TaskId, TaskSpec, TaskState, Timestamp,
};

use super::{
    GRACE_PERIOD_DEFAULT, Health, KILL_RETRY_DELAY, NodeAction, ObservedTask, Phase, PlanBuilder,
    StopReason,
};
use crate::timing::{CUT_OFF_AFTER, CUT_OFF_KILL_AFTER};

/// A task's target state on this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Goal {
    /// It runs, or has run.
    Run,
    /// It keeps running if started, but does not start.
    Wait,
    /// It is stopped but kept for its log.
    Stop,
    /// It is removed.
    Remove,
}

impl PlanBuilder<'_> {
    /// Plans the next step of a task, whether or not it is still assigned.
    pub(super) fn step(
        &mut self,
        id: TaskId,
        assigned: Option<&AssignedTask>,
        task: &ObservedTask,
    ) {
        let spec = assigned.map(|assigned| &*assigned.spec).or(task.spec.as_deref());
        let goal = self.goal(assigned, task);
        match &task.phase {
            Phase::Nothing if goal == Goal::Run => self.act(NodeAction::Prepare(id)),
            Phase::Prepared { .. } if goal == Goal::Run => self.act(NodeAction::Start(id)),
            Phase::Preparing { .. } | Phase::Prepared { .. } if goal >= Goal::Stop => {
                self.act(NodeAction::Remove(id));
            }
            Phase::Refused { .. } | Phase::Failed { .. } | Phase::Ended { .. }
                if goal == Goal::Remove =>
            {
                self.act(NodeAction::Remove(id));
            }
            Phase::Running { .. } if goal >= Goal::Stop => {
                self.act(signal(id, spec, StopReason::Ordered));
            }
            Phase::Running { .. }
                if goal == Goal::Run
                    && matches!(task.health, Health::Unhealthy { .. })
                    && !assigned.is_some_and(|assigned| task.may_stay_unhealthy(assigned)) =>
            {
                self.act(signal(id, spec, StopReason::Unhealthy));
            }
            _ => self.stop_if_cut_off(id, spec, &task.phase),
        }
    }

    fn goal(&self, assigned: Option<&AssignedTask>, task: &ObservedTask) -> Goal {
        let Some(assigned) = assigned else {
            // The assignment may come from a deposed leader, which a restarted daemon cannot
            // detect.
            return if self.is_cut_off() { Goal::Wait } else { Goal::Remove };
        };
        // A task that the cluster considers terminal may have been replaced. One that started and
        // has no container was lost, and a task runs only once.
        let has_ended = assigned.status.state.is_terminal();
        let is_lost = assigned.status.state >= TaskState::Starting && task.phase == Phase::Nothing;
        if assigned.desired != DesiredState::Running || has_ended || is_lost {
            Goal::Stop
        } else if assigned.is_withheld
            || self.is_cut_off()
            || (self.has_stray_writer && assigned.spec.writes_data())
        {
            Goal::Wait
        } else {
            Goal::Run
        }
    }

    /// Plans the steps that need no leader: completing a stop, and stopping `on_partition: stop`
    /// tasks during a partition.
    pub(super) fn stop_if_cut_off(&mut self, id: TaskId, spec: Option<&TaskSpec>, phase: &Phase) {
        let is_exclusive = spec.is_some_and(|spec| spec.on_partition == OnPartition::Stop);
        match phase {
            Phase::Running { .. } if is_exclusive && self.is_reached(self.cut_off_at()) => {
                self.act(signal(id, spec, StopReason::CutOff));
            }
            Phase::Starting { since } if is_exclusive && self.is_reached(self.kill_at(*since)) => {
                self.act(NodeAction::Kill { id, reason: StopReason::CutOff });
            }
            Phase::Stopping { signalled_at, killed_at, reason, .. } => {
                let requested = self.observed.tasks.get(&id).and_then(|task| task.requested_grace);
                let mut deadline = match killed_at {
                    Some(killed_at) => *killed_at + KILL_RETRY_DELAY,
                    None => *signalled_at + requested.unwrap_or_else(|| grace_period(spec)),
                };
                if is_exclusive && killed_at.is_none() {
                    deadline = deadline.min(self.kill_at(*signalled_at));
                }
                if self.is_reached(deadline) {
                    self.act(NodeAction::Kill { id, reason: *reason });
                }
            }
            _ => {}
        }
    }

    fn is_cut_off(&self) -> bool {
        self.now >= self.cut_off_at()
    }

    /// When the node considers itself partitioned, unless it is confirmed again first.
    fn cut_off_at(&self) -> Timestamp {
        self.observed.confirmed_at.map_or(self.now, |confirmed_at| confirmed_at + CUT_OFF_AFTER)
    }

    /// When at-most-once tasks are killed, unless the node is confirmed again first.
    fn kill_at(&self, started_at: Timestamp) -> Timestamp {
        const TIMEOUT: Duration =
            CUT_OFF_KILL_AFTER.checked_sub(CUT_OFF_AFTER).expect("the kill comes after the signal");
        match self.observed.confirmed_at {
            Some(confirmed_at) => confirmed_at + CUT_OFF_KILL_AFTER,
            None => started_at + TIMEOUT,
        }
    }
}

fn signal(id: TaskId, spec: Option<&TaskSpec>, reason: StopReason) -> NodeAction {
    let signal = spec.map(|spec| spec.container.stop_signal.clone()).unwrap_or_default();
    NodeAction::Signal { id, signal, reason }
}

fn grace_period(spec: Option<&TaskSpec>) -> Duration {
    spec.and_then(|spec| spec.container.stop_grace_period).unwrap_or(GRACE_PERIOD_DEFAULT)
}
