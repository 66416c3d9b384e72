//! **A task never runs on two nodes.** Among simultaneously live containers:
//! - no two belong to the same task;
//! - no two share a slot of a stop-first service with `on_partition: stop`, under any partition.
//!   Only a task created while the service was start-first may run beside another.
//!
//! Other services' slots may be filled twice: briefly for start-first updates, and for the duration
//! of a partition.

use std::collections::BTreeSet;

use bramble_cluster::{ClusterState, OnPartition, TaskId, UpdateOrder};

use super::{
    change::Change,
    verdict::{Verdict, broken},
};
use crate::node::{Place, Process, SimulatedNode};

const NAME: &str = "task_never_runs_on_two_nodes";

/// The tasks that were created to be alone in their slot.
#[derive(Debug, Default)]
pub(super) struct Exclusive(BTreeSet<TaskId>);

impl Exclusive {
    pub(super) fn note(&mut self, state: &ClusterState, changes: &[Change<'_>]) {
        for change in changes.iter().filter(|change| change.past.is_none()) {
            let Some(service) = state.service(change.task.service) else { continue };
            if service.spec.update.order == UpdateOrder::StopFirst
                && change.task.spec.on_partition == OnPartition::Stop
            {
                self.0.insert(change.task.id);
            }
        }
    }

    /// Checks `task`, which has just started at `place`.
    pub(super) fn check(&self, nodes: &[SimulatedNode], place: Place, task: TaskId) -> Verdict {
        let started = &nodes[place].containers[&task];
        for (other_place, node) in nodes.iter().enumerate() {
            for (id, container) in &node.containers {
                let is_live = matches!(container.process, Process::Live { .. });
                if !is_live || (other_place, *id) == (place, task) {
                    continue;
                }
                if *id == task {
                    let text = format!("{task} is alive on nodes {place} and {other_place}");
                    return broken(NAME, text);
                }
                let is_bound = container.spec.on_partition == OnPartition::Stop
                    && started.spec.on_partition == OnPartition::Stop;
                let is_same_slot =
                    (container.service, container.slot) == (started.service, started.slot);
                if !is_bound || !is_same_slot || place == other_place {
                    continue;
                }
                if self.0.contains(&task) {
                    return broken(
                        NAME,
                        format!(
                            "{task} starts on node {place} while {id} of the same slot is alive \
                             on node {other_place}, and must not run twice"
                        ),
                    );
                }
            }
        }
        Ok(())
    }
}
