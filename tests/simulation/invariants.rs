//! The invariants, one per file. The first violation ends the run.

mod address_assigned_once;
mod change;
mod cold_start_is_pinned;
mod constraints;
pub(super) mod converged_plan_is_empty;
pub(super) mod data_is_handed_over;
pub(super) mod drained_node_becomes_empty;
pub(super) mod healed_cluster_converges;
mod hiccup_restarts_nothing;
pub(super) mod kept_planner_is_exact;
pub(super) mod no_node_over_capacity;
pub(super) mod replicas_agree;
pub(super) mod rollout_respects_its_limit;
pub(super) mod stale_generation_ignored;
mod task_finds_its_data;
pub(super) mod task_never_runs_on_two_nodes;
pub(super) mod task_starts_once;
pub(super) mod task_state_never_goes_back;
mod verdict;
pub(super) mod volume_has_one_user;
pub(super) mod volume_is_not_left;

use std::collections::BTreeMap;

use bramble_cluster::{ClusterState, Generation, TaskId};

pub use self::verdict::Violation;
pub(super) use self::{change::Committed, verdict::Verdict};
use self::{
    change::{Change, Past},
    rollout_respects_its_limit::Rollouts,
    stale_generation_ignored::Generations,
    task_never_runs_on_two_nodes::Exclusive,
    task_starts_once::Starts,
    volume_is_not_left::Volumes,
};
use super::node::{Place, SimulatedNode};

/// The state of the invariant checkers.
#[derive(Debug, Default)]
pub(super) struct Checkers {
    pasts: BTreeMap<TaskId, Past>,
    forgotten: BTreeMap<TaskId, Past>,
    rollouts: Rollouts,
    exclusive: Exclusive,
    generations: Generations,
    starts: Starts,
    volumes: Volumes,
    pub(super) ledger: task_finds_its_data::Ledger,
    /// Checks made so far.
    pub(super) checks: u64,
    pub(super) cold_starts: u64,
}

impl Checkers {
    /// Checks the state after a committed entry.
    pub(super) fn committed(&mut self, state: &ClusterState, entry: &Committed) -> Verdict {
        self.checks += 1;
        let mut changes = Vec::new();
        for task in state.tasks().values() {
            let past = self.pasts.get(&task.id).copied();
            if past.is_none_or(|past| past.version != task.version) {
                changes.push(Change { task, past });
            }
        }
        for change in &changes {
            let forgotten = self.forgotten.get(&change.task.id);
            task_state_never_goes_back::check(change, forgotten)?;
            hiccup_restarts_nothing::check(state, entry, change)?;
        }
        self.exclusive.note(state, &changes);
        self.rollouts.check(state, entry, &self.pasts, &changes)?;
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
            let past = Past { version, state: task.status.state, desired, node: task.node };
            self.pasts.insert(task.id, past);
        }
        if self.pasts.len() > state.tasks().len() {
            let forgotten = self.pasts.extract_if(.., |id, _| !state.tasks().contains_key(id));
            self.forgotten.extend(forgotten);
        }
        Ok(())
    }

    /// Checks a replica that has caught up with the leader.
    pub(super) fn followed(&mut self, replica: &ClusterState, leader: &ClusterState) -> Verdict {
        self.checks += 1;
        replicas_agree::check(replica, leader)
    }

    /// Checks a container start.
    pub(super) fn started(
        &mut self,
        nodes: &[SimulatedNode],
        place: Place,
        task: TaskId,
    ) -> Verdict {
        self.checks += 1;
        let container = &nodes[place].containers[&task];
        if container.is_cold {
            // It may restart in place, because nothing about it is reported.
            self.cold_starts += 1;
            cold_start_is_pinned::check(container, task)?;
        } else {
            self.starts.check(nodes, place, task)?;
        }
        self.exclusive.check(nodes, place, task)?;
        data_is_handed_over::check(&nodes[place], task)?;
        volume_has_one_user::check(&nodes[place], task)
    }

    /// Checks that a node may accept an assignment.
    pub(super) fn accepted(
        &mut self,
        place: Place,
        life: (u64, u64),
        generation: Generation,
    ) -> Verdict {
        self.checks += 1;
        self.generations.check(place, life, generation)
    }
}
