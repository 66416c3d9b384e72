//! Prunes the task history.

use bramble_cluster::{DesiredState, Task, TaskCause, limits};

use crate::{
    draft::Draft, orchestrator::update::is_in_progress, timing::REBALANCE_COOL_DOWN, view::View,
};

/// Removes each slot's oldest terminal tasks beyond the history limit, and those marked for
/// removal.
pub(crate) fn prune(view: &View<'_>, draft: &mut Draft<'_>) {
    let limit = view
        .state
        .cluster()
        .map_or(limits::TASK_HISTORY_DEFAULT, |cluster| cluster.spec.task_history_limit);
    for group in &view.groups {
        // A rollout counts failures from the failed tasks, so keep one per slot.
        let limit = if group.service.is_some_and(is_in_progress) { limit.max(1) } else { limit };
        draft.plan_service(group.id, |draft| {
            group.slots().for_each(|it| prune_slot(it, limit, draft))
        });
    }
}

fn prune_slot(tasks: &[&Task], limit: u32, draft: &mut Draft<'_>) {
    let has_claim = tasks.iter().any(|task| task.desired == DesiredState::Running);
    let mut kept = 0;
    for (age, task) in tasks.iter().rev().enumerate() {
        let is_finished = task.node.is_none() || task.status.state.is_terminal();
        if !is_finished || task.desired == DesiredState::Running {
            continue;
        }
        let is_history = task.desired == DesiredState::Shutdown && task.node.is_some();
        // A slot exists only while it has a task, so keep the last one even if none should run now.
        let is_last = age == 0 && !has_claim;
        // The rebalance cooldown counts from this task.
        let mut is_in_cooldown = || {
            task.cause == TaskCause::Balanced
                && !draft.is_due(task.created_at + REBALANCE_COOL_DOWN)
        };
        if is_history && (kept < limit || is_last || is_in_cooldown()) {
            kept += 1;
        } else {
            draft.remove_task(task);
        }
    }
}

#[cfg(test)]
mod tests;
