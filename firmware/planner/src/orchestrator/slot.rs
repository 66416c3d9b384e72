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
    timing::{CAPACITY_TIMEOUT, TIMEOUT},
    view::View,
    volumes::replication::delays_drain,
};

/// Why a task cannot stay on its node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Departure {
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
    let mut here: Vec<&Task> = tasks.iter().filter(|task| draft.is_claim(task)).copied().collect();
    let is_alive_but_lost = |task: &Task, draft: &mut Draft<'_>| {
        !task.status.state.is_terminal() && view.is_lost(task, draft)
    };
    let incumbent = failover::incumbent(view, service, &here).map(|task| task.id);
    let lost: Vec<&Task> = here.extract_if(.., |task| is_alive_but_lost(task, draft)).collect();
    for task in &lost {
        let is_kept = incumbent == Some(task.id)
            && !failover::blocks_progress(view, service, task, &here)
            && here.iter().all(|other| other.created > task.created)
            && can_stay(view, service, task, &here);
        if !is_kept {
            draft.withdraw(task);
        }
    }
    if settle_return(view, service, &here, draft) {
        return;
    }
    match here.split_last() {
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
        Some((newest, predecessors)) => settle(view, service, newest, predecessors, draft),
    }
}

fn can_stay(view: &View<'_>, service: &Service, task: &Task, others: &[&Task]) -> bool {
    departure(view, service, task).is_none() && failover::can_resume(view, service, task, others)
}

/// Decides between a task whose node has returned and its replacement. Returns false if the usual
/// rules apply to these claims.
fn settle_return(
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
    let Some(departure) = departure(view, service, task) else { return };
    if let (Departure::Displaced, Some(node_info)) = (departure, view.node_of(task)) {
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
            is_optional: departure == Departure::Leaving,
        });
    } else {
        draft.withdraw(task);
    }
}

/// Decides between a successor and its predecessors.
pub(super) fn settle<'a>(
    view: &View<'a>,
    service: &'a Service,
    newest: &'a Task,
    predecessors: &[&'a Task],
    draft: &mut Draft<'a>,
) {
    let is_fit = |task: &&&Task| {
        !task.status.state.is_terminal() && departure(view, service, task).is_none()
    };
    let has_fit_elder = predecessors.iter().any(|task| is_fit(&task));
    let state = newest.status.state;
    if state == TaskState::Running {
        predecessors.iter().for_each(|elder| draft.withdraw(elder));
        return;
    }
    if state.is_terminal() {
        let is_update = predecessors.iter().any(|elder| update::is_dirty(view, service, elder));
        if has_fit_elder && !is_update {
            draft.withdraw(newest);
            return;
        }
        for elder in
            predecessors.iter().filter(|elder| !is_fit(elder) || !restart::is_retried(newest))
        {
            draft.withdraw(elder);
        }
        restart::reconcile(service, newest, draft);
        return;
    }
    if has_fit_elder && departure(view, service, newest).is_some() {
        draft.withdraw(newest);
        return;
    }
    for elder in predecessors {
        let is_over = if is_fit(&elder) {
            // The successor is up to date and waits for its predecessor's resources.
            newest.node.is_none()
                && !update::is_dirty(view, service, newest)
                && is_in_the_way(view, newest, elder)
                && draft.has_elapsed(newest.created_at, CAPACITY_TIMEOUT)
        } else {
            elder.status.state.is_terminal()
                || newest.node.is_none()
                || draft.has_elapsed(newest.created_at, TIMEOUT)
        };
        if is_over {
            draft.withdraw(elder);
        }
    }
}

/// Whether a successor needs the resources that its predecessor holds. Start-first then falls back
/// to stop-first, or a rollout on full nodes would never finish.
fn is_in_the_way(view: &View<'_>, newest: &Task, elder: &Task) -> bool {
    view.node_of(elder)
        .is_some_and(|node_info| filter::fits_in_place_of(node_info, &newest.spec, &elder.spec))
}

/// The reason why a task must leave its node, if any.
fn departure(view: &View<'_>, service: &Service, task: &Task) -> Option<Departure> {
    if service.spec.mode.is_global() {
        // Global services are reconciled per node instead.
        return None;
    }
    let node_info = view.node_of(task)?;
    if node_info.node.spec.availability == Availability::Drain && !delays_drain(view.state, task) {
        return Some(Departure::Drained);
    }
    if node_info.is_leaving {
        return Some(Departure::Leaving);
    }
    let wanted = &service.spec.task;
    let is_fit = filter::can_host(node_info, &task.spec)
        && (is_rolling(service) || filter::meets(node_info.node, wanted));
    (!is_fit).then_some(Departure::Displaced)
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
    let is_bound = service.spec.task.on_partition == OnPartition::Stop;
    (!is_single && !is_bound) || service.spec.update.order == UpdateOrder::StartFirst
}
