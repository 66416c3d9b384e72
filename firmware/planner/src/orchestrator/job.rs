//! Jobs: tasks that run to completion.
//!
//! A job *runs* once per change of its task spec, including `service update --force`. A slot is
//! done when its task has succeeded or will not be retried. It keeps that task and is not refilled
//! in this run.
//!
//! A scheduled job runs only on its schedule, not when it is created or edited. A run that falls
//! due during another starts after it. Several missed runs result in one.

use std::sync::Arc;

use bramble_cluster::{Command, Schedule, Service, Task};

use super::{global, replicated, restart};
use crate::{
    draft::Draft,
    plan::Subject,
    view::{Group, View},
    volumes,
};

/// Reconciles a replicated job within its concurrency limit.
pub(super) fn reconcile_replicated<'a>(
    view: &View<'a>,
    service: &'a Service,
    group: &Group<'a>,
    (completions, concurrent): (u32, u32),
    draft: &mut Draft<'a>,
) {
    stop_earlier_runs(service, group, draft);
    let is_done = |tasks: &[&Task]| {
        let claim = tasks.iter().rev().find(|task| draft.is_claim(task));
        claim.is_some_and(|task| task.status.state.is_terminal() && !restart::is_retried(task))
    };
    let done = group.slots().filter(|tasks| is_done(tasks)).count();
    let done = u32::try_from(done).unwrap_or(u32::MAX);
    let slots = done.saturating_add(concurrent.max(1)).min(completions);
    replicated::reconcile(view, service, group, slots, draft);
}

/// Reconciles a job with one slot on every eligible node.
pub(super) fn reconcile_global<'a>(
    view: &View<'a>,
    service: &'a Service,
    group: &Group<'a>,
    draft: &mut Draft<'a>,
) {
    stop_earlier_runs(service, group, draft);
    global::reconcile(view, service, group, draft);
}

/// Starts a run if one is due. Returns whether the job has a current run.
pub(super) fn start_run_if_due(
    view: &View<'_>,
    service: &Service,
    group: &Group<'_>,
    draft: &mut Draft<'_>,
) -> bool {
    // Validation has already rejected invalid schedules.
    let Some(schedule) = Schedule::of_job(&service.spec.labels, view.state.settings()) else {
        return true;
    };
    // Each run has its own counter. A task of this run with an older specification shows that the
    // job was edited since, which must not run it again: its tasks finish and get no successors.
    let run = service.spec.task.force_update;
    let is_edited = group
        .tasks
        .iter()
        .any(|task| task.spec.force_update >= run && task.spec_version != service.spec_version)
        && group.tasks.iter().all(|task| task.spec_version != service.spec_version);
    for task in group.tasks.iter().filter(|task| is_edited && !task.status.state.is_terminal()) {
        let must_stop =
            task.node.is_none() || view.is_lost(task, draft) || volumes::must_stop(view, task);
        if must_stop && draft.is_claim(task) {
            draft.withdraw(task);
        }
    }
    let is_active = |task: &&&Task| {
        let is_retried = !is_edited && restart::is_retried(task);
        draft.is_claim(task) && (!task.status.state.is_terminal() || is_retried)
    };
    let is_idle = !group.tasks.iter().any(|task| is_active(&task));
    if is_idle
        && let Some(next) = schedule.next(service.updated_at)
        && draft.is_due(next)
    {
        let mut spec = service.spec.clone();
        let last = group.tasks.iter().map(|task| task.spec.force_update).fold(run, u64::max);
        Arc::make_mut(&mut spec.task).force_update = last + 1;
        let (id, version) = (service.id, service.version);
        draft.reason(Subject::Service(id), format!("{}: starting a scheduled run", spec.name));
        draft.last_command(Command::UpdateService { id, version, spec: Box::new(spec) });
    }
    run > 0 && !is_edited
}

/// Withdraws the tasks of earlier runs to free their slots.
fn stop_earlier_runs(service: &Service, group: &Group<'_>, draft: &mut Draft<'_>) {
    for task in group.tasks.iter().filter(|task| task.spec_version != service.spec_version) {
        if draft.is_claim(task) {
            draft.withdraw(task);
        }
    }
}

#[cfg(test)]
mod tests;
