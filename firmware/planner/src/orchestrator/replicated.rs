//! Replicated services: a fixed number of slots, numbered from 1.

use std::{
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet},
};

use bramble_cluster::{DesiredState, Restarts, Service, Slot, Task, TaskCause, TaskState};

use super::slot;
use crate::{
    draft::Draft,
    scheduler::{rank, tournament::Tournament},
    view::{Group, View, index_of},
};

/// Reconciles the slots of a replicated service.
pub(super) fn reconcile<'a>(
    view: &View<'a>,
    service: &'a Service,
    group: &Group<'a>,
    replicas: u32,
    draft: &mut Draft<'a>,
) {
    let mut slots: Vec<&[&Task]> = group.active_slots().collect();
    let desired = usize::try_from(replicas).unwrap_or(usize::MAX);
    if slots.len() > desired {
        for victim in take_surplus(view, service, &mut slots, desired) {
            victim.iter().for_each(|task| draft.discard(task));
        }
    }
    for tasks in &slots {
        slot::reconcile(view, service, tasks, draft);
    }
    let missing = draft.capacity_for(desired.saturating_sub(slots.len()), service.id);
    if missing == 0 {
        return;
    }
    let used: BTreeSet<Slot> = slots.iter().filter_map(|tasks| Some(tasks.first()?.slot)).collect();
    let leftovers: BTreeMap<Slot, &[&Task]> =
        group.slots().filter_map(|tasks| Some((tasks.first()?.slot, tasks))).collect();
    let free = (1..).map(Slot::Replica).filter(|slot| !used.contains(slot));
    for slot in free.take(missing) {
        let is_free = leftovers.get(&slot).is_none_or(|tasks| view.is_vacant(tasks, draft));
        if is_free {
            draft.fill(service, slot, TaskCause::Created, Restarts::default());
        }
    }
}

/// Removes the slots to scale away from `slots`: first those that are not running, then from the
/// most loaded node, highest number first.
fn take_surplus<'t, 'a>(
    view: &View<'a>,
    service: &Service,
    slots: &mut Vec<&'t [&'a Task]>,
    desired: usize,
) -> Vec<&'t [&'a Task]> {
    if service.spec.task.writes_data() && !service.spec.may_leave_volumes() {
        // Remove the highest slots, so that scaling up and down again returns to the same data.
        return slots.split_off(desired);
    }
    let mut victims = Vec::new();
    // The last of `slots` is removed first.
    slots.sort_by_key(|tasks| {
        (running_node(view, tasks).is_none(), tasks.first().map(|task| task.slot))
    });
    while slots.len() > desired
        && slots.last().is_some_and(|tasks| running_node(view, tasks).is_none())
    {
        victims.extend(slots.pop());
    }
    if desired == 0 {
        victims.append(slots);
        return victims;
    }
    let excess = slots.len() - desired;
    let mut by_node = vec![Vec::new(); view.nodes.len()];
    slots.retain(|tasks| {
        running_node(view, tasks).map(|index| by_node[index].push(*tasks)).is_none()
    });
    let key = |index: usize, node_slots: &[&[&Task]]| {
        Some((node_slots.len(), view.nodes[index].tasks, node_slots.last()?[0].slot))
    };
    let counts =
        by_node.iter().map(|node_slots| u32::try_from(node_slots.len()).unwrap_or(u32::MAX));
    let spread = rank::spread(view, &service.spec.task.placement, &Vec::from_iter(counts));
    let keys = by_node.iter().enumerate().map(|(index, node_slots)| key(index, node_slots));
    let mut fullest = Tournament::new(spread, keys.collect(), Ordering::Greater);
    for _ in 0..excess {
        let Some((index, _)) = fullest.winner() else { break };
        victims.extend(by_node[index].pop());
        fullest.count(index, -1);
        fullest.set(index, key(index, &by_node[index]));
    }
    slots.extend(by_node.into_iter().flatten());
    slots.sort_by_key(|tasks| tasks.first().map(|task| task.slot));
    victims
}

/// The node of a slot's newest claim, if that task is running.
fn running_node(view: &View<'_>, tasks: &[&Task]) -> Option<usize> {
    let claim = tasks.iter().rev().find(|task| task.desired == DesiredState::Running)?;
    index_of(&view.nodes, claim.node.filter(|_| claim.status.state == TaskState::Running)?)
}
