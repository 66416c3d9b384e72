//! Global services: one task on every node that meets their constraints.

use std::collections::BTreeMap;

use bramble_cluster::{Availability, NodeState, Restarts, Service, Slot, Task, TaskCause};

use super::{restart, slot, update};
use crate::{
    draft::Draft,
    scheduler::filter,
    view::{Board, Group, View},
};

/// Reconciles the slots of a global service.
pub(super) fn reconcile<'a>(
    view: &View<'a>,
    service: &'a Service,
    group: &Group<'a>,
    draft: &mut Draft<'a>,
) {
    let slots: BTreeMap<Slot, &[&Task]> =
        group.slots().filter_map(|tasks| Some((tasks.first()?.slot, tasks))).collect();
    for (slot, tasks) in &slots {
        let Slot::Node(node) = *slot else {
            tasks.iter().for_each(|task| draft.discard(task));
            continue;
        };
        match view.board(node) {
            Some(board) if is_wanted(service, board) => {
                reconcile_slot(view, service, board, tasks, draft);
            }
            _ => tasks.iter().for_each(|task| draft.discard(task)),
        }
    }
    let board_of = |slot: &Slot| match slot {
        Slot::Node(node) => view.board(*node),
        Slot::Replica(_) => None,
    };
    let mut boards: Vec<&Board<'_>> = match &group.only {
        Some(only) => only.iter().filter_map(board_of).collect(),
        None => view.boards.iter().collect(),
    };
    let slot = |board: &Board<'_>| Slot::Node(board.node.id);
    boards.retain(|it| !slots.contains_key(&slot(it)) && it.is_open() && is_wanted(service, it));
    boards.truncate(draft.room_for(boards.len(), service.id));
    for board in boards {
        draft.fill(service, slot(board), TaskCause::Created, Restarts::default());
    }
}

fn reconcile_slot<'a>(
    view: &View<'a>,
    service: &'a Service,
    board: &Board<'a>,
    tasks: &[&'a Task],
    draft: &mut Draft<'a>,
) {
    let Some(latest) = tasks.last() else { return };
    let claims: Vec<&Task> = tasks.iter().filter(|task| draft.is_claim(task)).copied().collect();
    if board.state != NodeState::Ready {
        // The task continues when its node returns, unless it is outdated by then.
        for task in claims.iter().filter(|task| update::is_dirty(view, service, task)) {
            draft.withdraw(task);
        }
        return;
    }
    match claims.split_last() {
        None if !board.is_leaving && view.is_vacant(tasks, draft) => {
            let cause = slot::cause_after(service, latest, false);
            draft.fill(service, latest.slot, cause, latest.restarts);
        }
        None => {}
        Some((task, [])) if task.status.state.is_terminal() && !board.is_leaving => {
            restart::reconcile(service, task, draft);
        }
        Some((_, [])) => {}
        Some((newest, elders)) => slot::settle(view, service, newest, elders, draft),
    }
}

/// Whether the service has a slot on the node at all.
pub(super) fn is_wanted(service: &Service, board: &Board<'_>) -> bool {
    board.node.spec.availability != Availability::Drain
        && !board.node.has_left
        && filter::can_host(board, &service.spec.task)
}
