//! A copy of the cluster in which plans take effect immediately.

use std::collections::BTreeSet;

use bramble_cluster::{
    ClusterState, Command, DesiredState, Entry, Handover, NodeId, NodeState, ReplicationStep,
    TaskReport, TaskState, TaskStatus, Timestamp, Volume,
};

use crate::{
    cluster::plan_cluster,
    session_view::{Contact, SessionView},
    timing::{DOWN_AFTER, LEADER_GRACE, extended_timeout},
};

/// The maximum number of planning rounds. The planner converges long before that.
const ROUNDS: usize = 200;

/// The copied state and its leader's session data.
pub(super) struct Sandbox {
    pub(super) state: ClusterState,
    pub(super) sessions: SessionView,
    now: Timestamp,
}

impl Sandbox {
    /// Starts at the moment when the nodes in `lost` are detected as down.
    pub(super) fn new(
        state: &ClusterState,
        voters: &BTreeSet<NodeId>,
        leader: NodeId,
        now: Timestamp,
        lost: &BTreeSet<NodeId>,
    ) -> Self {
        let now = now + DOWN_AFTER;
        let survives = |node: &NodeId| !lost.contains(node);
        let ready = state.nodes().values().filter(|node| node.status.state == NodeState::Ready);
        let contact = Contact { last_contact: now, is_connected: true, is_leaving: false };
        let sessions = SessionView {
            leader,
            // Long enough ago that every node without a heartbeat is down.
            leading_since: now - LEADER_GRACE.max(extended_timeout(state).unwrap_or_default()),
            former_leader: None,
            voters: voters.clone(),
            contacts: ready
                .map(|node| node.id)
                .filter(survives)
                .map(|node| (node, contact))
                .collect(),
        };
        Self { state: state.clone(), sessions, now }
    }

    /// Plans and executes until the cluster converges.
    pub(super) fn converge(&mut self) {
        for _ in 0..ROUNDS {
            let plan = plan_cluster(&self.state, &self.sessions, self.now);
            let is_converged = plan.is_empty();
            self.apply(plan.commands);
            self.sessions.voters = plan.voters.unwrap_or_else(|| self.sessions.voters.clone());
            if !is_converged {
                continue;
            }
            let connected = self.sessions.contacts.keys();
            let steps = self.state.volumes().replicated().filter_map(|(it, _)| self.take_over(it));
            let reports: Vec<Command> = connected
                .filter_map(|node| instant_report(&self.state, *node, self.now))
                .chain(steps)
                .collect();
            if reports.is_empty() {
                return;
            }
            self.apply(reports);
        }
    }

    /// The next step of a change of primary. A resync takes time, so none ends in a rehearsal.
    fn take_over(&self, volume: &Volume) -> Option<Command> {
        let replication = volume.replication.as_ref()?;
        let node = replication.nominee.unwrap_or(volume.node);
        let copy = replication.copies.get(&node).filter(|it| it.failure.is_none())?.id?;
        let step = match replication.is_mounted {
            _ if !self.sessions.contacts.contains_key(&node) => return None,
            true if replication.handover == Some(Handover::Releasing) && node == volume.node => {
                ReplicationStep::Released(copy)
            }
            _ if !volume.may_claim(node) => return None,
            _ if replication.nominee.is_some() || replication.claimed == 0 => {
                ReplicationStep::Claim(copy)
            }
            false => ReplicationStep::Mounted(copy),
            true => return None,
        };
        Some(Command::Volume(step.at(volume.copy.id, replication.epoch)))
    }

    pub(super) fn apply(&mut self, commands: Vec<Command>) {
        // Rejected commands are planned again.
        let _ = self.state.apply(&Entry { at: self.now, commands });
    }
}

/// The report of a node that reaches its desired state instantly; `None` if it already has.
pub(crate) fn instant_report(
    state: &ClusterState,
    node: NodeId,
    now: Timestamp,
) -> Option<Command> {
    let tasks = state.tasks_on(node).filter(|task| !task.status.state.is_terminal());
    let reports: Vec<TaskReport> = tasks
        .filter_map(|task| match task.desired {
            DesiredState::Running if task.status.state == TaskState::Running => None,
            DesiredState::Running => Some((task.id, TaskState::Running)),
            _ => Some((task.id, TaskState::Shutdown)),
        })
        .map(|(id, state)| {
            let status = TaskStatus { state, since: now, ..TaskStatus::default() };
            TaskReport { id, status }
        })
        .collect();
    (!reports.is_empty()).then_some(Command::ReportTasks { node, reports })
}
