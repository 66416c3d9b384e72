//! Decides which tasks should exist: one per slot, replaced when it ends.
//!
//! A task whose desired state is Running *claims* its slot. A slot has two claims only during a
//! start-first replacement or a failover, and the newest wins once it runs. All decisions derive
//! from the tasks, so a new leader continues where the old one stopped.
//!
//! Where Swarm leaves a choice:
//! - A slot is refilled only after its task has ended or its node is lost.
//! - Tasks leave a drained or departing node start-first, unless the service updates stop-first and
//!   has one replica or sets `on_partition: stop`. Its tasks must then never overlap.
//! - Tasks on a lost node did not exit, so they are replaced regardless of the restart policy. They
//!   keep their claim until the replacement runs, in case the node returns first.
//! - Global tasks on a lost node are not replaced, and continue if it was only partitioned.
//! - The same holds for tasks with a local volume ([`ClusterState::required_node`]). If their node
//!   is drained or leaves, they stop and later start there again. Two never run on one volume
//!   unless updates are start-first.
//!
//! [`ClusterState::required_node`]: bramble_cluster::ClusterState::required_node

mod failover;
mod global;
mod job;
pub(crate) mod rebalance;
mod replicated;
pub(crate) mod restart;
mod slot;
pub(crate) mod update;

use std::collections::BTreeSet;

use bramble_cluster::{Command, NodeId, NodeState, ServiceMode, TaskState};

use crate::{
    draft::Draft,
    plan::Subject,
    prefetch,
    sidecars::Sidecars,
    timing::ORPHAN_AFTER,
    view::{Group, View},
    volumes,
};

/// Decides which tasks to stop and which to create. The scheduler places the new ones.
pub(crate) fn orchestrate<'a>(view: &View<'a>, sidecars: &Sidecars<'a>, draft: &mut Draft<'a>) {
    for group in &view.groups {
        draft.plan_service(group.id, |draft| {
            let mut updating = BTreeSet::new();
            reconcile(view, sidecars, group, &mut updating, draft);
            if let Some(service) = group.service {
                prefetch::reconcile(view, service, &updating, draft);
            }
        });
    }
    orphan_lost(view, draft);
}

fn reconcile<'a>(
    view: &View<'a>,
    sidecars: &Sidecars<'a>,
    group: &Group<'a>,
    updating: &mut BTreeSet<NodeId>,
    draft: &mut Draft<'a>,
) {
    release_fixed_addresses(view, group, draft);
    let Some(service) = group.service else {
        group.tasks.iter().for_each(|task| draft.discard(task));
        return;
    };
    if service.is_suspended() {
        // A completed task keeps its slot, so that starting the stack does not run it again.
        for task in group.tasks.iter().filter(|task| task.status.state != TaskState::Complete) {
            if draft.is_claim(task) {
                draft.withdraw(task);
            }
        }
        return;
    }
    for task in group.tasks.iter().filter(|task| service.stopped_slots.contains(&task.slot)) {
        if draft.is_claim(task) {
            draft.withdraw(task);
        }
    }
    sidecars.reconcile(view, service, group, draft);
    if view.tally.waiting.contains_key(&service.id)
        && prefetch::siblings::obstacle(view.state, service).is_some()
    {
        draft.unconverged.insert(service.id);
    }
    if service.spec.mode.is_job() && !job::start_run_if_due(view, service, group, draft) {
        return;
    }
    for task in group.tasks.iter().filter(|task| volumes::must_stop(view, task)) {
        draft.withdraw(task);
    }
    match service.spec.mode {
        ServiceMode::Replicated { .. } if group.selected_slots.is_some() => {
            group.active_slots().for_each(|tasks| slot::reconcile(view, service, tasks, draft));
        }
        ServiceMode::Replicated { replicas } => {
            replicated::reconcile(view, service, group, replicas, draft);
        }
        ServiceMode::Global => global::reconcile(view, service, group, draft),
        ServiceMode::ReplicatedJob { completions, concurrent } => {
            let slots = (completions, concurrent);
            job::reconcile_replicated(view, service, group, slots, draft);
        }
        ServiceMode::GlobalJob => job::reconcile_global(view, service, group, draft),
    }
    *updating = update::advance(view, service, group, draft);
}

/// A task holds its addresses until it ends, so a lost one would keep its replacement waiting.
fn release_fixed_addresses(view: &View<'_>, group: &Group<'_>, draft: &mut Draft<'_>) {
    for task in group.tasks.iter().filter(|task| !task.spec.fixed_addresses.is_empty()) {
        if task.is_alive() && !draft.is_claim(task) && view.is_lost(task, draft) {
            let message = "its node is down, and its fixed address is needed".to_owned();
            draft.command(Command::OrphanTask { id: task.id, message });
        }
    }
}

/// The lost tasks of a removed service would keep its networks from being removed.
fn release_networks(view: &View<'_>, node: NodeId, draft: &mut Draft<'_>) {
    let attached = view.state.tasks_on(node).filter(|task| !task.addresses.is_empty());
    for task in attached.filter(|task| view.state.service(task.service).is_none()) {
        if task.is_alive() && task.spec.fixed_addresses.is_empty() && view.is_lost(task, draft) {
            let message = "its node is down, and its service was removed".to_owned();
            draft.command(Command::OrphanTask { id: task.id, message });
        }
    }
}

/// Orphans the containers of nodes that have been down too long to be expected back.
fn orphan_lost(view: &View<'_>, draft: &mut Draft<'_>) {
    for node_info in &view.nodes {
        let status = &node_info.node.status;
        // A node that this plan marks down is evaluated by the next plan.
        if node_info.state != NodeState::Down || status.state != NodeState::Down {
            continue;
        }
        if !draft.has_elapsed(status.since, ORPHAN_AFTER) {
            release_networks(view, node_info.id, draft);
            continue;
        }
        let attached_containers = view
            .state
            .attached_containers()
            .values()
            .filter(|attached| attached.node == node_info.node.id);
        attached_containers.for_each(|attached| {
            draft.command(Command::RemoveAttachedContainer { id: attached.id })
        });
        let lost = view.state.tasks_on(node_info.node.id);
        for task in lost.filter(|task| !task.status.state.is_terminal()) {
            if view.state.is_kept_by_volume(task) {
                continue;
            }
            let message = format!("{} has been down for a day", node_info.name());
            draft.reason(Subject::Task(task.id), format!("orphaned: {message}"));
            draft.command(Command::OrphanTask { id: task.id, message });
        }
    }
}

#[cfg(test)]
mod tests;
