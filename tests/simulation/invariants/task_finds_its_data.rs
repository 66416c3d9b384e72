//! **A task finds its data.** No task starts on another volume than its predecessor's, unless a
//! user abandoned that volume, and none runs on a copy that lacks a write.
//!
//! The check reads the simulated disks, not the catalog. The predecessor is the last task of the
//! same service name and slot, or of any service for a volume that single replicas share.

use std::collections::{BTreeMap, BTreeSet};

use bramble_cluster::{Slot, TaskId, VolumeId};

use super::check_result::{CheckResult, violation};
use crate::node::SimulatedNode;

const NAME: &str = "task_finds_its_data";

#[derive(Debug, Default)]
pub(crate) struct DataHistory {
    /// The lineage that a slot last used under a volume name.
    predecessors: BTreeMap<(String, Slot), VolumeId>,
    /// The number of writes to each lineage.
    writes: BTreeMap<VolumeId, u64>,
    /// The lineages that a user discarded or replaced.
    pub(crate) abandoned: BTreeSet<VolumeId>,
    /// The lineages of which a fault or a user destroyed a copy.
    pub(crate) destroyed: BTreeSet<VolumeId>,
}

impl DataHistory {
    /// A live task reads its volumes, then writes to them.
    pub(crate) fn access(&mut self, node: &mut SimulatedNode, task: TaskId) -> CheckResult {
        let container = &node.containers[&task];
        for name in container.spec.local_volumes() {
            let Some(stored) = node.disk.0.get_mut(name) else {
                return violation(NAME, format!("{task} runs without its volume {name}"));
            };
            stored.local.is_untouched = false;
            let lineage = stored.lineage;
            if self.abandoned.contains(&lineage) {
                continue;
            }
            let before = self.predecessors.insert((name.to_owned(), container.slot), lineage);
            if before.is_some_and(|it| it != lineage && !self.abandoned.contains(&it)) {
                return violation(NAME, format!("{task} has {lineage} as {name}, not {before:?}"));
            }
            let writes = self.writes.entry(lineage).or_default();
            if stored.writes != *writes {
                let found = stored.writes;
                return violation(
                    NAME,
                    format!("{task} finds {found} of {writes} writes in {name}"),
                );
            }
            *writes += 1;
            stored.writes += 1;
        }
        Ok(())
    }

    /// Fails if the product has just deleted the last complete copy of a lineage.
    pub(crate) fn deleted(
        &self,
        nodes: &[SimulatedNode],
        lineage: VolumeId,
        writes: u64,
    ) -> CheckResult {
        let mut copies = nodes.iter().flat_map(|node| node.disk.0.values());
        if self.destroyed.contains(&lineage)
            || copies.any(|it| it.lineage == lineage && it.writes >= writes)
        {
            return Ok(());
        }
        violation(NAME, format!("the last complete copy of {lineage} was deleted"))
    }
}
