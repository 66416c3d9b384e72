//! Rebalancing: moves tasks to a new or returning node, one at a time.
//!
//! Moves are start-first, have a cooldown and happen only when the plan is otherwise empty. Each
//! must strictly improve the spread in the scheduler's order (preferences, the service's tasks, all
//! tasks), so rebalancing terminates. A single stop-first replica is never moved, because that
//! would cause downtime.

use std::collections::BTreeSet;

use bramble_cluster::{
    DesiredState, NodeState, Service, ServiceId, ServiceMode, Slot, Task, TaskCause, TaskState,
};

use super::{slot::is_start_first, update::is_in_progress};
use crate::{
    draft::{Draft, Request},
    plan::Subject,
    scheduler::{filter::Demand, rank, task_counts::TaskCounts},
    timing::{REBALANCE_AFTER, REBALANCE_COOL_DOWN},
    view::{Group, View, slot_name},
};

/// Moves one task to a less loaded node, if a move is due. `balanced` caches the services that
/// cannot be improved. Sidecars and their owners (`grouped`) are not moved.
pub(crate) fn plan_move<'a>(
    view: &View<'a>,
    grouped: &BTreeSet<ServiceId>,
    balanced: &mut BTreeSet<ServiceId>,
    draft: &mut Draft<'a>,
) {
    if !draft.is_empty() || !is_stable(view, draft) {
        return;
    }
    let is_eligible: Vec<bool> =
        view.nodes.iter().map(|node_info| is_ready_long_enough(node_info, draft)).collect();
    if !is_eligible.contains(&true) {
        return;
    }
    let mut best: Option<Move<'a>> = None;
    let mut known = balanced.iter().peekable();
    let services = view.state.services().iter().filter(|(id, _)| known.next_if_eq(id).is_none());
    for (id, service) in Vec::from_iter(services.filter(|(id, _)| !grouped.contains(id))) {
        let counts = is_movable(view, service).then(|| TaskCounts::of(view, service));
        // A node can become a target when its failures expire.
        if let Some(expiry) = counts.as_ref().and_then(|counts| counts.next_failure_expiry) {
            draft.wake_at(expiry);
        }
        let Some((to, gains)) = counts.as_ref().and_then(|counts| gains(view, service, counts))
        else {
            // Failures expire over time.
            if counts.is_none_or(|counts| counts.failures.iter().all(|count| *count == 0)) {
                balanced.insert(*id);
            }
            continue;
        };
        let found = is_eligible[to].then(|| best_move(view, service, to, &gains));
        let Some(found) = found.flatten() else { continue };
        if best.as_ref().is_none_or(|best| found.gain > best.gain) {
            best = Some(found);
        }
    }
    if let Some(found) = best {
        let from = view.nodes[found.from].name();
        let to = view.nodes[found.to].name();
        let name = slot_name(view, &found.service.spec.name, found.task.slot);
        draft.reason(
            Subject::Task(found.task.id),
            format!("{name} moves from {from} to {to} to rebalance the cluster"),
        );
        draft.request(Request {
            service: found.service,
            slot: found.task.slot,
            cause: TaskCause::Balanced,
            restarts: found.task.restarts,
            is_optional: true,
        });
    }
}

struct Move<'a> {
    service: &'a Service,
    task: &'a Task,
    from: usize,
    to: usize,
    gain: rank::Gain,
}

/// Whether the last move and its cooldown have finished, and no task is being replaced.
fn is_stable(view: &View<'_>, draft: &mut Draft<'_>) -> bool {
    let last = view.tally.moved.keys().next_back().copied();
    if last.is_some_and(|last| !draft.is_due(last + REBALANCE_COOL_DOWN)) {
        return false;
    }
    !view.tally.moving.keys().filter_map(|id| view.state.task(*id)).any(|task| {
        let slot = Group::of_slots(view.state, task.service, &[task.slot].into());
        let mut claims = slot.tasks.iter().rev().filter(|it| it.desired == DesiredState::Running);
        claims.next().is_some_and(|newest| newest.id == task.id) && claims.next().is_some()
    })
}

/// Whether a node has been ready long enough to receive tasks.
fn is_ready_long_enough(node_info: &crate::view::NodeInfo<'_>, draft: &mut Draft<'_>) -> bool {
    node_info.accepts_tasks()
        && node_info.node.status.state == NodeState::Ready
        && draft.is_due(node_info.node.status.since + REBALANCE_AFTER)
}

fn is_movable(view: &View<'_>, service: &Service) -> bool {
    let ServiceMode::Replicated { replicas } = service.spec.mode else { return false };
    // A sibling must not move into the gap of a replica that is stopped or restarting.
    let claims =
        view.state.tasks_of(service.id).filter(|task| task.desired == DesiredState::Running);
    is_start_first(service)
        && claims.count() as u64 >= u64::from(replicas)
        && !is_in_progress(service)
        && view.state.volumes().sources(service, &service.spec.task, Slot::Replica(1)).is_empty()
}

/// The destination for a service's task, and the gain for each source node; `None` if no move
/// helps.
fn gains(
    view: &View<'_>,
    service: &Service,
    task_counts: &TaskCounts,
) -> Option<(usize, Vec<Option<rank::Gain>>)> {
    let spread = rank::spread(view, &service.spec.task.placement, &task_counts.claims);
    // The node that the scheduler would choose. It decides again when the task is created.
    let demand = Demand::new(view, service, &service.spec.task, Slot::Replica(0), task_counts);
    let to = spread.best(&view.nodes, &demand, task_counts)?;
    let gain = |from: usize| {
        spread.gain(from, to, &view.nodes, task_counts).filter(|_| task_counts.claims[from] > 0)
    };
    let gains = (0..view.nodes.len()).map(gain);
    let has_gain = task_counts.failures[to] == 0 && gains.clone().any(|gain| gain.is_some());
    has_gain.then(|| (to, gains.collect()))
}

/// The task whose move improves the service's spread most.
fn best_move<'a>(
    view: &View<'a>,
    service: &'a Service,
    to: usize,
    gains: &[Option<rank::Gain>],
) -> Option<Move<'a>> {
    let mut best: Option<Move<'a>> = None;
    for task in Group::of_service(view.state, service.id).slots().filter_map(sole_running_task) {
        let Some(from) = task.node.and_then(|node| crate::view::index_of(&view.nodes, node)) else {
            continue;
        };
        let Some(gain) = gains[from] else { continue };
        if best.as_ref().is_none_or(|best| gain >= best.gain) {
            best = Some(Move { service, task, from, to, gain });
        }
    }
    best
}

/// A slot's task, if it is running and is the only one.
fn sole_running_task<'a>(tasks: &[&'a Task]) -> Option<&'a Task> {
    let mut claims = tasks.iter().filter(|task| task.desired == DesiredState::Running);
    let task = claims.next().filter(|task| task.status.state == TaskState::Running)?;
    claims.next().is_none().then_some(*task)
}

#[cfg(test)]
mod tests;
