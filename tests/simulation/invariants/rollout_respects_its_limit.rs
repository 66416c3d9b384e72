//! **A rollout respects its limit.** It never has more than `parallelism` slots in transition. A
//! slot is in transition
//! - from when the rollout stops its only running task, or creates a task beside a running one,
//! - until the new task runs, ends or is cancelled in favour of the old one, or the slot is
//!   refilled after a node failure, is scaled away, or is pinned to an unavailable node (global
//!   services and local volumes).
//!
//! A plan is exempt if an operator started another rollout, or changed a node that it evaluated,
//! while it was in flight. Tasks that stop for other reasons (scaling, draining, leaving, changed
//! labels) do not count.

use std::collections::{BTreeMap, BTreeSet};

use bramble_cluster::{
    Availability, ClusterState, DesiredState, NodeState, Service, ServiceId, Slot, Task, TaskCause,
    TaskId, TaskState, UpdateConfig, UpdateState, Version,
};

use super::{
    change::{Change, CommitInfo, TaskSnapshot},
    check_result::{CheckResult, violation},
    constraints::meets,
};

const NAME: &str = "rollout_respects_its_limit";

/// The slots in transition of each rollout.
#[derive(Debug, Default)]
pub(super) struct Rollouts(BTreeMap<ServiceId, (Version, BTreeSet<Slot>)>);

impl Rollouts {
    pub(super) fn check(
        &mut self,
        state: &ClusterState,
        entry: &CommitInfo,
        snapshots: &BTreeMap<TaskId, TaskSnapshot>,
        changes: &[Change<'_>],
    ) -> CheckResult {
        if self.0.len() > state.services().len() {
            self.0.retain(|id, _| state.service(*id).is_some());
        }
        for service in state.services().values() {
            let Some(config) = active_config(service) else {
                self.0.remove(&service.id);
                continue;
            };
            let (version, moving) = self.0.entry(service.id).or_default();
            if *version != service.spec_version {
                *version = service.spec_version;
                moving.clear();
            }
            moving.retain(|slot| !is_settled(state, service, *slot));
            let service_changes = changes.iter().filter(|change| change.task.service == service.id);
            moving.extend(
                service_changes
                    .filter(|change| starts_transition(state, service, snapshots, change))
                    .filter(|change| {
                        change.task.node.is_none_or(|node| !entry.leaving.contains(&node))
                    })
                    .filter(|_| entry.is_fully_applied)
                    .filter(|_| entry.planned_at.is_none_or(|at| at >= service.spec_version))
                    .map(|change| change.task.slot)
                    .filter(|slot| !is_settled(state, service, *slot)),
            );
            let limit = usize::try_from(config.parallelism).unwrap_or(usize::MAX);
            if limit > 0 && moving.len() > limit {
                let name = &service.spec.name;
                let text = format!("{name} changes slots {moving:?} at once, {limit} is the limit");
                return violation(NAME, text);
            }
        }
        Ok(())
    }
}

fn active_config(service: &Service) -> Option<&UpdateConfig> {
    match service.update_status.as_ref()?.state {
        UpdateState::Updating => Some(&service.spec.update),
        UpdateState::RollbackStarted => Some(&service.spec.rollback),
        _ => None,
    }
}

fn claims<'a>(
    state: &'a ClusterState,
    service: &Service,
    slot: Slot,
) -> impl Iterator<Item = &'a Task> {
    let tasks = state.tasks_of(service.id).map(AsRef::as_ref);
    tasks.filter(move |task| task.slot == slot && task.desired == DesiredState::Running)
}

/// Whether a slot is no longer in transition.
fn is_settled(state: &ClusterState, service: &Service, slot: Slot) -> bool {
    let node = match slot {
        Slot::Node(id) => Some(id),
        Slot::Replica(_) => state.required_node(service, slot).map(|node| node.id),
    };
    let is_ready = |id| state.node(id).is_some_and(|node| node.status.state == NodeState::Ready);
    if node.is_some_and(|id| !is_ready(id)) {
        return true;
    }
    let is_kept = |task: &Task| task.slot == slot && task.desired != DesiredState::Remove;
    if !state.tasks_of(service.id).any(|task| is_kept(task)) {
        return true;
    }
    let claims: Vec<&Task> = claims(state, service, slot).collect();
    let has_started = |task: &&Task| task.status.state >= TaskState::Running;
    let ends_transition = |task: &&Task| {
        let is_new = task.spec_version == service.spec_version;
        (is_new && (has_started(task) || task.cause == TaskCause::Moved))
            || !has_eligible_node(state, task)
    };
    let is_cancelled = !claims.is_empty() && claims.iter().all(has_started);
    is_cancelled || claims.iter().any(ends_transition)
}

/// Whether a rollout puts the slot of this change into transition.
fn starts_transition(
    state: &ClusterState,
    service: &Service,
    snapshots: &BTreeMap<TaskId, TaskSnapshot>,
    change: &Change<'_>,
) -> bool {
    let task = change.task;
    let was_running = |id: &TaskId| {
        snapshots.get(id).is_some_and(|previous| previous.state == TaskState::Running)
    };
    match change.previous {
        // A new task beside a running one.
        None => {
            task.cause == TaskCause::Updated
                && task.spec_version == service.spec_version
                && claims(state, service, task.slot)
                    .any(|other| other.id != task.id && was_running(&other.id))
        }
        // A running task is being stopped, and its slot has no other desired task.
        Some(previous) => {
            previous.desired == DesiredState::Running
                && task.desired == DesiredState::Shutdown
                && previous.state == TaskState::Running
                && task.spec_version != service.spec_version
                && has_eligible_node(state, task)
                && claims(state, service, task.slot).all(|other| other.cause == TaskCause::Updated)
                && !claims(state, service, task.slot).any(|other| was_running(&other.id))
        }
    }
}

/// Whether the task is unassigned, or its node is ready and still eligible.
fn has_eligible_node(state: &ClusterState, task: &Task) -> bool {
    let Some(id) = task.node else { return true };
    state.node(id).is_some_and(|node| {
        node.status.state == NodeState::Ready
            && node.spec.availability != Availability::Drain
            && meets(node, &task.spec.placement)
    })
}
