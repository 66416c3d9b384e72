//! **A task starts once.** Within one boot of its node, a task never starts a second container,
//! even if reports about the first are still in flight.

use std::collections::BTreeSet;

use bramble_cluster::TaskId;

use super::check_result::{CheckResult, violation};
use crate::node::{NodeIndex, SimulatedNode};

const NAME: &str = "task_starts_once";

/// The started tasks, by node and boot.
#[derive(Debug, Default)]
pub(super) struct Starts(BTreeSet<(NodeIndex, u64, TaskId)>);

impl Starts {
    /// Checks `task`, which has just started on `node_index`.
    pub(super) fn check(
        &mut self,
        nodes: &[SimulatedNode],
        node_index: NodeIndex,
        task: TaskId,
    ) -> CheckResult {
        if self.0.insert((node_index, nodes[node_index].boot_count, task)) {
            return Ok(());
        }
        violation(NAME, format!("{task} started a second time on node {node_index}"))
    }
}
