//! **A brief outage restarts nothing.** A running, up-to-date task that may stay on its node is
//! stopped only when another task of its slot has run, whether its node is down or has returned.
//!
//! Tasks with mounts or `on_partition: stop` are exempt, and so are plans made from an older state.

use bramble_cluster::{Availability, ClusterState, DesiredState, OnPartition, TaskState, Version};

use super::{
    change::{Change, CommitInfo},
    check_result::{CheckResult, violation},
    constraints::meets,
};

const NAME: &str = "brief_outage_restarts_nothing";

pub(super) fn check(state: &ClusterState, entry: &CommitInfo, change: &Change<'_>) -> CheckResult {
    let task = change.task;
    let is_stopped = task.status.state == TaskState::Running
        && task.desired == DesiredState::Shutdown
        && change.previous.is_some_and(|previous| previous.desired == DesiredState::Running);
    if !is_stopped || entry.planned_at.map(|at| Version(at.0 + 1)) != Some(state.version()) {
        return Ok(());
    }
    let may_stay = task.node.and_then(|node| state.node(node)).is_some_and(|node| {
        node.spec.availability != Availability::Drain
            && !entry.leaving.contains(&node.id)
            && meets(node, &task.spec.placement)
    });
    let is_current =
        state.service(task.service).is_some_and(|it| it.spec_version == task.spec_version);
    let is_exempt =
        task.spec.on_partition == OnPartition::Stop || !task.spec.container.mounts.is_empty();
    let is_replaced = state.tasks_in(task.service, task.slot).any(|other| {
        let was_claim = other.desired == DesiredState::Running || other.version == task.version;
        let has_run = other.started_at.is_some() || other.status.state == TaskState::Complete;
        other.id != task.id && was_claim && (has_run || other.created < task.created)
    });
    if may_stay && is_current && !is_exempt && !is_replaced {
        return violation(NAME, format!("{} is stopped although no replacement has run", task.id));
    }
    Ok(())
}
