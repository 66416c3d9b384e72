//! Ranks eligible nodes by the service's tasks in their spread groups, its recent failures there,
//! its tasks there, their total tasks relative to their memory, and their ID. Lower is better.

use std::{
    cmp::{Ordering, Reverse},
    collections::BTreeSet,
    rc::Rc,
};

use bramble_cluster::{NodeId, Placement, TaskSpec};

use super::{filter::Demand, task_counts::TaskCounts};
use crate::{
    grouping::Grouping,
    view::{NodeInfo, View, index_of},
};

/// The number of recent failures that lowers a node's rank.
const FAILURE_THRESHOLD: u32 = 5;

/// The distribution of a service's tasks over its spread groups.
#[derive(Debug)]
pub(crate) struct Spread {
    pub(super) grouping: Rc<Grouping>,
    /// The task count of each group.
    tasks: Vec<u32>,
}

/// The tie-breaker between nodes with equal groups. Lower is better.
pub(crate) type NodeKey = (u32, u32, u32);

/// The benefit of a move; greater is better. Compared by level, preferences first, then by amount.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Gain(Reverse<usize>, u32);

/// The [`Gain`] level for the service's task count per node.
const SERVICE_LEVEL: usize = usize::MAX - 1;
/// The [`Gain`] level for the total task count per node.
const NODE_LEVEL: usize = usize::MAX;

/// Sums the service's per-node task counts by group.
pub(crate) fn spread(view: &View<'_>, placement: &Placement, claims: &[u32]) -> Spread {
    let grouping = view.grouping(&placement.preferences);
    let nodes = grouping.bounds.iter().map(|[first, last]| &grouping.order[*first..=*last]);
    let tasks = nodes.map(|nodes| nodes.iter().map(|index| claims[*index]).sum()).collect();
    Spread { grouping, tasks }
}

/// A node's sort key, ignoring spread preferences.
pub(crate) fn node_key(index: usize, nodes: &[NodeInfo<'_>], task_counts: &TaskCounts) -> NodeKey {
    let failures = task_counts.failures[index] / FAILURE_THRESHOLD;
    (failures, task_counts.claims[index], nodes[index].load(nodes[index].tasks + 1))
}

/// If the `best` node lacks a task's image: the nodes that have it and spread the service as well.
pub(super) fn equally_ranked_holders(
    view: &View<'_>,
    spec: &TaskSpec,
    counts: &TaskCounts,
    best: usize,
) -> Option<BTreeSet<NodeId>> {
    let holders = &view.state.image(&spec.container.image)?.holders;
    if holders.contains(&view.nodes[best].id) {
        return None;
    }
    let spread = spread(view, &spec.placement, &counts.claims);
    let key = |index| {
        let (failures, claims, _) = node_key(index, &view.nodes, counts);
        (failures, claims, index == best)
    };
    let indexes = holders.iter().filter_map(|node| index_of(&view.nodes, *node));
    let as_good = indexes.filter(|index| spread.compare(*index, best, key).is_lt());
    Some(as_good.map(|index| view.nodes[index].id).collect())
}

impl Spread {
    /// The service's task count in each of a node's groups.
    fn groups(&self, index: usize) -> impl Iterator<Item = u32> {
        self.grouping.of(index).iter().map(|group| self.tasks[*group])
    }

    /// Adds a task to (1) or removes one from (-1) a node's groups.
    pub(super) fn count(&mut self, index: usize, step: i32) {
        for group in self.grouping.of(index) {
            self.tasks[*group] = self.tasks[*group].saturating_add_signed(step);
        }
    }

    /// Compares two nodes by their groups, then by a key, then by their index.
    pub(super) fn compare<K: Ord>(
        &self,
        one: usize,
        other: usize,
        key: impl Fn(usize) -> K,
    ) -> Ordering {
        let by_key = || (key(one), one).cmp(&(key(other), other));
        self.groups(one).cmp(self.groups(other)).then_with(by_key)
    }

    /// Finds the best node by a linear scan.
    pub(crate) fn best(
        &self,
        nodes: &[NodeInfo<'_>],
        demand: &Demand<'_>,
        counts: &TaskCounts,
    ) -> Option<usize> {
        let key = |index| node_key(index, nodes, counts);
        demand.nodes(nodes).fold(None, |best, index| {
            let is_better = best.is_none_or(|best| self.compare(index, best, key).is_lt());
            if is_better && demand.fits(nodes, index, counts) { Some(index) } else { best }
        })
    }

    /// The benefit of moving a task between two nodes; `None` if there is none.
    ///
    /// If two counts differ by one, a move only swaps them, so the next level decides. A move
    /// therefore never worsens one level to improve a later one.
    pub(crate) fn gain(
        &self,
        from: usize,
        to: usize,
        nodes: &[NodeInfo<'_>],
        task_counts: &TaskCounts,
    ) -> Option<Gain> {
        let groups = self.grouping.of(from).iter().zip(self.grouping.of(to)).enumerate();
        let groups = groups
            .filter(|(_, (source, target))| source != target)
            .map(|(level, (source, target))| (level, self.tasks[*source], self.tasks[*target]));
        let counts =
            groups.chain([(SERVICE_LEVEL, task_counts.claims[from], task_counts.claims[to])]);
        for (level, source, target) in counts {
            match source.checked_sub(target) {
                Some(1) => {}
                Some(difference @ 2..) => return Some(Gain(Reverse(level), difference)),
                _ => return None,
            }
        }
        let relief =
            nodes[from].load(nodes[from].tasks).checked_sub(nodes[to].load(nodes[to].tasks + 1));
        let relief = relief.filter(|relief| *relief > 0)?;
        Some(Gain(Reverse(NODE_LEVEL), relief.div_ceil(nodes[from].load(1)) + 1))
    }
}

#[cfg(test)]
mod tests;
