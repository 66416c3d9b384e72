//! Reconciles one slot's current task and its successor.

use bramble_cluster::{
    Availability, OnPartition, Service, ServiceMode, Task, TaskCause, TaskState, UpdateOrder,
    UpdateState,
};

use super::{failover, restart, update};
use crate::{
    draft::{Draft, Request},
    plan::Subject,
    scheduler::filter,
    timing::{CAPACITY_TIMEOUT, SUCCESSOR_TIMEOUT},
    view::View,
    volumes::replication::delays_drain,
};

/// Why a task cannot stay on its node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum EvictionReason {
    Drained,
    Leaving,
    Displaced,
}

/// Reconciles a slot that should be filled. `tasks` are all its tasks, oldest first.
pub(super) fn reconcile<'a>(
    view: &View<'a>,
    service: &'a Service,
    tasks: &[&'a Task],
    draft: &mut Draft<'a>,
) {
    let Some(latest) = tasks.last() else { return };
    let mut claims: Vec<&Task> =
        tasks.iter().filter(|task| draft.is_claim(task)).copied().collect();
    let is_alive_but_lost = |task: &Task, draft: &mut Draft<'_>| {
        !task.status.state.is_terminal() && view.is_lost(task, draft)
    };
    let incumbent = failover::incumbent(view, service, &claims).map(|task| task.id);
    let lost: Vec<&Task> = claims.extract_if(.., |task| is_alive_but_lost(task, draft)).collect();
    for task in &lost {
        let is_kept = incumbent == Some(task.id)
            && !failover::blocks_progress(view, service, task, &claims)
            && claims.iter().all(|other| other.created > task.created)
            && can_stay(view, service, task, &claims);
        if !is_kept {
            draft.withdraw(task);
        }
    }
    if resolve_return(view, service, &claims, draft) {
        return;
    }
    match claims.split_last() {
        None if view.is_vacant(tasks, draft) => {
            let cause = cause_after(service, latest, !lost.is_empty());
            draft.fill(service, latest.slot, cause, latest.restarts);
        }
        None => {}
        Some((task, [])) if task.status.state.is_terminal() => {
            // A cancelled replacement may still be stopping.
            let later = tasks.partition_point(|other| other.created <= task.created);
            if view.is_vacant(&tasks[later..], draft) {
                restart::reconcile(service, task, draft);
            }
        }
        Some((task, [])) => move_if_needed(view, service, task, draft),
        Some((newest, predecessors)) => resolve_claims(view, service, newest, predecessors, draft),
    }
}

fn can_stay(view: &View<'_>, service: &Service, task: &Task, others: &[&Task]) -> bool {
    eviction(view, service, task).is_none() && failover::can_resume(view, service, task, others)
}

/// Decides between a task whose node has returned and its replacement. Returns false if the usual
/// rules apply to these claims.
fn resolve_return(
    view: &View<'_>,
    service: &Service,
    claims: &[&Task],
    draft: &mut Draft<'_>,
) -> bool {
    let [task, .., newest] = claims else { return false };
    let Some(since) = failover::ready_since(view, task) else { return false };
    // Only a failover moves a stop-first task that still has its claim.
    let is_stop_first = newest.cause == TaskCause::Moved && !is_start_first(service);
    if since < newest.created_at && !is_stop_first {
        return false;
    }
    if can_stay(view, service, task, &claims[1..]) {
        return failover::cancel(view, service, (task, since), &claims[1..], draft);
    }
    if is_stop_first {
        draft.withdraw(task);
    }
    is_stop_first
}

/// The cause to record for a slot's next task, unless that is a restart.
///
/// The task belongs to the rollout if one is in progress and the slot is empty, or if the rollout's
/// own task was lost before it ran. The slot then counts as busy until a task runs in it.
pub(super) fn cause_after(service: &Service, latest: &Task, is_taken: bool) -> TaskCause {
    let is_unfinished = latest.cause == TaskCause::Updated
        && latest.spec_version == service.spec_version
        && latest.started_at.is_none();
    if is_unfinished || (!is_taken && update::is_in_progress(service)) {
        TaskCause::Updated
    } else {
        TaskCause::Moved
    }
}

/// Moves a slot's only live claim if it cannot stay on its node.
fn move_if_needed<'a>(
    view: &View<'a>,
    service: &'a Service,
    task: &'a Task,
    draft: &mut Draft<'a>,
) {
    let Some(eviction) = eviction(view, service, task) else { return };
    if let (EvictionReason::Displaced, Some(node_info)) = (eviction, view.node_of(task)) {
        let text = match view.state.unmounted_disk(node_info.node, &task.spec) {
            Some(disk) => format!("disk {disk} is not mounted on {}", node_info.name()),
            None => format!("{} no longer meets its constraints", node_info.name()),
        };
        draft.reason(Subject::Task(task.id), text);
    }
    if is_start_first(service) {
        draft.request(Request {
            service,
            slot: task.slot,
            cause: cause_after(service, task, true),
            restarts: task.restarts,
            // A departing node stops its tasks anyway, so stopping them early gains nothing.
            is_optional: eviction == EvictionReason::Leaving,
        });
    } else {
        draft.withdraw(task);
    }
}

/// Decides between a successor and its predecessors.
pub(super) fn resolve_claims<'a>(
    view: &View<'a>,
    service: &'a Service,
    newest: &'a Task,
    predecessors: &[&'a Task],
    draft: &mut Draft<'a>,
) {
    let is_viable =
        |task: &&&Task| !task.status.state.is_terminal() && eviction(view, service, task).is_none();
    let has_viable_predecessor = predecessors.iter().any(|task| is_viable(&task));
    let state = newest.status.state;
    if state == TaskState::Running {
        predecessors.iter().for_each(|predecessor| draft.withdraw(predecessor));
        return;
    }
    if state.is_terminal() {
        let is_update =
            predecessors.iter().any(|predecessor| update::is_dirty(view, service, predecessor));
        if has_viable_predecessor && !is_update {
            draft.withdraw(newest);
            return;
        }
        for predecessor in predecessors
            .iter()
            .filter(|predecessor| !is_viable(predecessor) || !restart::is_retried(newest))
        {
            draft.withdraw(predecessor);
        }
        restart::reconcile(service, newest, draft);
        return;
    }
    if has_viable_predecessor && eviction(view, service, newest).is_some() {
        draft.withdraw(newest);
        return;
    }
    for predecessor in predecessors {
        let must_stop = if is_viable(&predecessor) {
            // The successor is up to date and waits for its predecessor's resources.
            newest.node.is_none()
                && !update::is_dirty(view, service, newest)
                && blocks_successor(view, newest, predecessor)
                && draft.has_elapsed(newest.created_at, CAPACITY_TIMEOUT)
        } else {
            predecessor.status.state.is_terminal()
                || newest.node.is_none()
                || draft.has_elapsed(newest.created_at, SUCCESSOR_TIMEOUT)
        };
        if must_stop {
            draft.withdraw(predecessor);
        }
    }
}

/// Whether a successor needs the resources that its predecessor holds. Start-first then falls back
/// to stop-first, or a rollout on full nodes would never finish.
fn blocks_successor(view: &View<'_>, newest: &Task, predecessor: &Task) -> bool {
    view.node_of(predecessor).is_some_and(|node_info| {
        filter::fits_in_place_of(node_info, &newest.spec, &predecessor.spec)
    })
}

/// The reason why a task must leave its node, if any.
fn eviction(view: &View<'_>, service: &Service, task: &Task) -> Option<EvictionReason> {
    if service.spec.mode.is_global() {
        // Global services are reconciled per node instead.
        return None;
    }
    let node_info = view.node_of(task)?;
    if node_info.node.spec.availability == Availability::Drain && !delays_drain(view.state, task) {
        return Some(EvictionReason::Drained);
    }
    if node_info.is_leaving {
        return Some(EvictionReason::Leaving);
    }
    let desired = &service.spec.task;
    let is_viable = filter::can_host(node_info, &task.spec)
        && (is_rolling(service) || filter::meets(node_info.node, desired));
    (!is_viable).then_some(EvictionReason::Displaced)
}

/// A rollout in progress controls when tasks move to meet changed constraints.
fn is_rolling(service: &Service) -> bool {
    service.update_status.as_ref().is_some_and(|status| {
        !matches!(status.state, UpdateState::Completed | UpdateState::RollbackCompleted)
    })
}

/// Whether a task that must move keeps running until its successor runs.
///
/// Never for jobs, or with a local volume or device, which cannot be on both nodes. Otherwise if
/// updates are start-first, or the service has several replicas that may overlap.
pub(super) fn is_start_first(service: &Service) -> bool {
    // A job's side effects must happen once.
    let task = &service.spec.task;
    let has_device = !task.container.privileges.devices.is_empty();
    let is_pinned = task.writes_data() && !service.spec.may_leave_volumes();
    if is_pinned || task.local_volume().is_some() || has_device || service.spec.mode.is_job() {
        return false;
    }
    if !task.fixed_addresses.is_empty() {
        return false;
    }
    let is_single = matches!(service.spec.mode, ServiceMode::Replicated { replicas: ..=1 });
    let is_exclusive = service.spec.task.on_partition == OnPartition::Stop;
    (!is_single && !is_exclusive) || service.spec.update.order == UpdateOrder::StartFirst
}
