//! The node on which a restore creates a volume.

use std::collections::{BTreeMap, BTreeSet};

use bramble_cluster::{
    Availability, ClusterState, Node, NodeId, NodeState, STACK_LABEL, Service, ServiceId,
    operation::{RestorePart, RestoreSource},
};

use super::parts::{origin, part_for, slot_volume, users};
use crate::{
    backup::protection::{is_beside, target_of},
    protection::applications,
    scheduler::filter::{
        inputs::{finds_inputs, missing_input},
        meets,
    },
};

/// Chooses a node where the part's services can run and will find their other volumes. `placed` has
/// the earlier parts of the request.
pub(super) fn choose(
    state: &ClusterState,
    part: &RestorePart,
    placed: &[RestorePart],
    chosen: Option<NodeId>,
) -> Result<NodeId, String> {
    let (name, original) = (&part.name, origin(state, part));
    let unmounted =
        state.disk_at(name).filter(|(label, disk)| state.disk_outage(label, disk).is_some());
    if let Some((label, _)) = unmounted.filter(|(_, disk)| !disk.is_share()) {
        return Err(format!(
            "volume {name} belongs on disk {label}, which no node has mounted: connect that disk or \
             a replacement to a node, adopt it under the name {label}, and try again"
        ));
    }
    let has_no_conflict = |node: &Node| {
        let local = state.volumes().local(name, node.id).filter(|local| {
            let is_own = Some(local.copy.id) == part.replaces && local.replication.is_none();
            !(is_own || (local.copy.is_empty && local.users.is_empty()))
        });
        local.is_none() && !placed.iter().any(|other| other.node == node.id && other.name == *name)
    };
    let mut ready =
        state.task_nodes().filter(|node| node.status.state == NodeState::Ready && node.has_disk());
    let (services, mut preferred) = group(state, part, placed);
    if let Some(id) = chosen {
        let host = state.hostname(id);
        return match ready.find(|node| node.id == id) {
            Some(node) if has_no_conflict(node) => {
                check_inputs(state, part, &services, id).map(|()| id)
            }
            Some(_) => Err(format!(
                "node {host} already has a different volume {name}: choose another node with \
                 --node, or switch to that volume with `bramble volume use`"
            )),
            None => Err(format!("node {host} is down or cannot store volumes")),
        };
    }
    let suitable = ready.filter(|node| {
        node.spec.availability == Availability::Active
            && has_no_conflict(node)
            && services.values().all(|service| meets(node, &service.spec.task))
            && services.values().all(|it| state.unmounted_disk(node, &it.spec.task).is_none())
    });
    let target = original.and_then(|original| target_of(state, original));
    // No service mounts it now, but a later deployment may do so beside its stack's other data.
    let stack = part.labels.get(STACK_LABEL).filter(|_| services.is_empty());
    let siblings = stack.and_then(|stack| applications(state).remove(stack.as_str()));
    preferred.extend(siblings.into_iter().flatten().map(|volume| volume.node));
    let best = suitable.min_by_key(|node| {
        (
            !preferred.contains(&node.id),
            !services.values().all(|service| finds_inputs(state, service, node.id)),
            original.is_none_or(|original| original.hostname != node.description.hostname),
            matches!(&part.source, RestoreSource::Stored { holder, .. } if *holder == node.id),
            target.as_ref().is_some_and(|target| is_beside(state, node, target)),
            state.running_on(node.id) + placed.iter().filter(|other| other.node == node.id).count(),
        )
    });
    best.map(|node| node.id).ok_or_else(|| {
        format!(
            "no active node suits the services of volume {name} and has no volume of that name: \
             choose one with --node, or see `bramble volume ls`"
        )
    })
}

/// Refuses a node that lacks an input which another node has. A lost input does not prevent a
/// restore, and data in the trash has no choice of node.
fn check_inputs(
    state: &ClusterState,
    part: &RestorePart,
    services: &BTreeMap<ServiceId, &Service>,
    chosen: NodeId,
) -> Result<(), String> {
    let missing = services.values().find_map(|service| missing_input(state, service, chosen));
    let holder = state.task_nodes().find(|node| {
        node.status.state == NodeState::Ready
            && services.values().all(|service| finds_inputs(state, service, node.id))
    });
    match (missing, holder) {
        (Some(path), Some(holder)) if !matches!(part.source, RestoreSource::Trash { .. }) => {
            Err(format!(
                "the services of volume {} read {path}, which is missing or empty on node {}: \
                 copy it there first, or restore with --node {}",
                part.name,
                state.hostname(chosen),
                holder.description.hostname
            ))
        }
        _ => Ok(()),
    }
}

/// The services that must share a node with a part, and the nodes that have their other data.
fn group<'a>(
    state: &'a ClusterState,
    part: &RestorePart,
    placed: &[RestorePart],
) -> (BTreeMap<ServiceId, &'a Service>, BTreeSet<NodeId>) {
    let (mut services, mut nodes, mut pending) =
        (BTreeMap::new(), BTreeSet::new(), users(state, part));
    while let Some((service, slot)) = pending.pop() {
        if services.insert(service.id, service).is_some() {
            continue;
        }
        for source in state.volumes().sources(service, &service.spec.task, slot) {
            let volume = slot_volume(state, service, slot, &source.name);
            let other = part_for(state, &source.name, volume, RestoreSource::default());
            nodes.extend(other.existing.map(|_| other.node));
            let is_same = |known: &&RestorePart| {
                (&known.name, known.replaces) == (&other.name, other.replaces)
            };
            nodes.extend(placed.iter().filter(is_same).map(|known| known.node));
            pending.extend(users(state, &other));
        }
    }
    (services, nodes)
}
