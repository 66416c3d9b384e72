//! A simulated node: its power, network link, containers and the agent that calls `plan_node`.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bramble_cluster::{
    Assignment, ClusterState, ColdStartRecord, NodeId, Resources, ServiceId, Slot, TaskId,
    TaskReport, TaskSpec, TaskState, Timestamp,
};
use bramble_planner::{
    node::{ColdStart, NodeAction, Observed, ObservedTask, Phase, Reported, StopReason, is_newer},
    timing::CUT_OFF_AFTER,
};

use super::{
    behaviour::{Behaviour, Behaviours},
    disk::{Disk, StorageMemory},
    random::Random,
};

/// How long a durable write takes, in milliseconds.
const WRITE_TIME: u64 = 50;

/// A node's index.
pub(super) type NodeIndex = usize;

/// A simulated node. Its ID changes if its SD card is replaced.
#[derive(Debug)]
pub(super) struct SimulatedNode {
    pub(super) id: NodeId,
    pub(super) resources: Resources,
    /// How far its clock is ahead, in milliseconds.
    pub(super) skew: u64,
    pub(super) is_powered: bool,
    /// Whether its daemon is running, which requires power.
    pub(super) is_up: bool,
    /// Its network partition. Only nodes in the same one can communicate.
    pub(super) partition: u32,
    /// Counts power failures: no process survives one.
    pub(super) boot_count: u64,
    /// Counts daemon restarts. Only work done by the supervisor survives one.
    pub(super) daemon_epoch: u64,
    pub(super) agent: Agent,
    pub(super) disk: Disk,
    /// The cold start record on its disk.
    pub(super) record: ColdStartRecord,
    /// The supervisor's containers.
    pub(super) containers: BTreeMap<TaskId, Container>,
    /// The last quorum confirmation that the previous daemon passed to the supervisor.
    pub(super) leased_at: Option<u64>,
    /// The replicated state, while it votes. It survives the loss of power.
    pub(super) replica: Option<Replica>,
    /// The agent's next wake-up.
    pub(super) wake_at: Option<u64>,
}

/// The agent's in-memory state.
#[derive(Debug, Default)]
pub(super) struct Agent {
    pub(super) assignment: Arc<Assignment>,
    pub(super) observed: Observed,
    pub(super) storage: StorageMemory,
    pub(super) cold_start: ColdStart,
    /// The record being written, and when it is durable. A failure before then loses it.
    writing: Option<(u64, ColdStartRecord)>,
    /// Whether a quorum has confirmed the node since it booted.
    was_confirmed: bool,
    pub(super) session: Option<Session>,
    /// The last quorum confirmation, in simulated time.
    pub(super) confirmed_at: Option<u64>,
}

/// A session, as the node sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Session {
    pub(super) term: u64,
    pub(super) number: u64,
    pub(super) opened_at: u64,
}

/// A replica of the state.
#[derive(Debug, Clone)]
pub(super) struct Replica {
    pub(super) state: ClusterState,
    /// Whether applying new entries is already scheduled.
    pub(super) is_applying: bool,
}

/// A container's actual state, independent of the agent's view.
#[derive(Debug, Clone)]
pub(super) struct Container {
    pub(super) service: ServiceId,
    pub(super) slot: Slot,
    pub(super) spec: Arc<TaskSpec>,
    pub(super) behaviour: Behaviour,
    pub(super) process: Process,
    /// Whether it was started without a quorum.
    pub(super) is_cold: bool,
}

/// The state of a container's process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Process {
    Starting { since: u64 },
    Live { since: u64 },
    Ended { exit_code: i32, at: u64 },
}

/// The delayed result of an action.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Effect {
    Prepared { is_refused: bool },
    Started { is_failed: bool },
    Ended { exit_code: i32 },
    Crashed { exit_code: i32 },
    Removed,
}

/// The result of one agent iteration.
#[derive(Debug)]
pub(super) struct Round {
    /// The reports for the leader.
    pub(super) reports: Vec<TaskReport>,
    /// The effects, with their times.
    pub(super) effects: Vec<(u64, TaskId, Effect)>,
    /// The agent's next wake-up.
    pub(super) wake_at: Option<u64>,
}

impl SimulatedNode {
    pub(super) fn clock(&self, now: u64) -> Timestamp {
        Timestamp::from_millis(now + self.skew)
    }

    pub(super) fn can_reach(&self, other: &Self) -> bool {
        self.is_up && other.is_up && self.partition == other.partition
    }

    pub(super) fn is_live(&self, task: TaskId) -> bool {
        let process = self.containers.get(&task).map(|container| container.process);
        matches!(process, Some(Process::Live { .. }))
    }

    /// Accepts an assignment unless it is older than the current one.
    pub(super) fn accept(&mut self, offered: &Arc<Assignment>) -> bool {
        let is_accepted = is_newer(offered.generation, self.agent.assignment.generation);
        if is_accepted {
            self.agent.assignment = Arc::clone(offered);
            // Drop unassigned tasks that have no local state.
            let is_assigned = |id: &TaskId| offered.tasks.iter().any(|task| task.id == *id);
            let tasks = &mut self.agent.observed.tasks;
            tasks.retain(|id, task| task.phase != Phase::Nothing || is_assigned(id));
        }
        is_accepted
    }

    /// Starts a daemon, which adopts the supervisor's containers. `has_record` is whether the
    /// record of the last confirmation and of failed starts survived the crash.
    pub(super) fn start_daemon(&mut self, has_record: bool, now: u64) {
        self.is_up = true;
        let old = std::mem::take(&mut self.agent);
        self.agent.was_confirmed = old.was_confirmed;
        self.agent.cold_start =
            ColdStart::new(self.id, self.record.clone(), old.was_confirmed, self.clock(now));
        if has_record {
            self.agent.confirmed_at = old.confirmed_at;
            self.agent.assignment = old.assignment;
            let refused = old.observed.tasks.into_iter().filter(|(_, task)| {
                matches!(task.phase, Phase::Refused { .. } | Phase::Failed { .. })
            });
            let unreported = |(id, task)| (id, ObservedTask { reported: None, ..task });
            self.agent.observed.tasks.extend(refused.map(unreported));
        }
        let skew = self.skew;
        let clock = |at: u64| Timestamp::from_millis(at + skew);
        for (id, container) in &self.containers {
            let phase = match container.process {
                Process::Starting { since } => Phase::Starting { since: clock(since) },
                Process::Live { since } => Phase::Running { pid: 1, started_at: clock(since) },
                Process::Ended { exit_code, at } => Phase::Ended {
                    exit_code,
                    is_out_of_memory: false,
                    at: clock(at),
                    stopped_for: None,
                },
            };
            let spec = Some(Arc::clone(&container.spec));
            self.agent
                .observed
                .tasks
                .insert(*id, ObservedTask { phase, spec, ..ObservedTask::default() });
        }
    }

    /// Brings the cold start record up to date with the assignment and the map.
    pub(super) fn update_record(&mut self, now: u64) {
        let (clock, agent) = (self.clock(now), &mut self.agent);
        if let Some((_, record)) = agent.writing.take_if(|(at, _)| *at <= now) {
            self.record = record.clone();
            agent.cold_start.written(Some(record), clock);
        }
        agent.was_confirmed |= agent.observed.confirmed_at.is_some();
        agent.cold_start.observe(&agent.assignment, &agent.observed);
        let is_confirmed = agent.session.is_some()
            && agent.observed.confirmed_at.is_some_and(|at| clock < at + CUT_OFF_AFTER);
        let confirmed = is_confirmed.then_some(&*agent.assignment);
        if let Some(record) = agent.cold_start.next_write(confirmed, &agent.storage.map, clock) {
            agent.writing = Some((now + WRITE_TIME, record));
        }
    }

    /// One agent iteration: observe, plan, act.
    pub(super) fn round(
        &mut self,
        now: u64,
        random: &mut Random,
        behaviours: Behaviours<'_>,
    ) -> Round {
        let clock = self.clock(now);
        let skew = Duration::from_millis(self.skew);
        self.agent.observed.confirmed_at =
            self.agent.confirmed_at.map(|at| Timestamp::from_millis(at) + skew);
        self.update_record(now);
        let plan = self.agent.cold_start.plan(&self.agent.assignment, &self.agent.observed, clock);
        let mut effects = Vec::new();
        for action in &plan.actions {
            self.act(action, now, random, behaviours, &mut effects);
        }
        for report in &plan.reports {
            let task = self.agent.observed.tasks.entry(report.id).or_default();
            let state = report.status.state;
            let is_slow_start = report.status.is_slow_start();
            task.reported =
                Some(Reported { state, is_slow_start, at: clock, is_acknowledged: false });
        }
        let wake_at = plan.wake_at.map(|at| at.as_millis() - self.skew);
        let wake_at = wake_at.into_iter().chain(self.agent.writing.as_ref().map(|it| it.0)).min();
        let wake_at = if plan.actions.is_empty() { wake_at } else { Some(now + 1) };
        Round { reports: plan.reports, effects, wake_at }
    }

    fn act(
        &mut self,
        action: &NodeAction,
        now: u64,
        random: &mut Random,
        behaviours: Behaviours<'_>,
        effects: &mut Vec<(u64, TaskId, Effect)>,
    ) {
        let clock = self.clock(now);
        let id = action.id();
        let saved = self.agent.cold_start.assignment();
        let assignment = saved.unwrap_or(&self.agent.assignment);
        let task = self.agent.observed.tasks.entry(id).or_default();
        let behaviour =
            self.containers.get(&id).map(|container| container.behaviour).unwrap_or_default();
        match action {
            NodeAction::Prepare(_) => {
                let assigned = assignment.tasks.iter().find(|task| task.id == id);
                let assigned = assigned.expect("only assigned tasks are prepared");
                task.spec = Some(Arc::clone(&assigned.spec));
                task.phase = Phase::Preparing { since: clock };
                let behaviour = behaviours.of(assigned.service);
                let is_refused = random.percent(behaviour.failure_percent)
                    || !assigned.volumes.iter().all(|it| self.disk.holds(it));
                let delay = random.wait(behaviour.prepare_time);
                effects.push((now + delay, id, Effect::Prepared { is_refused }));
            }
            NodeAction::Start(_) => {
                task.phase = Phase::Starting { since: clock };
                let assigned = assignment.tasks.iter().find(|task| task.id == id);
                let assigned = assigned.expect("only assigned tasks are started");
                let behaviour = behaviours.of(assigned.service);
                let container = Container {
                    service: assigned.service,
                    slot: assigned.slot,
                    spec: Arc::clone(&assigned.spec),
                    behaviour,
                    process: Process::Starting { since: now },
                    is_cold: saved.is_some(),
                };
                self.containers.insert(id, container);
                let is_failed = random.percent(behaviour.failure_percent);
                effects.push((now + random.between(5, 120), id, Effect::Started { is_failed }));
            }
            NodeAction::Signal { reason, .. } => {
                task.phase = stopping(&task.phase, clock, None, *reason);
                if !behaviour.ignores_stop_signal {
                    let exit_code = random.pick(&[0, 143]);
                    let delay = random.wait(behaviour.stop_time);
                    effects.push((now + delay, id, Effect::Ended { exit_code }));
                }
            }
            NodeAction::Kill { reason, .. } => {
                task.phase = stopping(&task.phase, clock, Some(clock), *reason);
                effects.push((now + random.between(1, 80), id, Effect::Ended { exit_code: 137 }));
            }
            NodeAction::Remove(_) => {
                task.phase = Phase::Removing;
                effects.push((now + random.between(1, 200), id, Effect::Removed));
            }
        }
    }

    /// Completes a pending action.
    pub(super) fn finish(&mut self, id: TaskId, effect: Effect, now: u64) {
        let clock = self.clock(now);
        match effect {
            Effect::Prepared { is_refused } => {
                let task = self.agent.observed.tasks.entry(id).or_default();
                if matches!(task.phase, Phase::Preparing { .. }) {
                    task.phase = match is_refused {
                        true => Phase::Refused { error: "no such image".into(), at: clock },
                        false => Phase::Prepared { since: clock },
                    };
                }
            }
            Effect::Started { is_failed } => self.finish_start(id, is_failed, now),
            Effect::Ended { exit_code } | Effect::Crashed { exit_code } => {
                self.record_exit(id, exit_code, now);
            }
            Effect::Removed => {
                self.containers.remove(&id);
                self.agent.observed.tasks.remove(&id);
            }
        }
    }

    fn finish_start(&mut self, id: TaskId, is_failed: bool, now: u64) {
        let clock = self.clock(now);
        let Some(container) = self.containers.get_mut(&id) else { return };
        if !matches!(container.process, Process::Starting { .. }) {
            return;
        }
        if is_failed {
            self.containers.remove(&id);
        } else {
            container.process = Process::Live { since: now };
        }
        let Some(task) = self.agent.observed.tasks.get_mut(&id) else { return };
        if matches!(task.phase, Phase::Starting { .. }) {
            task.phase = match is_failed {
                true => Phase::Failed { error: "no such file".into(), at: clock },
                false => Phase::Running { pid: 1, started_at: clock },
            };
        }
    }

    /// Records a process exit in the supervisor, and in the agent if it is running.
    fn record_exit(&mut self, id: TaskId, exit_code: i32, now: u64) {
        let at = self.clock(now);
        let Some(container) = self.containers.get_mut(&id) else { return };
        if !matches!(container.process, Process::Starting { .. } | Process::Live { .. }) {
            return;
        }
        container.process = Process::Ended { exit_code, at: now };
        let Some(task) = self.agent.observed.tasks.get_mut(&id) else { return };
        let stopped_for = match task.phase {
            Phase::Stopping { reason, .. } => Some(reason),
            _ => None,
        };
        task.phase = Phase::Ended { exit_code, is_out_of_memory: false, at, stopped_for };
    }

    /// Records the leader's acknowledgement of reports.
    pub(super) fn acknowledge(&mut self, states: &[(TaskId, TaskState)]) {
        for (id, state) in states {
            let task = self.agent.observed.tasks.get_mut(id);
            let reported = task.and_then(|task| task.reported.as_mut());
            if let Some(reported) = reported.filter(|reported| reported.state == *state) {
                reported.is_acknowledged = true;
            }
        }
    }
}

fn stopping(
    phase: &Phase,
    clock: Timestamp,
    killed_at: Option<Timestamp>,
    reason: StopReason,
) -> Phase {
    match *phase {
        Phase::Running { pid, started_at } => {
            Phase::Stopping { pid, started_at, signalled_at: clock, killed_at, reason }
        }
        Phase::Stopping { pid, started_at, signalled_at, reason, .. } => {
            Phase::Stopping { pid, started_at, signalled_at, killed_at, reason }
        }
        // The effect decides whether the start is aborted.
        ref other => other.clone(),
    }
}
