//! How many tasks of a service each board has, and how they fare there.

use bramble_cluster::{DesiredState, Service, Slot, Task, TaskSpec};

use crate::{
    draft::Draft,
    timing::FAILURE_MEMORY,
    view::{View, index_of},
};

/// Where the tasks of a service are, by board.
#[derive(Debug)]
pub(crate) struct TaskCounts {
    /// Those that should run.
    pub(crate) claims: Vec<u32>,
    /// The slots of those that have not ended; no list at all where that does not [matter](do_slots_matter).
    pub(super) alive: Vec<Vec<Slot>>,
    /// Those of today's specification that failed in the last minutes.
    pub(crate) failures: Vec<u32>,
}

impl TaskCounts {
    pub(crate) fn of(view: &View<'_>, service: &Service) -> Self {
        let (boards, tally) = (&view.boards, view.tally.service(service.id));
        let place = |task: &Task| index_of(boards, task.node?);
        // Both are in the order of the nodes' ids.
        let mut counted = tally.claims.iter().peekable();
        let claims = boards.iter().map(|board| {
            while counted.next_if(|(node, _)| **node < board.node.id).is_some() {}
            counted.next_if(|(node, _)| **node == board.node.id).map_or(0, |(_, count)| *count)
        });
        let mut failures = vec![0; boards.len()];
        let failed = tally.failed.keys().filter_map(|id| view.state.task(*id)).filter(|task| {
            task.spec_version == service.spec_version
                && view.now.since(task.status.since) < FAILURE_MEMORY
        });
        failed.filter_map(place).for_each(|index| failures[index] += 1);
        let mut alive = Vec::new();
        let mut waiting = view.tasks_of(service.id).iter().filter(|task| task.node.is_none());
        if do_slots_matter(&service.spec.task) || waiting.any(|task| do_slots_matter(&task.spec)) {
            alive.resize(boards.len(), Vec::new());
            for task in view.state.tasks_of(service.id).filter(|task| task.is_alive()) {
                place(task).inspect(|index| alive[*index].push(task.slot));
            }
        }
        Self { claims: claims.collect(), alive, failures }
    }

    /// The same without the claims that a plan has withdrawn so far.
    pub(crate) fn after(draft: &Draft<'_>, view: &View<'_>, service: &Service) -> Self {
        let mut counts = Self::of(view, service);
        let withdrawn = view.tasks_of(service.id).iter().filter(|task| {
            task.is_alive() && task.desired == DesiredState::Running && draft.is_withdrawn(task.id)
        });
        for index in withdrawn.filter_map(|task| index_of(&view.boards, task.node?)) {
            counts.claims[index] -= 1;
        }
        counts
    }

    pub(crate) fn add(&mut self, index: usize, slot: Slot) {
        self.claims[index] += 1;
        if let Some(alive) = self.alive.get_mut(index) {
            alive.push(slot);
        }
    }

    /// The slots on a board of the tasks that have not ended, where that [matters](do_slots_matter).
    pub(crate) fn alive(&self, index: usize) -> &[Slot] {
        self.alive.get(index).map_or(&[], Vec::as_slice)
    }
}

/// Whether a board's answer to a task depends on which slots of its service are there.
pub(super) fn do_slots_matter(spec: &TaskSpec) -> bool {
    spec.placement.max_replicas_per_node != 0 || spec.local_volume().is_some()
}
