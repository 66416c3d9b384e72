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
    check_result::{CheckResult, violation},
};
use crate::node::{NodeIndex, Process, SimulatedNode};

const NAME: &str = "task_never_runs_on_two_nodes";

/// The tasks that were created to be alone in their slot.
#[derive(Debug, Default)]
pub(super) struct ExclusiveTasks(BTreeSet<TaskId>);

impl ExclusiveTasks {
    pub(super) fn record(&mut self, state: &ClusterState, changes: &[Change<'_>]) {
        for change in changes.iter().filter(|change| change.previous.is_none()) {
            let Some(service) = state.service(change.task.service) else { continue };
            if service.spec.update.order == UpdateOrder::StopFirst
                && change.task.spec.on_partition == OnPartition::Stop
            {
                self.0.insert(change.task.id);
            }
        }
    }

    /// Checks `task`, which has just started on `node_index`.
    pub(super) fn check(
        &self,
        nodes: &[SimulatedNode],
        node_index: NodeIndex,
        task: TaskId,
    ) -> CheckResult {
        let started = &nodes[node_index].containers[&task];
        for (other_index, node) in nodes.iter().enumerate() {
            for (id, container) in &node.containers {
                let is_live = matches!(container.process, Process::Live { .. });
                if !is_live || (other_index, *id) == (node_index, task) {
                    continue;
                }
                if *id == task {
                    let text = format!("{task} is alive on nodes {node_index} and {other_index}");
                    return violation(NAME, text);
                }
                let is_exclusive = container.spec.on_partition == OnPartition::Stop
                    && started.spec.on_partition == OnPartition::Stop;
                let is_same_slot =
                    (container.service, container.slot) == (started.service, started.slot);
                if !is_exclusive || !is_same_slot || node_index == other_index {
                    continue;
                }
                if self.0.contains(&task) {
                    return violation(
                        NAME,
                        format!(
                            "{task} starts on node {node_index} while {id} of the same slot is alive \
                             on node {other_index}, and must not run twice"
                        ),
                    );
                }
            }
        }
        Ok(())
    }
}
