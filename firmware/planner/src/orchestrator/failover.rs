//! Failover that can be cancelled.
//!
//! A node that is down may only be disconnected. Its task therefore keeps its claim until the
//! replacement runs, and the replacement is cancelled if the node returns first.

use bramble_cluster::{
    NodeState, OnPartition, Service, StatusReason, Task, TaskCause, TaskState, Timestamp,
};

use super::{restart, update};
use crate::{
    draft::Draft,
    plan::Subject,
    timing::RETURN_GRACE,
    view::{View, slot_name},
    volumes::data_name,
};

/// Whether a task can continue when its node returns. `others` are the other claims of its slot.
pub(super) fn can_resume(
    view: &View<'_>,
    service: &Service,
    task: &Task,
    others: &[&Task],
) -> bool {
    let mut specs = others.iter().map(|it| &it.spec).chain([&task.spec, &service.spec.task]);
    let has_local_data = task.spec.local_volume().is_some()
        || (task.spec.writes_data() && data_name(view.state, task).is_some());
    // Placing a replacement binds the slot to the volumes of its node.
    let takes_data = |other: &&Task| has_local_data && other.node.is_some();
    let needs_address = |other: &&Task| {
        other.status.reason() == Some(StatusReason::AddressInUse)
            && task.spec.fixed_addresses.iter().any(|ip| other.spec.fixed_addresses.contains(ip))
    };
    task.status.state >= TaskState::Starting
        && view.node_of(task).is_some_and(|node_info| !node_info.node.has_left)
        && specs.all(|spec| spec.on_partition != OnPartition::Stop)
        && (!has_local_data || service.spec.may_leave_volumes())
        && !others.iter().any(|other| takes_data(other) || needs_address(other))
}

/// Whether a lost task's claim would hold up a rolling update, or the next run of a job.
pub(super) fn blocks_progress(
    view: &View<'_>,
    service: &Service,
    task: &Task,
    replacements: &[&Task],
) -> bool {
    let is_outdated = update::is_in_progress(service) && update::is_dirty(view, service, task);
    replacements.iter().any(|other| {
        let is_final = other.status.state.is_terminal() && !restart::is_retried(other);
        (is_outdated && !other.is_alive()) || (service.spec.mode.is_job() && is_final)
    })
}

/// The claim that holds a slot: the newest that has run, or else the oldest.
pub(super) fn incumbent<'a>(
    view: &View<'_>,
    service: &Service,
    claims: &[&'a Task],
) -> Option<&'a Task> {
    if let Some(oldest) = claims.first().filter(|task| follows_owner(view, service, task)) {
        return Some(oldest);
    }
    let has_run =
        |task: &&&Task| task.started_at.is_some() || task.status.state == TaskState::Complete;
    claims.iter().rfind(has_run).or_else(|| claims.first()).copied()
}

/// Whether a sidecar's owner has a replacement that is still starting on another node. The owner
/// may yet stay, so the sidecar's own replacement decides nothing by running.
fn follows_owner(view: &View<'_>, service: &Service, task: &Task) -> bool {
    let owners = || view.state.joinable_tasks(&task.spec);
    !task.spec.network_of.is_empty()
        && !service.spec.mode.is_job()
        && owners().filter(|owner| owner.node == task.node).any(|owner| {
            owners().any(|other| other.slot == owner.slot && other.created > owner.created)
        })
}

/// Since when a task's node has been ready; `None` if it is not.
pub(super) fn ready_since(view: &View<'_>, task: &Task) -> Option<Timestamp> {
    let status = &view.node_of(task).filter(|it| it.state == NodeState::Ready)?.node.status;
    Some(if status.state == NodeState::Ready { status.since } else { view.now })
}

/// Cancels the replacements of a task whose node returned before they ran, now or after
/// [`RETURN_GRACE`]. Returns false if they go ahead.
pub(super) fn cancel(
    view: &View<'_>,
    service: &Service,
    (task, returned_at): (&Task, Timestamp),
    replacements: &[&Task],
    draft: &mut Draft<'_>,
) -> bool {
    let is_done = task.status.state == TaskState::Complete && !restart::is_retried(task);
    let goes_ahead = |other: &&Task| {
        (other.started_at.is_some_and(|at| at <= returned_at)
            && !follows_owner(view, service, task))
            || other.status.state == TaskState::Complete
            || (other.cause == TaskCause::Updated && update::is_dirty(view, service, task))
    };
    if !(task.is_alive() || is_done) || replacements.iter().any(goes_ahead) {
        return false;
    }
    // A node that rebooted has yet to report that the container is gone. A replacement keeps its
    // progress until then, unless a second instance could repeat a job or write to the same files.
    let may_overlap = !is_done
        && !service.spec.mode.is_job()
        && task.spec.container.mounts.iter().all(|mount| mount.is_read_only);
    let is_starting = replacements.iter().all(|other| other.is_alive());
    if may_overlap && is_starting && !draft.has_elapsed(returned_at, RETURN_GRACE) {
        return true;
    }
    let name = slot_name(view, &task.service_name, task.slot);
    let text = format!("{name} is not replaced: its node returned before the replacement ran");
    draft.reason(Subject::Task(task.id), text);
    replacements.iter().for_each(|other| draft.withdraw(other));
    true
}

#[cfg(test)]
mod tests;
