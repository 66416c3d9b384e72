//! Global services: one task on every node that meets their constraints.

use std::collections::BTreeMap;

use bramble_cluster::{Availability, NodeState, Restarts, Service, Slot, Task, TaskCause};

use super::{restart, slot, update};
use crate::{
    draft::Draft,
    scheduler::filter,
    view::{Group, NodeInfo, View},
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
        match view.node(node) {
            Some(node_info) if is_eligible(service, node_info) => {
                reconcile_slot(view, service, node_info, tasks, draft);
            }
            _ => tasks.iter().for_each(|task| draft.discard(task)),
        }
    }
    let node_of = |slot: &Slot| match slot {
        Slot::Node(node) => view.node(*node),
        Slot::Replica(_) => None,
    };
    let mut nodes: Vec<&NodeInfo<'_>> = match &group.selected_slots {
        Some(only) => only.iter().filter_map(node_of).collect(),
        None => view.nodes.iter().collect(),
    };
    let slot = |node_info: &NodeInfo<'_>| Slot::Node(node_info.node.id);
    nodes.retain(|it| {
        !slots.contains_key(&slot(it)) && it.accepts_tasks() && is_eligible(service, it)
    });
    nodes.truncate(draft.capacity_for(nodes.len(), service.id));
    for node_info in nodes {
        draft.fill(service, slot(node_info), TaskCause::Created, Restarts::default());
    }
}

fn reconcile_slot<'a>(
    view: &View<'a>,
    service: &'a Service,
    node_info: &NodeInfo<'a>,
    tasks: &[&'a Task],
    draft: &mut Draft<'a>,
) {
    let Some(latest) = tasks.last() else { return };
    let claims: Vec<&Task> = tasks.iter().filter(|task| draft.is_claim(task)).copied().collect();
    if node_info.state != NodeState::Ready {
        // The task continues when its node returns, unless it is outdated by then.
        for task in claims.iter().filter(|task| update::is_dirty(view, service, task)) {
            draft.withdraw(task);
        }
        return;
    }
    match claims.split_last() {
        None if !node_info.is_leaving && view.is_vacant(tasks, draft) => {
            let cause = slot::cause_after(service, latest, false);
            draft.fill(service, latest.slot, cause, latest.restarts);
        }
        None => {}
        Some((task, [])) if task.status.state.is_terminal() && !node_info.is_leaving => {
            restart::reconcile(service, task, draft);
        }
        Some((_, [])) => {}
        Some((newest, predecessors)) => {
            slot::resolve_claims(view, service, newest, predecessors, draft)
        }
    }
}

/// Whether the service has a slot on the node at all.
pub(super) fn is_eligible(service: &Service, node_info: &NodeInfo<'_>) -> bool {
    node_info.node.spec.availability != Availability::Drain
        && !node_info.node.has_left
        && filter::can_host(node_info, &service.spec.task)
}
