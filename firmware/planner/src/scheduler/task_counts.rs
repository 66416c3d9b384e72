//! A service's task and failure counts per node.

use bramble_cluster::{DesiredState, NodeState, Service, Slot, Task, Timestamp};

use crate::{
    draft::Draft,
    timing::FAILURE_WINDOW,
    view::{View, index_of},
};

/// A service's task counts, indexed by node.
#[derive(Debug)]
pub(crate) struct TaskCounts {
    /// Tasks that should be running.
    pub(crate) claims: Vec<u32>,
    /// Non-terminal tasks.
    pub(super) alive: Vec<u32>,
    /// Recently failed tasks with the current spec.
    pub(crate) failures: Vec<u32>,
    /// When the oldest of those failures stops counting.
    pub(crate) next_failure_expiry: Option<Timestamp>,
    /// The slots that this plan has assigned to a node, sorted by slot.
    pub(super) added: Vec<(Slot, usize)>,
}

impl TaskCounts {
    pub(crate) fn of(view: &View<'_>, service: &Service) -> Self {
        let (nodes, tally) = (&view.nodes, view.tally.service(service.id));
        let node_index = |task: &Task| index_of(nodes, task.node?);
        // Both lists are sorted by node ID.
        let (mut claims, mut index) = (vec![0; nodes.len()], 0);
        for (node, count) in &tally.claims {
            index += nodes[index..].iter().take_while(|node_info| node_info.id < *node).count();
            if nodes.get(index).is_some_and(|node_info| node_info.id == *node) {
                claims[index] = *count;
            }
        }
        let mut failures = vec![0; nodes.len()];
        let failed = tally.failed.keys().filter_map(|id| view.state.task(*id)).filter(|task| {
            task.spec_version == service.spec_version
                && view.now.since(task.status.since) < FAILURE_WINDOW
        });
        let failed = Vec::from_iter(failed.filter(|task| node_index(task).is_some()));
        let next_failure_expiry =
            failed.iter().map(|task| task.status.since + FAILURE_WINDOW).min();
        failed.into_iter().filter_map(node_index).for_each(|index| failures[index] += 1);
        let mut alive = claims.clone();
        // Tasks that are being replaced elsewhere do not count towards the spread.
        if !service.spec.task.writes_data() || service.spec.may_leave_volumes() {
            let down = claims.iter_mut().zip(nodes).filter(|(_, it)| it.state == NodeState::Down);
            down.for_each(|(count, _)| *count = 0);
        }
        for (node, count) in &tally.stopping {
            index_of(nodes, *node).inspect(|index| alive[*index] += count);
        }
        Self { claims, alive, failures, next_failure_expiry, added: Vec::new() }
    }

    /// The counts without the claims that the plan has withdrawn so far.
    pub(crate) fn after(draft: &Draft<'_>, view: &View<'_>, service: &Service) -> Self {
        let mut counts = Self::of(view, service);
        let withdrawn = view.tasks_of(service.id).iter().filter(|task| {
            task.is_alive() && task.desired == DesiredState::Running && draft.is_withdrawn(task.id)
        });
        for index in withdrawn.filter_map(|task| index_of(&view.nodes, task.node?)) {
            counts.claims[index] = counts.claims[index].saturating_sub(1);
        }
        counts
    }

    pub(crate) fn add(&mut self, index: usize, slot: Slot) {
        self.claims[index] += 1;
        self.alive[index] += 1;
        self.added.insert(self.added.partition_point(|(other, _)| *other <= slot), (slot, index));
    }

    /// The nodes to which this plan has assigned a task of the slot.
    pub(super) fn added_in(&self, slot: Slot) -> impl Iterator<Item = usize> {
        let from = &self.added[self.added.partition_point(|(other, _)| *other < slot)..];
        from.iter().take_while(move |(other, _)| *other == slot).map(|(_, index)| *index)
    }
}
