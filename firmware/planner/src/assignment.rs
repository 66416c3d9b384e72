//! Builds a node's assignment.

mod pinned;

use std::{collections::BTreeMap, sync::Arc};

use bramble_cluster::{
    AssignedSecretOrConfig, AssignedTask, Assignment, CONTAINER_NAME_LABEL, Changes, ClusterState,
    ContainerNetwork, DesiredState, Digest, Feature, Gate, Generation, ImageReference, Labels,
    MountKind, Node, NodeId, NodeState, OnPartition, Peer, PinnedSlots, SecretOrConfigRevision,
    Service, Slot, Task, TaskId, TaskSpec, TaskState, TaskStatus, VolumeCopy, plain_options,
    template::SERVICE_LABELS,
};

use crate::{
    allocator::addresses::{attachments, lan_interfaces},
    container_action,
    network_map::compose_name,
    volumes::handover,
};

/// Builds a node's assignment from the state and the leader's term.
///
/// Terminal tasks stay in it while they are retained as history, so that their logs remain
/// readable. Orphaned tasks do not: a returning node must stop and remove them.
///
/// Until the log marks a down node ready, it must not start `on_partition: stop` tasks, because the
/// leader may be about to replace them. They are still listed: a node removes unlisted tasks, and
/// one may have started without the leader knowing yet.
pub fn assignment(state: &ClusterState, node: NodeId, term: u64) -> Assignment {
    let mut images = ImageCache { state, node, lookups: BTreeMap::new() };
    let pinned = pinned::slots(state, node);
    let secrets_and_configs = secrets_and_configs(state, node, &pinned);
    let supports = |feature| !state.stacks().is_empty() && state.supports(feature);
    let support = ComposeSupport {
        has_tasks: supports(Feature::ComposeTasks),
        has_container_actions: supports(Feature::ContainerActions),
    };
    let tasks = state
        .tasks_on(node)
        .filter(|task| task.status.state != TaskState::Orphaned)
        .map(|task| assigned(task, &mut images, support))
        .collect();
    Assignment {
        generation: Generation { term, version: state.version() },
        tasks,
        secrets_and_configs,
        pinned,
    }
}

/// A task that the cluster does not record, and its secrets and configs. A restore runs one to load
/// a dump.
pub fn detached_task(
    state: &ClusterState,
    service: &Service,
    slot: Slot,
) -> (AssignedTask, BTreeMap<SecretOrConfigRevision, AssignedSecretOrConfig>) {
    let container = &service.spec.task.container;
    let objects = container.secrets_and_configs.iter().filter_map(|file| {
        let object = state.secrets_and_configs().get(&file.id)?;
        let revision =
            service.spec.task.reload_signal.as_ref().map_or(file.revision, |_| object.revision);
        let (content, has_templates) =
            (object.content(revision).clone(), object.spec.has_templates);
        Some((file.source(), AssignedSecretOrConfig { content, has_templates }))
    });
    let task = AssignedTask {
        id: TaskId::default(),
        service: service.id,
        service_name: service.spec.name.clone(),
        slot,
        spec: Arc::clone(&service.spec.task),
        desired: DesiredState::Running,
        status: TaskStatus::default(),
        image_holders: Vec::new(),
        image: container.image.digest.or_else(|| Some(state.image(&container.image)?.digest)),
        is_withheld: false,
        attachments: Vec::new(),
        lan_interfaces: Vec::new(),
        registry_login: state.login_for(&service.spec),
        volumes: Vec::new(),
        service_labels: service.spec.labels.clone(),
        network_of: None,
        allows_slow_start: false,
        container_name: String::new(),
        gate: None,
        compose_name: String::new(),
        has_container_actions: false,
        awaits_start: false,
    };
    (task, objects.collect())
}

/// Whether a node's assignment may differ between two states. Takes time proportional to the diff.
pub fn may_alter_assignment(before: &ClusterState, after: &ClusterState, node: NodeId) -> bool {
    let changes = Changes::between(before, after);
    let mut tasks = changes.tasks.iter().flat_map(|change| change.sides()).flatten();
    !changes.nodes.is_empty()
        || !changes.secrets_and_configs.is_empty()
        || before.cluster() != after.cluster()
        || before.networks() != after.networks()
        || before.images() != after.images()
        || before.registry_logins() != after.registry_logins()
        || before.volumes() != after.volumes()
        || before.stacks().keys().ne(after.stacks().keys())
        || changes.services.iter().any(|change| {
            change.alters(|it| {
                (&it.spec.registry_login, &it.spec.labels, it.is_gated.then_some(it.version))
            })
        })
        || changes.services.iter().any(|change| change.alters(pinned::inputs))
        || changes
            .services
            .iter()
            .any(|change| change.alters(|service| (service.is_stopped, &service.stopped_slots)))
        || tasks.any(|task| {
            task.node == Some(node)
                || needs_image(task)
                || handover::writes_to_share(after, task)
                || after.service(task.service).is_some_and(|service| service.is_gated)
        })
}

/// Whether a task's node is a candidate to pull its image for the cluster.
fn needs_image(task: &Task) -> bool {
    task.desired == DesiredState::Running
        && task.status.state < TaskState::Starting
        && task.spec.container.image.digest.is_some()
}

/// The secrets and configs that a node's tasks still need. A started container has its own copies,
/// but one with a reload signal keeps receiving the latest content. The node stores those of pinned
/// tasks.
fn secrets_and_configs(
    state: &ClusterState,
    node: NodeId,
    pinned: &PinnedSlots,
) -> BTreeMap<SecretOrConfigRevision, AssignedSecretOrConfig> {
    let mut objects = BTreeMap::new();
    for task in state.tasks_on(node).filter(|task| task.desired == DesiredState::Running) {
        let reloads = task.spec.reload_signal.is_some() && task.status.state <= TaskState::Running;
        let is_pinned = pinned.contains_key(&(task.service, task.slot));
        if !reloads && !is_pinned && task.status.state >= TaskState::Starting {
            continue;
        }
        for file in &task.spec.container.secrets_and_configs {
            let Some(object) = state.secrets_and_configs().get(&file.id) else { continue };
            let revision = if reloads { object.revision } else { file.revision };
            let content = object.content(revision).clone();
            let has_templates = object.spec.has_templates;
            let source = SecretOrConfigRevision { revision, ..file.source() };
            objects.insert(source, AssignedSecretOrConfig { content, has_templates });
        }
    }
    objects
}

fn is_withheld(state: &ClusterState, task: &Task) -> bool {
    let node = task.node.and_then(|node| state.node(node));
    node.is_some_and(|node| node.status.state == NodeState::Down)
        && task.spec.on_partition == OnPartition::Stop
        && task.status.state < TaskState::Starting
}

/// The volumes that a task starts on; `None` until all of them are ready on its node.
fn volumes(state: &ClusterState, task: &Task) -> Option<Vec<VolumeCopy>> {
    if !state.volumes().is_tracked() {
        return Some(Vec::new());
    }
    if state.abandoned_path(&task.spec).is_some() {
        return None;
    }
    let copies = state.volumes().of_task(task).map(|(source, volume)| {
        let volume = volume.filter(|it| it.is_usable() && Some(it.node) == task.node)?;
        let is_converting = volume.replication.is_none()
            && (source.mount.replicated_size().is_some()
                || state.awaits_replication(volume)
                || state.volumes().survey().is_retiring(volume.node, volume.copy.id));
        (!is_converting).then(|| volume.copy.clone())
    });
    copies.collect()
}

/// A task's specification without the options that request replication, which are for the leader.
/// Where no volume could be replicated they remain, and the node rejects them.
fn node_spec(state: &ClusterState, task: &Task) -> Arc<TaskSpec> {
    let mut spec = Arc::clone(&task.spec);
    for (index, mount) in task.spec.container.mounts.iter().enumerate() {
        if let MountKind::Volume { name, options, .. } = &mount.kind
            && options.contains_key("replicas")
            && !name.is_empty()
            && state.volumes().is_tracked()
            && let MountKind::Volume { options, .. } =
                &mut Arc::make_mut(&mut spec).container.mounts[index].kind
        {
            *options = plain_options(options);
        }
    }
    spec
}

/// The parts of Compose's life cycle that every member's release has.
#[derive(Clone, Copy)]
struct ComposeSupport {
    has_tasks: bool,
    has_container_actions: bool,
}

fn assigned<'a>(
    task: &'a Task,
    images: &mut ImageCache<'a>,
    support: ComposeSupport,
) -> AssignedTask {
    let (state, is_withheld) = (images.state, is_withheld(images.state, task));
    let ImageLookup { image, holders, must_pull } = images.find(&task.spec.container.image);
    // Holders only matter to a node that has yet to fetch the image.
    let is_fetching = task.status.state < TaskState::Starting;
    let service = state.service(task.service).filter(|_| is_fetching && *must_pull);
    let volumes = if is_fetching { volumes(state, task) } else { Some(Vec::new()) };
    let needs_owner = is_fetching && !task.spec.network_of.is_empty();
    let owner = state.joinable_tasks(&task.spec).find(|it| needs_owner && it.node == task.node);
    let compose = state.service(task.service).map(|service| &service.spec);
    let compose = compose.filter(|spec| support.has_tasks && state.follows_compose(spec));
    let container_name = compose.and_then(|spec| spec.labels.get(CONTAINER_NAME_LABEL));
    let has_container_actions =
        support.has_container_actions && compose.is_some_and(|spec| !spec.mode.is_job());
    AssignedTask {
        id: task.id,
        service: task.service,
        service_name: task.service_name.clone(),
        slot: task.slot,
        spec: node_spec(state, task),
        desired: task.desired,
        status: task.status.clone(),
        image_holders: if is_fetching { holders.clone() } else { Vec::new() },
        image: *image,
        is_withheld: is_withheld
            || volumes.is_none()
            || (needs_owner && owner.is_none())
            || handover::holder(state, task).is_some(),
        network_of: owner.map(|owner| owner.id),
        allows_slow_start: compose.is_some()
            || state.service(task.service).is_some_and(|service| service.is_gated),
        container_name: container_name.cloned().unwrap_or_default(),
        gate: gate(state, task),
        compose_name: compose.map(|spec| compose_name(state, spec)).unwrap_or_default(),
        has_container_actions,
        awaits_start: has_container_actions && container_action::awaits_start(state, task),
        service_labels: template_labels(state, task).cloned().unwrap_or_default(),
        volumes: volumes.unwrap_or_default(),
        attachments: attachments(state, task),
        lan_interfaces: lan_interfaces(state, task),
        registry_login: service.map(|it| state.login_for(&it.spec)).unwrap_or_default(),
    }
}

/// The gate travels with its task, so that no node can know of one without the other. It admits no
/// address on the ingress network, which carries only published ports and routes.
fn gate(state: &ClusterState, task: &Task) -> Option<Gate> {
    let own = &state.service(task.service).filter(|it| it.is_gated && task.is_alive())?.spec;
    let services = Vec::from_iter(state.services_of(own.stack()?));
    // A service on the host network reaches its companions at their published ports. Such a stack
    // is never rolled back without consent.
    if !own.endpoint.ports.is_empty()
        && services.iter().any(|it| it.spec.task.network() == ContainerNetwork::Host)
    {
        return None;
    }
    let tasks = services.iter().flat_map(|service| state.tasks_of(service.id));
    let desired = tasks.filter(|it| it.desired == DesiredState::Running && it.is_alive());
    let ingress = state.ingress().map(|network| network.id);
    let addresses = desired.flat_map(|it| &it.addresses).filter(|it| Some(it.network) != ingress);
    Some(Gate { peers: addresses.map(|address| address.ip).collect() })
}

/// The labels of a task's service, if one of its templates may use them.
fn template_labels<'a>(state: &'a ClusterState, task: &Task) -> Option<&'a Labels> {
    let container = &task.spec.container;
    let mut objects = container
        .secrets_and_configs
        .iter()
        .filter_map(|it| state.secrets_and_configs().get(&it.id));
    let is_used = container.templates().any(|(_, text)| text.contains(SERVICE_LABELS))
        || objects.any(|object| object.spec.has_templates);
    is_used.then(|| state.service(task.service))?.map(|service| &service.spec.labels)
}

/// The result of an image lookup.
struct ImageLookup {
    image: Option<Digest>,
    /// Other nodes that have it or are pulling it.
    holders: Vec<Peer>,
    /// Whether the node must pull from the registry, because no peer can supply its platform.
    must_pull: bool,
}

/// Caches an assignment's image lookups, because a node's tasks share few images.
struct ImageCache<'a> {
    state: &'a ClusterState,
    node: NodeId,
    lookups: BTreeMap<(&'a str, Option<Digest>), ImageLookup>,
}

impl<'a> ImageCache<'a> {
    fn find(&mut self, reference: &'a ImageReference) -> &ImageLookup {
        let (state, node) = (self.state, self.node);
        self.lookups
            .entry((&reference.name, reference.digest))
            .or_insert_with(|| look_up(state, node, reference))
    }
}

fn look_up(state: &ClusterState, node: NodeId, reference: &ImageReference) -> ImageLookup {
    let image = state.image(reference);
    let holders = image.into_iter().flat_map(|image| &image.holders);
    let holders = holders.filter(|holder| **holder != node).filter_map(|it| state.node(*it));
    let holders = holders.filter(|holder| holder.status.state == NodeState::Ready);
    let mut holders: Vec<&Node> = holders.collect();
    let is_held = image.is_some_and(|image| image.holders.contains(&node));
    if !is_held && holders.is_empty() {
        holders =
            fetcher(state, reference).filter(|fetcher| fetcher.id != node).into_iter().collect();
    }
    let platform = |node: &Node| node.description.platform.clone();
    let own = state.node(node).map(platform);
    let must_pull = !is_held && !holders.iter().any(|holder| Some(platform(holder)) == own);
    ImageLookup {
        image: reference.digest.or_else(|| image.map(|image| image.digest)),
        holders: holders.into_iter().map(peer).collect(),
        must_pull,
    }
}

/// The node that pulls an image that no node has: the first that needs it. The others copy from it,
/// so the cluster downloads the image once.
fn fetcher<'a>(state: &'a ClusterState, reference: &ImageReference) -> Option<&'a Node> {
    // Without a digest, nodes might resolve different images.
    reference.digest?;
    let needs = |task: &&Arc<Task>| needs_image(task) && task.spec.container.image == *reference;
    let nodes = state.tasks().values().filter(needs).filter_map(|task| state.node(task.node?));
    nodes.filter(|node| node.status.state == NodeState::Ready).min_by_key(|node| node.id)
}

fn peer(node: &Node) -> Peer {
    Peer { id: node.id, addresses: node.description.addresses.clone() }
}

#[cfg(test)]
mod tests;
