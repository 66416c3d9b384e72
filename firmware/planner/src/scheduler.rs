//! Which board a task goes to: those that fit ([`filter`]), and of them the best ([`rank`]).
//!
//! Whether an image is there does not matter: boards fetch images from each other. Where a local volume
//! is does: a task goes there, and waits if that board can not take it.

mod candidates;
pub(crate) mod dependency;
pub(crate) mod filter;
pub(crate) mod rank;
pub(crate) mod task_counts;

use std::collections::BTreeMap;

use bramble_cluster::{
    Command, DesiredState, NewTask, NodeId, Service, Slot, Task, TaskCause, TaskId, TaskSpec,
    TaskState, Version,
};

use self::{candidates::Candidates, task_counts::TaskCounts};
use crate::{
    draft::{Draft, Request},
    plan::Subject,
    timing::EXPLAIN_AGAIN_AFTER,
    view::{Board, View, index_of, slot_name},
};

/// What is known of a service while its tasks are given places.
#[derive(Debug)]
struct Search<'a> {
    task_counts: TaskCounts,
    /// What it waits for before any task starts.
    missing: Option<String>,
    candidates: Option<Candidates<'a>>,
}

/// Finds places for the tasks that wait, oldest first, and then for those that were asked for. Ends when the
/// plan is full: the next one goes on.
pub(crate) fn schedule<'a>(view: &mut View<'a>, draft: &mut Draft<'a>) {
    let mut counted = BTreeMap::new();
    let mut waiting: Vec<(&'a Service, &'a Task)> = Vec::new();
    for group in &view.groups {
        let Some(service) = group.service else { continue };
        let tasks = group.tasks.iter().filter(|task| is_waiting(task, draft));
        waiting.extend(tasks.map(|task| (service, *task)));
    }
    let requests = draft.take_requests();
    waiting.sort_unstable_by_key(|(_, task)| (task.created, task.service, task.slot, task.id));
    for (service, task) in waiting {
        if draft.is_full() {
            return;
        }
        let search = counted.entry(service.id).or_insert_with(|| Search::new(view, service, draft));
        draft.attend(service.id, |draft| give(view, service, task, search, draft));
    }
    for requests in requests.chunk_by(|one, other| one.service.id == other.service.id) {
        let service = requests[0].service;
        let mut search =
            counted.remove(&service.id).unwrap_or_else(|| Search::new(view, service, draft));
        for request in requests {
            if draft.is_full() {
                return;
            }
            create(view, request, &mut search, draft);
        }
    }
}

fn is_waiting(task: &Task, draft: &Draft<'_>) -> bool {
    task.node.is_none()
        && task.status.state <= TaskState::Pending
        && task.desired == DesiredState::Running
        && !draft.is_withdrawn(task.id)
}

/// Gives a waiting task to a board, or says why none is good.
fn give<'a>(
    view: &mut View<'a>,
    service: &'a Service,
    task: &'a Task,
    search: &mut Search<'a>,
    draft: &mut Draft<'a>,
) {
    let missing = search.missing.clone();
    let place = match missing {
        None => search.find(&view.boards, service, &task.spec, task.slot),
        Some(_) => None,
    };
    let addresses = place.map(|_| view.addresses.for_task(&task.spec, task.id));
    let error = match (place, addresses) {
        (Some(index), Some(Ok(addresses))) => {
            let node = take(view, service, &task.spec, (index, task.slot), &mut search.task_counts);
            let (id, version) = (task.id, task.version);
            draft.command(Command::AssignTask { id, version, node, addresses });
            return;
        }
        (_, Some(Err(error))) => error,
        _ => missing.unwrap_or_else(|| {
            filter::explain(view, service, &task.spec, task.slot, &search.task_counts)
        }),
    };
    let is_news = task.status.error != error;
    let is_first = task.status.error.is_empty();
    if is_news && (is_first || draft.is_due(task.updated_at + EXPLAIN_AGAIN_AFTER)) {
        let name = slot_name(view, &task.service_name, task.slot);
        draft.reason(Subject::Task(task.id), format!("{name}: {error}"));
        draft.command(Command::ExplainTask { id: task.id, version: task.version, error });
    }
}

/// Creates a task that was asked for, on the best board or waiting for one.
fn create<'a>(
    view: &mut View<'a>,
    request: &Request<'a>,
    search: &mut Search<'a>,
    draft: &mut Draft<'a>,
) {
    let service = request.service;
    let spec = &service.spec.task;
    let id = TaskId::derive(service.id, request.slot.number(), view.state.version().0);
    let missing = search.missing.clone();
    let place = match missing {
        None => search.find(&view.boards, service, spec, request.slot),
        Some(_) => None,
    };
    let (place, addresses, error) = match place.map(|_| view.addresses.for_task(spec, id)) {
        Some(Ok(addresses)) => (place, addresses, None),
        Some(Err(error)) => (None, Vec::new(), Some(error)),
        None => (None, Vec::new(), missing),
    };
    if (place.is_none() && request.is_optional) || !draft.may_create(service.id) {
        return;
    }
    let node = place
        .map(|index| take(view, service, spec, (index, request.slot), &mut search.task_counts));
    draft.command(Command::CreateTask(Box::new(NewTask {
        id,
        service: service.id,
        service_version: service.version,
        slot: request.slot,
        node,
        cause: request.cause,
        restarts: request.restarts,
        planned_at: view.state.version(),
        addresses,
    })));
    let name = slot_name(view, &service.spec.name, request.slot);
    if let Some(index) = place {
        let what = match request.cause {
            TaskCause::Created => " starts on ",
            TaskCause::Restarted => " starts again on ",
            TaskCause::Updated => " starts anew on ",
            TaskCause::Moved | TaskCause::Balanced => " moves to ",
        };
        let board = &view.boards[index];
        let volume = spec.local_volume().filter(|_| {
            service.volume_node(request.slot).is_some_and(|node| node != board.node.id)
        });
        let without = volume.map(|volume| format!(" without the data of its volume {volume}"));
        let text = [&name, what, board.name(), &without.unwrap_or_default()].concat();
        draft.reason(Subject::Task(id), text);
        return;
    }
    let error = error
        .unwrap_or_else(|| filter::explain(view, service, spec, request.slot, &search.task_counts));
    draft.reason(Subject::Task(id), format!("{name}: {error}"));
    // The version that it gets is not known yet, and nobody else knows of it.
    draft.command(Command::ExplainTask { id, version: Version(0), error });
}

/// Books a task on a board.
fn take(
    view: &mut View<'_>,
    service: &Service,
    spec: &TaskSpec,
    (index, slot): (usize, Slot),
    task_counts: &mut TaskCounts,
) -> NodeId {
    view.boards[index].take(service, &spec.resources);
    task_counts.add(index, slot);
    view.boards[index].node.id
}

impl<'a> Search<'a> {
    fn new(view: &View<'_>, service: &Service, draft: &Draft<'_>) -> Self {
        let missing = dependency::missing(view.state, service);
        Self { task_counts: TaskCounts::after(draft, view, service), missing, candidates: None }
    }

    /// The best board for a task.
    fn find(
        &mut self,
        boards: &[Board<'_>],
        service: &Service,
        spec: &'a TaskSpec,
        slot: Slot,
    ) -> Option<usize> {
        let task_counts = &self.task_counts;
        if matches!(slot, Slot::Node(_)) || !Candidates::are_enough_for(spec) {
            return find(boards, service, spec, slot, task_counts);
        }
        let known = self.candidates.take().filter(|known| known.are_for(spec));
        let candidates = known.unwrap_or_else(|| Candidates::new(spec, boards, task_counts));
        let best = self.candidates.insert(candidates).best(boards, service, slot, task_counts);
        debug_assert_eq!(best, find(boards, service, spec, slot, task_counts));
        best
    }
}

/// The best board for a task, by a look at each.
fn find(
    boards: &[Board<'_>],
    service: &Service,
    spec: &TaskSpec,
    slot: Slot,
    task_counts: &TaskCounts,
) -> Option<usize> {
    if let Slot::Node(node) = slot {
        let index = index_of(boards, node)?;
        return is_fit(&boards[index], service, spec, slot, task_counts.alive(index))
            .then_some(index);
    }
    if let Some(index) = service.volume_node(slot).and_then(|node| index_of(boards, node)) {
        let is_good = is_fit(&boards[index], service, spec, slot, task_counts.alive(index));
        if is_good || !service.spec.may_leave_volumes() {
            return is_good.then_some(index);
        }
    }
    let spread = rank::spread(boards, &spec.placement, &task_counts.claims);
    (0..boards.len())
        .filter(|index| is_fit(&boards[*index], service, spec, slot, task_counts.alive(*index)))
        .min_by_key(|index| spread.key(*index, boards, task_counts))
}

/// Whether a board can take a task.
pub(crate) fn is_fit(
    board: &Board<'_>,
    service: &Service,
    spec: &TaskSpec,
    slot: Slot,
    alive: &[Slot],
) -> bool {
    filter::refusal(board, service, spec, slot, alive).is_none()
}

#[cfg(test)]
mod tests;
