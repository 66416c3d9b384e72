//! Ranks the eligible nodes for a service without scanning all nodes for each task.
//!
//! Within a plan, nodes only gain tasks, so their rank and eligibility never improve. A stale key
//! is therefore safe for sorting, and is refreshed when its node comes first.

use std::cmp::Ordering;

use bramble_cluster::TaskSpec;

use super::{
    filter::Demand,
    rank::{self, NodeKey, node_key},
    task_counts::TaskCounts,
    tournament::Tournament,
};
use crate::view::{NodeInfo, View};

/// The candidates for one spec.
#[derive(Debug)]
pub(super) struct Candidates<'a> {
    spec: &'a TaskSpec,
    nodes: Tournament<NodeKey>,
    /// The cached reason why no node fits, with the number of tasks placed when it was computed.
    explanation: Option<(usize, String)>,
}

impl<'a> Candidates<'a> {
    pub(super) fn new(spec: &'a TaskSpec, view: &View<'_>, counts: &TaskCounts) -> Self {
        let keys = (0..view.nodes.len()).map(|index| Some(node_key(index, &view.nodes, counts)));
        let spread = rank::spread(view, &spec.placement, &counts.claims);
        let nodes = Tournament::new(spread, keys.collect(), Ordering::Less);
        Self { spec, nodes, explanation: None }
    }

    pub(super) fn matches_spec(&self, spec: &TaskSpec) -> bool {
        std::ptr::eq(self.spec, spec) || self.spec == spec
    }

    /// Records that one of the service's tasks was placed on a node.
    pub(super) fn count(&mut self, index: usize) {
        self.nodes.count(index, 1);
    }

    /// The best node for one more task.
    pub(super) fn best(
        &mut self,
        view: &View<'_>,
        demand: &Demand<'_>,
        counts: &TaskCounts,
    ) -> Option<usize> {
        let best = self.first_fit(&view.nodes, demand, counts);
        let recompute = || rank::spread(view, &self.spec.placement, &counts.claims);
        debug_assert_eq!(best, recompute().best(&view.nodes, demand, counts));
        best
    }

    fn first_fit(
        &mut self,
        nodes: &[NodeInfo<'_>],
        demand: &Demand<'_>,
        counts: &TaskCounts,
    ) -> Option<usize> {
        // A node that already has a task of this slot may filter it differently from other slots.
        let refresh_occupied = |ranked: &mut Tournament<NodeKey>| {
            for index in &demand.occupied {
                ranked.set(*index, Some(node_key(*index, nodes, counts)));
            }
        };
        refresh_occupied(&mut self.nodes);
        let best = loop {
            let Some((index, known)) = self.nodes.winner() else { break None };
            let key = demand.fits(nodes, index, counts).then(|| node_key(index, nodes, counts));
            if key == Some(known) {
                break Some(index);
            }
            self.nodes.set(index, key);
        };
        refresh_occupied(&mut self.nodes);
        best
    }

    /// Explains why no node fits. The result is shared by all empty slots until the next placement.
    pub(super) fn explain(
        &mut self,
        view: &View<'_>,
        demand: &Demand<'_>,
        counts: &TaskCounts,
    ) -> String {
        if !demand.occupied.is_empty() {
            return demand.explain(view, counts);
        }
        self.explanation.take_if(|(placed, _)| *placed != view.placed);
        let (_, text) =
            self.explanation.get_or_insert_with(|| (view.placed, demand.explain(view, counts)));
        debug_assert_eq!(*text, demand.explain(view, counts));
        text.clone()
    }
}
