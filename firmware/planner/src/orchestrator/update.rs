//! Rolling updates and rollbacks.
//!
//! A slot is *dirty* while its newest task's spec differs from the service's. At most `parallelism`
//! slots are *busy* at a time: from the stop of the old task until the new one runs, plus the
//! delay. A slot whose new task failed is no longer busy: its restart policy takes over, and the
//! failure counts against the rollout. A slot with an unassigned task is never busy, because
//! replacing that task has no visible effect.

use std::collections::BTreeSet;

use bramble_cluster::{
    Command, FailureAction, NodeId, Restarts, Service, StatusReason, Task, TaskCause, TaskSpec,
    TaskState, UpdateConfig, UpdateOrder, UpdateState, UpdateStatus, limits,
};

use crate::{
    draft::Draft,
    health::crash_loop,
    plan::Subject,
    prefetch::{
        fallback,
        gate::{Gate, Readiness},
        siblings::changes_image,
    },
    rollout::{is_equivalent, is_paused},
    scheduler::filter,
    timing::BACKOFF_RESET_AFTER,
    view::{Group, View},
    volumes::handover::must_stop_first,
};

/// The status message of a resumed rollout.
const RESUMED_MESSAGE: &str = "update in progress";

/// The progress of a rollout.
#[derive(Debug, Default)]
struct Progress<'t, 'a> {
    slots: u64,
    busy: u32,
    /// The slots that are not busy, but may still fail or have not converged.
    unsettled: u32,
    failed: u64,
    last_failed: Option<&'a Task>,
    dirty: Vec<(&'t [&'a Task], &'a Task)>,
}

/// Advances a service's rollout, if one is in progress. Returns the nodes that must fetch its
/// image.
pub(super) fn advance<'a>(
    view: &View<'a>,
    service: &'a Service,
    group: &Group<'a>,
    draft: &mut Draft<'a>,
) -> BTreeSet<NodeId> {
    complete_if_recovered(view, service, draft);
    reopen_if_unfinished(view, service, draft);
    let Some((status, config)) = active_rollout(service) else { return BTreeSet::new() };
    let mut progress = Progress::default();
    for tasks in group.active_slots() {
        inspect_slot(view, service, (status, config), tasks, &mut progress, draft);
    }
    let mut gate = Gate::new(view, service);
    let mut pull_failure = None;
    for (tasks, _) in &progress.dirty {
        if let Readiness::Failed(reason) = readiness(view, service, tasks, &mut gate, draft) {
            progress.failed += 1;
            pull_failure = Some(reason);
        }
    }
    if gate.is_volatile {
        draft.unconverged.insert(service.id);
    }
    let ended = |task: &Task| format!(" due to failure or early termination of task {}", task.id);
    let failure = pull_failure.as_ref().map(|reason| format!(": {reason}"));
    if let Some(failure) = failure.or_else(|| progress.last_failed.map(ended))
        && is_over_ratio(&progress, config)
        && config.failure_action != FailureAction::Continue
        // During the trial of a stack update, the operation decides.
        && !service.is_gated
    {
        let reason = view.state.storable_reason(pull_failure.map(|_| StatusReason::PullFailed));
        pause_or_roll_back(view, service, status, config, (&failure, reason), draft);
        return BTreeSet::new();
    }
    if progress.dirty.is_empty() && progress.busy == 0 && progress.unsettled == 0 {
        complete(service, status, draft);
        return BTreeSet::new();
    }
    // A forced restart is not an update.
    let force_update = service.spec.task.force_update;
    let is_newer = |task: &Task| {
        TaskSpec { force_update, ..TaskSpec::clone(&task.spec) } != *service.spec.task
    };
    let is_held = is_held(view, status)
        && !service.is_gated
        && progress.dirty.iter().any(|(_, task)| is_newer(task));

    let parallelism = match config.parallelism {
        _ if is_held => 0,
        0 => u32::MAX,
        limit => limit,
    };
    let free = usize::try_from(parallelism.saturating_sub(progress.busy)).unwrap_or(usize::MAX);
    let awaited = replace(view, (service, config), progress, free, &mut gate, draft);
    let pulling = awaited.map(|image| (StatusReason::Pulling, format!("pulling {image}")));
    let held = is_held.then(|| (StatusReason::Held, "updates are on hold".to_owned()));
    let failed = pull_failure.map(|text| (StatusReason::PullFailed, text));
    let wait = held.or(failed).or(pulling);
    report_wait(view, service, status, wait, draft);
    gate.nodes
}

/// Whether a dirty slot has to wait for the new image. A task is worth keeping if it runs, or if its
/// successor would get the same spec.
fn readiness(
    view: &View<'_>,
    service: &Service,
    tasks: &[&Task],
    gate: &mut Gate<'_, '_>,
    draft: &Draft<'_>,
) -> Readiness {
    let claims = || tasks.iter().filter(|task| draft.is_claim(task));
    let running = claims().find(|task| task.status.state == TaskState::Running);
    let kept =
        running.or_else(|| claims().find(|task| fallback::is_model(view.state, service, task)));
    kept.filter(|task| is_dirty(view, service, task))
        .map_or(Readiness::Ready, |task| gate.check(task))
}

/// Begins to update up to `free` dirty slots. Returns the image that one of them waits for.
fn replace<'a>(
    view: &View<'a>,
    (service, config): (&'a Service, &UpdateConfig),
    progress: Progress<'_, 'a>,
    mut free: usize,
    gate: &mut Gate<'_, 'a>,
    draft: &mut Draft<'a>,
) -> Option<String> {
    // Slots with only an unassigned task do not count towards the parallelism.
    let (waiting, mut placed): (Vec<_>, Vec<_>) =
        progress.dirty.into_iter().partition(|(tasks, task)| {
            let is_other_claim = |other: &&&Task| other.id != task.id && draft.is_claim(other);
            task.node.is_none()
                && !tasks.iter().any(|other| is_other_claim(&other))
                && !fallback::is_model(view.state, service, task)
        });
    for (tasks, _) in waiting {
        update_slot(view, service, config, tasks, draft);
    }
    // Update non-running tasks first.
    placed.sort_by_key(|(_, task)| task.status.state == TaskState::Running);
    let mut awaited = None;
    for (tasks, newest) in placed {
        match (free > 0).then(|| readiness(view, service, tasks, gate, draft)) {
            Some(Readiness::Ready) => {
                free -= 1;
                update_slot(view, service, config, tasks, draft);
                continue;
            }
            Some(Readiness::Missing(node)) => {
                free -= 1;
                awaited = Some(service.spec.task.container.image.name.clone());
                gate.nodes.insert(node);
            }
            Some(Readiness::Awaiting(image)) => {
                free -= 1;
                awaited = Some(image);
            }
            // A tolerated failure keeps its old task and does not hold up the other slots.
            Some(Readiness::Failed(_)) | None => {}
        }
        if newest.node.is_none() && !fallback::is_model(view.state, service, newest) {
            // This pending successor of a running task is already outdated.
            draft.withdraw(newest);
        }
    }
    awaited
}

/// Whether a rollout is on hold. Rollbacks are exempt.
fn is_held(view: &View<'_>, status: &UpdateStatus) -> bool {
    let holds = view.state.cluster().is_some_and(|cluster| cluster.spec.holds_updates);
    holds && status.state == UpdateState::Updating
}

/// Updates the status message when a rollout starts or stops waiting.
fn report_wait(
    view: &View<'_>,
    service: &Service,
    status: &UpdateStatus,
    wait: Option<(StatusReason, String)>,
    draft: &mut Draft<'_>,
) {
    let (reason, wait) = wait.unzip();
    let was_waiting = status.reason().is_some();
    let Some(message) = wait.as_deref().or_else(|| was_waiting.then_some(RESUMED_MESSAGE)) else {
        return;
    };
    let message = &message[..message.floor_char_boundary(limits::MESSAGE_BYTES)];
    // The message of a rollback gives its cause.
    if status.state != UpdateState::Updating || message == status.message {
        return;
    }
    draft.reason(Subject::Service(service.id), format!("{}: {message}", service.spec.name));
    let reason = view.state.storable_reason(reason);
    let status = UpdateStatus { message: message.to_owned(), reason, ..status.clone() };
    let (id, version) = (service.id, service.version);
    draft.last_command(Command::SetUpdateStatus { id, version, status });
}

/// Whether a rollout is in progress.
pub(crate) fn is_in_progress(service: &Service) -> bool {
    active_rollout(service).is_some()
}

/// Ends a pause once restarts have brought every slot to the new spec, and the tasks stay up.
fn complete_if_recovered(view: &View<'_>, service: &Service, draft: &mut Draft<'_>) {
    let Some(status) = service.update_status.as_ref().filter(|_| is_paused(service)) else {
        return;
    };
    let state = view.state;
    let claims = Vec::from_iter(state.tasks_of(service.id).filter(|task| draft.is_claim(task)));
    if claims.len() != state.replicas(service).desired
        || claims.iter().any(|task| !state.runs(task) || is_dirty(view, service, task))
    {
        return;
    }
    let steady_at = claims.iter().map(|task| {
        let started = task.started_at.unwrap_or(task.status.since);
        let min_uptime =
            crash_loop(state, started, task).map_or(BACKOFF_RESET_AFTER, |it| it.recovery);
        state.clock_steps().deadline(started, min_uptime.max(service.spec.update.monitor))
    });
    if steady_at.max().is_some_and(|at| draft.is_due(at)) {
        complete(service, status, draft);
    }
}

/// A rollback that only undoes a scaling ends at once, even in the middle of an update. The other
/// services of the stack would then wait for an image that no node pulls.
fn reopen_if_unfinished(view: &View<'_>, service: &Service, draft: &mut Draft<'_>) {
    let Some(status) = &service.update_status else { return };
    let image = &service.spec.task.container.image;
    let is_old = |task: &Task| view.state.runs(task) && task.spec.container.image != *image;
    if status.state == UpdateState::RollbackCompleted
        && status.completed_at == Some(status.started_at)
        && service.spec.stack().is_some()
        && changes_image(view.state, service)
        && view.state.tasks_of(service.id).any(|task| draft.is_claim(task) && is_old(task))
    {
        let state = UpdateState::RollbackStarted;
        let status = UpdateStatus { state, completed_at: None, ..status.clone() };
        draft.last_command(Command::SetUpdateStatus {
            id: service.id,
            version: service.version,
            status,
        });
    }
}

fn active_rollout(service: &Service) -> Option<(&UpdateStatus, &UpdateConfig)> {
    let status = service.update_status.as_ref()?;
    match status.state {
        UpdateState::Updating => Some((status, &service.spec.update)),
        UpdateState::RollbackStarted => Some((status, &service.spec.rollback)),
        _ => None,
    }
}

/// Whether a task's spec differs from its service's. A placement change counts only if its node no
/// longer qualifies.
pub(super) fn is_dirty(view: &View<'_>, service: &Service, task: &Task) -> bool {
    if task.spec_version == service.spec_version {
        return false;
    }
    let desired = &service.spec.task;
    if !is_equivalent(&task.spec, desired) {
        return true;
    }
    task.spec.placement != desired.placement
        && view.node_of(task).is_none_or(|node_info| !filter::meets(node_info.node, desired))
}

fn inspect_slot<'t, 'a>(
    view: &View<'a>,
    service: &Service,
    (status, config): (&UpdateStatus, &UpdateConfig),
    tasks: &'t [&'a Task],
    progress: &mut Progress<'t, 'a>,
    draft: &mut Draft<'a>,
) {
    let Some(slot) = tasks.first().map(|task| task.slot) else { return };
    let is_unavailable = view.is_unavailable(service, slot);
    if is_unavailable && service.spec.mode.is_global() {
        // A slot on a down node is updated when the node returns.
        return;
    }
    progress.slots += 1;
    let is_from_rollout = |task: &Task| {
        task.cause == TaskCause::Updated
            && task.spec_version == service.spec_version
            && task.created_at >= status.started_at
    };
    let failed = tasks.iter().find(|task| is_from_rollout(task) && has_failed(view, task, config));
    if let Some(task) = failed {
        progress.failed += 1;
        progress.last_failed = Some(task);
    }
    let mut claims = tasks.iter().rev().filter(|task| draft.is_claim(task)).copied();
    let (newest, older) = (claims.next(), claims.next());
    if is_unavailable && newest.is_none_or(|newest| newest.node.is_some()) {
        // The slot waits for its volume's node. That delays the rollout's completion, but not other
        // slots.
        progress.unsettled += 1;
        return;
    }
    let Some(newest) = newest else {
        progress.busy += 1;
        return;
    };
    if draft.is_requested(service.id, newest.slot) {
        progress.busy += 1;
    } else if is_dirty(view, service, newest) {
        progress.dirty.push((tasks, newest));
    } else if newest.cause == TaskCause::Updated && newest.status.state < TaskState::Running {
        // It may stem from a rolled-back update whose spec is current again.
        progress.busy += 1;
    } else if is_from_rollout(newest) && newest.status.state == TaskState::Running {
        let started = newest.started_at.unwrap_or(newest.status.since);
        if !draft.has_elapsed(started, config.delay) {
            progress.busy += 1;
        } else if !draft.has_elapsed(started, config.monitor) {
            progress.unsettled += 1;
        }
    } else if older
        .is_some_and(|older| is_dirty(view, service, older) || !view.is_lost(older, draft))
    {
        // The new task failed and is tried again while the old one still runs.
        progress.unsettled += 1;
    }
}

/// Whether a task counts as a failure of the rollout that created it: it could not start, or exited
/// within the monitor period.
fn has_failed(view: &View<'_>, task: &Task, config: &UpdateConfig) -> bool {
    // A rollback would interrupt a migration, and a pause would outlast a start that is only slow.
    if task.status.is_slow_start() {
        return config.failure_action == FailureAction::Rollback && !task.spec.writes_data();
    }
    let is_failure = match task.status.state {
        TaskState::Failed | TaskState::Rejected => true,
        // A long-running task has exited.
        TaskState::Complete => {
            task.spec.restart.condition == bramble_cluster::RestartCondition::Any
        }
        _ => false,
    };
    let run_time = |started| view.state.clock_steps().elapsed(started, task.status.since);
    is_failure && task.started_at.is_none_or(|started| run_time(started) <= config.monitor)
}

fn is_over_ratio(progress: &Progress<'_, '_>, config: &UpdateConfig) -> bool {
    let allowed = u64::from(config.max_failure_millionths).saturating_mul(progress.slots);
    progress.failed.saturating_mul(1_000_000) > allowed
}

/// Replaces a slot's task with one that has the current spec.
fn update_slot<'a>(
    view: &View<'a>,
    service: &'a Service,
    config: &UpdateConfig,
    tasks: &[&'a Task],
    draft: &mut Draft<'a>,
) {
    let claims: Vec<&Task> = tasks.iter().filter(|task| draft.is_claim(task)).copied().collect();
    let Some(newest) = claims.last() else { return };
    let is_alive = |task: &&Task| task.is_alive();
    let is_current = |task: &&Task| is_alive(task) && !is_dirty(view, service, task);
    if claims.iter().any(&is_current) {
        // After an early rollback, the running task is up to date again.
        claims.iter().filter(|task| !is_current(task)).for_each(|task| draft.withdraw(task));
        return;
    }
    let kept = match config.order {
        UpdateOrder::StopFirst => None,
        UpdateOrder::StartFirst if must_stop_first(view.state, &service.spec) => None,
        UpdateOrder::StartFirst => {
            let is_running = |task: &&&Task| task.status.state == TaskState::Running;
            claims
                .iter()
                .rev()
                .find(is_running)
                .or_else(|| claims.iter().rev().find(|task| is_alive(task)))
        }
    };
    for task in claims.iter().filter(|task| kept.is_none_or(|kept| kept.id != task.id)) {
        draft.withdraw(task);
    }
    let is_waiting = newest.node.is_none() && claims.len() == 1;
    let cause = if is_waiting { TaskCause::Created } else { TaskCause::Updated };
    if kept.is_some() || view.is_vacant(tasks, draft) {
        draft.fill(service, newest.slot, cause, Restarts::default());
    }
}

fn pause_or_roll_back(
    view: &View<'_>,
    service: &Service,
    status: &UpdateStatus,
    config: &UpdateConfig,
    (failure, reason): (&str, Option<StatusReason>),
    draft: &mut Draft<'_>,
) {
    let is_forward = status.state == UpdateState::Updating;
    let rolls_back = is_forward
        && config.failure_action == FailureAction::Rollback
        // Another service may have taken over one of its former host names.
        && service.previous_spec.as_ref().is_some_and(|previous| {
            view.state.check_route_change(service.id, previous).is_ok()
        });
    let summary = match (is_forward, rolls_back) {
        (true, true) => "update rolled back",
        (true, false) => "update paused",
        (false, _) => "rollback paused",
    };
    let message = format!("{summary}{failure}");
    draft.reason(Subject::Service(service.id), format!("{}: {message}", service.spec.name));
    let (id, version) = (service.id, service.version);
    draft.last_command(if rolls_back {
        Command::RollbackService { id, version, message, reason }
    } else {
        let state = if is_forward { UpdateState::Paused } else { UpdateState::RollbackPaused };
        let status = UpdateStatus { state, message, reason, ..status.clone() };
        Command::SetUpdateStatus { id, version, status }
    });
}

fn complete(service: &Service, status: &UpdateStatus, draft: &mut Draft<'_>) {
    let (state, message) = if matches!(status.state, UpdateState::Updating | UpdateState::Paused) {
        (UpdateState::Completed, "update completed")
    } else {
        (UpdateState::RollbackCompleted, "rollback completed")
    };
    // No task records a failed pull, so its reason stays in the message.
    let keeps_cause = state == UpdateState::RollbackCompleted
        && status.reason() == Some(StatusReason::PullFailed);
    let message = match status.message.split_once(": ") {
        Some((_, cause)) if keeps_cause => format!("{message}: {cause}"),
        _ => message.to_owned(),
    };
    draft.reason(Subject::Service(service.id), format!("{}: {message}", service.spec.name));
    draft.last_command(Command::SetUpdateStatus {
        id: service.id,
        version: service.version,
        status: UpdateStatus {
            state,
            started_at: status.started_at,
            completed_at: Some(draft.now),
            message,
            reason: status.reason.filter(|_| keeps_cause),
        },
    });
}

#[cfg(test)]
mod tests;
