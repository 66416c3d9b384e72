//! **A task starts once.** Within one boot of its node, a task never starts a second container,
//! even if reports about the first are still in flight.

use std::collections::BTreeSet;

use bramble_cluster::TaskId;

use super::verdict::{Verdict, broken};
use crate::node::{Place, SimulatedNode};

const NAME: &str = "task_starts_once";

/// The started tasks, by node and boot.
#[derive(Debug, Default)]
pub(super) struct Starts(BTreeSet<(Place, u64, TaskId)>);

impl Starts {
    /// Checks `task`, which has just started at `place`.
    pub(super) fn check(&mut self, nodes: &[SimulatedNode], place: Place, task: TaskId) -> Verdict {
        if self.0.insert((place, nodes[place].power_life, task)) {
            return Ok(());
        }
        broken(NAME, format!("{task} started a second time on node {place}"))
    }
}
