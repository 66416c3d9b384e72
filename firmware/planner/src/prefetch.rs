//! Which nodes fetch a service's images in advance: those that an update is about to use, and enough
//! others that the loss of one node needs no download.

pub(crate) mod fallback;
pub(crate) mod gate;
mod orders;
pub(crate) mod siblings;

use std::collections::{BTreeMap, BTreeSet};

use bramble_cluster::{
    ClusterState, Command, Feature, Image, Node, NodeId, NodeState, Prefetch, PrefetchCommand,
    PrefetchPurpose, PrefetchState, Service, Slot, TaskSpec, Timestamp,
};

pub use self::{fallback::kept_image, orders::OrderFeed};
use crate::{
    draft::Draft,
    rollout::is_paused,
    scheduler::filter,
    view::{NodeInfo, View, host_ports},
    volumes::replication::secondaries,
};

/// How many eligible nodes keep a service's images.
const COPIES: usize = 2;

/// Requests and removes the prefetches of a service. `updating` are the nodes that its update needs.
pub(crate) fn reconcile(
    view: &View<'_>,
    service: &Service,
    updating: &BTreeSet<NodeId>,
    draft: &mut Draft<'_>,
) {
    let desired = if !updating.is_empty() {
        updating.iter().map(|node| (*node, PrefetchPurpose::Update)).collect()
    } else if let Some(node) = early_puller(view, service, draft) {
        BTreeMap::from([(node, PrefetchPurpose::Update)])
    } else {
        spares(view, service, draft)
    };
    let obsolete = service.prefetches.keys().filter(|node| !desired.contains_key(node));
    let mut changes: Vec<_> = obsolete.map(|node| (*node, None)).collect();
    for (node, purpose) in desired {
        if current(service, node).is_none_or(|known| known.purpose != purpose) {
            let (planned_at, state) = (view.state.version(), PrefetchState::Pending);
            changes.push((node, Some(Prefetch { planned_at, purpose, state })));
        }
    }
    if !changes.is_empty() && view.state.supports(Feature::Prefetch) {
        for (node, prefetch) in changes {
            let command = PrefetchCommand::Set(service.id, prefetch);
            draft.command(Command::Prefetch { node, command });
        }
    }
}

/// The node that pulls a new image while the service's tasks have no node. They may be waiting for
/// other services, which in turn wait for that image.
fn early_puller(view: &View<'_>, service: &Service, draft: &mut Draft<'_>) -> Option<NodeId> {
    if service.spec.stack().is_none()
        || is_paused(service)
        || !siblings::is_pulling(view.state, service)
    {
        return None;
    }
    draft.unconverged.insert(service.id);
    let tasks = || view.state.tasks_of(service.id);
    let new =
        || tasks().filter(|task| task.spec_version == service.spec_version && draft.is_claim(task));
    if new().next().is_none() || new().any(|task| task.node.is_some()) {
        return None;
    }
    let candidates = view.nodes.iter().filter(|node| node.accepts_tasks());
    let best = candidates.max_by_key(|node| {
        let has_run = tasks().any(|task| task.node == Some(node.id));
        (is_eligible(node, &service.spec.task), current(service, node.id).is_some(), has_run)
    });
    best.map(|node| node.id)
}

/// Why a node has failed to pull a service's new image.
pub(crate) fn failure(service: &Service) -> Option<&str> {
    let prefetches = service.prefetches.keys().filter_map(|node| current(service, *node));
    let mut updates = prefetches.filter(|prefetch| prefetch.purpose == PrefetchPurpose::Update);
    updates.find_map(|prefetch| match &prefetch.state {
        PrefetchState::Failed(reason) => Some(&**reason),
        _ => None,
    })
}

/// The nodes that should be fetching a spare copy. Those that failed stay among them until there
/// are enough copies, so that a cluster without space converges.
fn spares(
    view: &View<'_>,
    service: &Service,
    draft: &Draft<'_>,
) -> BTreeMap<NodeId, PrefetchPurpose> {
    let (state, spec) = (view.state, &*service.spec.task);
    let image = state.image(&spec.container.image);
    let Some(image) = image.filter(|image| sources(state, image).next().is_some()) else {
        return BTreeMap::new();
    };
    // A task that this plan places brings a copy to its node.
    let is_placing =
        service.prefetches.is_empty() && draft.is_requested(service.id, Slot::Replica(1));
    if is_placing || service.spec.mode.is_global() {
        return BTreeMap::new();
    }
    let claims = &view.tally.service(service.id).claims;
    let has_copy =
        |node: &NodeInfo<'_>| claims.contains_key(&node.id) || holds(state, spec, image, node.id);
    let has_failed = |node: &NodeInfo<'_>| {
        current(service, node.id).is_some_and(|it| matches!(it.state, PrefetchState::Failed(_)))
    };
    let eligible = view.nodes.iter().filter(|node| is_eligible(node, spec));
    let is_pulled = image.named_at == Timestamp::default();
    let purpose = if is_pulled { PrefetchPurpose::PulledSpare } else { PrefetchPurpose::UserSpare };
    // A service with a replicated volume can fail over only to the node of the second copy.
    let standby = secondaries(state, service);
    if !standby.is_empty() {
        let lacking = eligible.filter(|node| standby.contains(&node.id) && !has_copy(node));
        return lacking.map(|node| (node.id, purpose)).collect();
    }
    let copies = eligible.clone().filter(|node| has_copy(node)).take(COPIES).count();
    if copies == COPIES {
        return BTreeMap::new();
    }
    let (failed, mut candidates): (Vec<_>, Vec<_>) =
        eligible.filter(|node| !has_copy(node)).partition(|node| has_failed(node));
    let previous = service.previous_spec.as_ref();
    let previous = previous.and_then(|previous| state.image(&previous.task.container.image));
    candidates.sort_by_cached_key(|node| {
        // The previous version usually has most of the layers.
        let lacks_previous = previous.is_none_or(|image| !image.holders.contains(&node.id));
        let is_new = current(service, node.id).is_none();
        let needs_registry = !has_source_for(state, image, node.node);
        // The hash spreads different images over nodes that are otherwise equal.
        let bytes = image.digest.to_string().into_bytes();
        let rank = bytes.iter().fold(node.id.bits(), |hash, byte| {
            (hash ^ u128::from(*byte)).wrapping_mul(0x0100_0193)
        });
        (is_new, !has_room(node, service), needs_registry, lacks_previous, node.tasks, rank)
    });
    candidates.truncate(COPIES - copies);
    failed.iter().chain(&candidates).map(|node| (node.id, purpose)).collect()
}

/// Whether a service's task could start on another node after a failure, without its data moving.
pub(crate) fn can_fail_over(state: &ClusterState, service: &Service) -> bool {
    state.required_node(service, Slot::Replica(1)).is_none()
        || !secondaries(state, service).is_empty()
}

/// Whether a node could run a task, regardless of what else it runs.
fn is_eligible(node: &NodeInfo<'_>, spec: &TaskSpec) -> bool {
    let total = node.node.description.resources;
    node.accepts_tasks()
        && filter::can_host(node, spec)
        && !filter::lacks_encryption(node, spec)
        && spec.resources.reserved_memory_bytes <= total.memory_bytes
        && spec.resources.reserved_nano_cpus <= total.nano_cpus
}

/// Whether the reservations and host ports of one more task are available on a node.
fn has_room(node: &NodeInfo<'_>, service: &Service) -> bool {
    let (free, needs) = (node.free(), &service.spec.task.resources);
    needs.reserved_memory_bytes <= free.memory_bytes
        && needs.reserved_nano_cpus <= free.nano_cpus
        && host_ports(service).all(|port| !node.ports.contains(&port))
}

/// A node's prefetch, unless it was made for an earlier specification.
fn current(service: &Service, node: NodeId) -> Option<&Prefetch> {
    service.prefetches.get(&node).filter(|it| it.planned_at >= service.spec_version)
}

/// The ready nodes that hold an image.
pub(crate) fn sources<'a>(
    state: &'a ClusterState,
    image: &'a Image,
) -> impl Iterator<Item = &'a Node> {
    let holders = image.holders.iter().filter_map(|holder| state.node(*holder));
    holders.filter(|holder| holder.status.state == NodeState::Ready)
}

/// Whether a node can copy an image from another. A holder has only the layers of its own platform.
pub(crate) fn has_source_for(state: &ClusterState, image: &Image, node: &Node) -> bool {
    sources(state, image).any(|it| it.description.platform == node.description.platform)
}

/// The content images of a specification that a ready node holds.
fn contents<'a>(state: &'a ClusterState, spec: &'a TaskSpec) -> impl Iterator<Item = &'a Image> {
    let known = spec.content_images().filter_map(|digest| state.images().get(&digest));
    known.map(|image| &**image).filter(|image| sources(state, image).next().is_some())
}

/// Whether a node has the image of a specification, and its available content images.
fn holds(state: &ClusterState, spec: &TaskSpec, image: &Image, node: NodeId) -> bool {
    image.holders.contains(&node) && contents(state, spec).all(|it| it.holders.contains(&node))
}

#[cfg(test)]
mod tests;
