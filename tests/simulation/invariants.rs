//! The invariants, one per file. The first violation ends the run.

mod address_assigned_once;
mod brief_outage_restarts_nothing;
mod change;
mod check_result;
mod cold_start_is_pinned;
mod constraints;
pub(super) mod converged_plan_is_empty;
pub(super) mod data_is_handed_over;
pub(super) mod drained_node_becomes_empty;
pub(super) mod healed_cluster_converges;
pub(super) mod incremental_plan_is_exact;
pub(super) mod no_node_over_capacity;
pub(super) mod replicas_agree;
pub(super) mod rollout_respects_its_limit;
pub(super) mod stale_generation_ignored;
mod task_finds_its_data;
pub(super) mod task_never_runs_on_two_nodes;
pub(super) mod task_starts_once;
pub(super) mod task_state_never_goes_back;
pub(super) mod task_stays_with_volume;
pub(super) mod volume_has_one_user;

use std::collections::BTreeMap;

use bramble_cluster::{ClusterState, Generation, TaskId};

pub use self::check_result::Violation;
pub(super) use self::{change::CommitInfo, check_result::CheckResult};
use self::{
    change::{Change, TaskSnapshot},
    rollout_respects_its_limit::Rollouts,
    stale_generation_ignored::Generations,
    task_never_runs_on_two_nodes::ExclusiveTasks,
    task_starts_once::Starts,
    task_stays_with_volume::Volumes,
};
use super::node::{NodeIndex, SimulatedNode};

/// The state of the invariant checkers.
#[derive(Debug, Default)]
pub(super) struct Checkers {
    snapshots: BTreeMap<TaskId, TaskSnapshot>,
    removed: BTreeMap<TaskId, TaskSnapshot>,
    rollouts: Rollouts,
    exclusive: ExclusiveTasks,
    generations: Generations,
    starts: Starts,
    volumes: Volumes,
    pub(super) history: task_finds_its_data::DataHistory,
    /// Checks made so far.
    pub(super) checks: u64,
    pub(super) cold_starts: u64,
}

impl Checkers {
    /// Checks the state after a committed entry.
    pub(super) fn check_commit(&mut self, state: &ClusterState, entry: &CommitInfo) -> CheckResult {
        self.checks += 1;
        let mut changes = Vec::new();
        for task in state.tasks().values() {
            let previous = self.snapshots.get(&task.id).copied();
            if previous.is_none_or(|previous| previous.version != task.version) {
                changes.push(Change { task, previous });
            }
        }
        for change in &changes {
            let removed = self.removed.get(&change.task.id);
            task_state_never_goes_back::check(change, removed)?;
            brief_outage_restarts_nothing::check(state, entry, change)?;
        }
        self.exclusive.record(state, &changes);
        self.rollouts.check(state, entry, &self.snapshots, &changes)?;
        if !state.volumes().is_tracked() {
            self.volumes.check(state, &changes)?;
        }
        if !changes.is_empty() {
            no_node_over_capacity::check(state)?;
            address_assigned_once::check(state)?;
        }
        for change in changes {
            let task = change.task;
            let (version, desired) = (task.version, task.desired);
            let previous =
                TaskSnapshot { version, state: task.status.state, desired, node: task.node };
            self.snapshots.insert(task.id, previous);
        }
        if self.snapshots.len() > state.tasks().len() {
            let removed = self.snapshots.extract_if(.., |id, _| !state.tasks().contains_key(id));
            self.removed.extend(removed);
        }
        Ok(())
    }

    /// Checks a replica that has caught up with the leader.
    pub(super) fn check_replica(
        &mut self,
        replica: &ClusterState,
        leader: &ClusterState,
    ) -> CheckResult {
        self.checks += 1;
        replicas_agree::check(replica, leader)
    }

    /// Checks a container start.
    pub(super) fn check_start(
        &mut self,
        nodes: &[SimulatedNode],
        node_index: NodeIndex,
        task: TaskId,
    ) -> CheckResult {
        self.checks += 1;
        let container = &nodes[node_index].containers[&task];
        if container.is_cold {
            // It may restart in place, because nothing about it is reported.
            self.cold_starts += 1;
            cold_start_is_pinned::check(container, task)?;
        } else {
            self.starts.check(nodes, node_index, task)?;
        }
        self.exclusive.check(nodes, node_index, task)?;
        data_is_handed_over::check(&nodes[node_index], task)?;
        volume_has_one_user::check(&nodes[node_index], task)
    }

    /// Checks that a node may accept an assignment.
    pub(super) fn check_assignment(
        &mut self,
        node_index: NodeIndex,
        incarnation: (u64, u64),
        generation: Generation,
    ) -> CheckResult {
        self.checks += 1;
        self.generations.check(node_index, incarnation, generation)
    }
}
