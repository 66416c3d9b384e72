//! The slots that only one node can fill, so that it may fill them without a quorum.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use bramble_cluster::{
    Availability, ClusterState, DesiredState, Feature, Node, NodeId, OnPartition, PinnedSlot,
    PinnedSlots, Service, Slot, Task, TaskSpec,
};

use super::volumes;
use crate::{orchestrator::restart, scheduler::filter::meets};

/// The pinned slots of a node. A slot stays pinned while its task is being replaced.
///
/// There are none with autolock, because a spec can hold passwords, and none on a single node, which
/// is its own quorum.
pub(super) fn slots(state: &ClusterState, node: NodeId) -> PinnedSlots {
    let is_locked = state.cluster().is_some_and(|it| it.unlock_key.is_some());
    let node = state.member(node).filter(|it| it.spec.availability != Availability::Drain);
    // An earlier release would leave the record stale after a fallback. Prefetches came with cold starts.
    let node = node
        .filter(|it| it.description.capabilities.is_empty() || state.supports(Feature::Prefetch));
    let Some(node) = node.filter(|_| !is_locked && state.nodes().len() > 1) else {
        return PinnedSlots::new();
    };
    let mut slots: BTreeMap<_, Vec<&Task>> = BTreeMap::new();
    for task in state.tasks_on(node.id).filter(|task| is_bound(state, task)) {
        slots.entry((task.service, task.slot)).or_default().push(task);
    }
    let mut pinned: PinnedSlots = slots
        .into_iter()
        .filter_map(|(key, tasks)| Some((key, pin(state, node, &tasks)?)))
        .collect();
    let services: BTreeSet<_> = pinned.keys().map(|(service, _)| *service).collect();
    pinned.retain(|_, slot| slot.owner.is_none_or(|owner| services.contains(&owner)));
    pinned
}

/// The service fields that [`slots`] reads, besides its labels.
pub(super) fn inputs(service: &Service) -> (bool, bool, Arc<TaskSpec>) {
    (
        service.is_suspended() || service.is_gated,
        service.spec.has_copy_per_node(),
        Arc::clone(&service.spec.task),
    )
}

fn is_bound(state: &ClusterState, task: &Task) -> bool {
    matches!(task.slot, Slot::Node(_))
        || (!task.spec.container.mounts.is_empty() && state.is_kept_by_volume(task))
        || state.network_owner(&task.spec).is_some_and(|it| !it.spec.has_copy_per_node())
}

fn pin(state: &ClusterState, node: &Node, tasks: &[&Task]) -> Option<PinnedSlot> {
    let desired = tasks.iter().filter(|it| it.desired == DesiredState::Running && it.is_alive());
    let current = desired.min_by_key(|it| it.created);
    let task = current.or_else(|| tasks.iter().max_by_key(|it| it.created))?;
    let service = state.service(task.service)?;
    let is_finished = match task.desired {
        DesiredState::Running => !task.is_alive() && restart::next_at(task).is_none(),
        DesiredState::Shutdown => false,
        DesiredState::Remove => true,
    };
    // The node could not verify a volume that has no identity yet.
    let is_allowed = [&task.spec, &service.spec.task].into_iter().all(|spec| {
        spec.on_partition == OnPartition::Keep
            && meets(node, spec)
            && (state.volumes().is_tracked() || !spec.writes_data())
    });
    // Every mount of a replicated volume takes a new claim, and therefore a quorum.
    let needs_claim = state
        .volumes()
        .of_task(task)
        .any(|(_, volume)| volume.is_some_and(|it| it.replication.is_some()));
    if is_finished
        || !is_allowed
        || needs_claim
        || service.is_held
        || service.is_slot_stopped(task.slot)
        // The cluster may have rolled its trial back meanwhile.
        || service.is_gated
        || service.spec.mode.is_job()
    {
        return None;
    }
    if hands_over_data(service, tasks) {
        return None;
    }
    let owner = match task.spec.network_of.is_empty() {
        true => None,
        false => Some(state.network_owner(&task.spec)?.id),
    };
    let (task, volumes) = current.and_then(|it| Some((it.id, volumes(state, it)?))).unzip();
    Some(PinnedSlot { task, volumes: volumes.unwrap_or_default(), owner })
}

/// Whether the node's record may have a task whose data another service can take over.
fn hands_over_data(service: &Service, tasks: &[&Task]) -> bool {
    let started = tasks.iter().filter(|task| task.started_at.is_some());
    let last_start = started.map(|task| task.created).max();
    let mut recent = tasks.iter().filter(|task| Some(task.created) >= last_start);
    recent.any(|task| task.written_data().any(|data| !service.writes_to(task.slot, &data)))
}
