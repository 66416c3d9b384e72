//! The model of an application's data: each mount's class, location, copies, other users and treatment.
//!
//! Data is a volume or a bind source on one node. A mount reaches it if it has the same name, or is
//! a directory above or below it. Standalone containers and host processes are not in the cluster
//! state, so an empty result does not prove that the data is unused.

pub mod loss;
pub mod names;
pub(crate) mod treatment;

use std::collections::BTreeSet;

use bramble_cluster::{
    ClusterState, DataSource, Mount, MountClass, MountedData, NodeId, Service, ServiceMode,
    ServiceSpec, Slot, Volume,
};

/// A mount as one slot of a service sees it. Its other properties are computed on demand, because
/// some of them search all services.
#[derive(Debug, Clone)]
pub struct DataMount<'a> {
    state: &'a ClusterState,
    /// The service, which may be stopped.
    pub service: &'a Service,
    /// The slot.
    pub slot: Slot,
    /// The mount in the service's specification.
    pub mount: &'a Mount,
    /// The volume's name or the normalized path; empty if the mount cannot hold persistent files.
    pub name: String,
    /// The kind of files behind it.
    pub class: MountClass,
}

impl<'a> DataMount<'a> {
    /// Whether the catalog records its location.
    pub fn is_tracked(&self) -> bool {
        !self.name.is_empty() && self.state.volumes().survey().tracks(self.mount, &self.name)
    }

    /// Whether it is declared as a network share, by driver options or by a disk of the cluster.
    pub fn is_share(&self) -> bool {
        self.class == MountClass::Remote || self.state.is_on_share(&self.name)
    }

    /// Whether it shows a shared folder to an application. Those files are not the application's:
    /// they are not backed up, restored, rolled back or replicated with it.
    pub fn is_borrowed(&self) -> bool {
        self.mount.is_shared_folder() && !self.service.spec.holds_shared_folder()
    }

    /// The source of a bind mount with its templates, unless it is a system path.
    pub fn path(&self) -> Option<String> {
        self.mount.bound_path().filter(|_| self.class != MountClass::System)
    }

    /// Its location: the volume that the slot is bound to.
    pub fn volume(&self) -> Option<&'a Volume> {
        let bound = self.state.volumes().bound(&self.name, &self.service.spec.name, self.slot);
        bound.filter(|_| self.is_tracked())
    }

    /// The nodes that are recorded to have its current files, with a volume's own node first.
    pub fn copies(&self) -> Vec<NodeId> {
        match self.volume() {
            Some(volume) if is_redundant(self.state, volume) => volume.nodes().collect(),
            Some(volume) => vec![volume.node],
            None => input_holders(self.state, &self.name),
        }
    }

    /// The mounts of other applications that reach its volume.
    pub fn other_users(&self) -> Vec<Access<'a>> {
        let Some(volume) = self.volume() else { return Vec::new() };
        let mut found = accesses(self.state, &self.name, volume.node);
        found.retain(|access| access.application() != self.service.spec.application());
        found
    }
}

/// A service's mount that reaches some of the files in question.
#[derive(Debug)]
pub struct Access<'a> {
    /// The service, which may be stopped.
    pub service: &'a Service,
    /// The mount, and the volume name or path that it resolves to.
    pub source: DataSource<'a>,
}

impl<'a> Access<'a> {
    /// The service's stack, or its own name if it has none.
    pub fn application(&self) -> &'a str {
        self.service.spec.stack().unwrap_or(&self.service.spec.name)
    }

    /// Whether the service belongs to a stack.
    pub fn is_from(&self, stack: &str) -> bool {
        self.service.spec.stack() == Some(stack)
    }

    /// Whether the service can change the files.
    pub fn is_writable(&self) -> bool {
        !self.source.mount.is_read_only
    }
}

/// Every mount of a stack, or of the service of that name, by service name.
pub fn of<'a>(state: &'a ClusterState, application: &str) -> Vec<DataMount<'a>> {
    let services = state.services().values();
    let members = services.filter(|service| service.spec.application() == application);
    let mut mounts = Vec::from_iter(members.flat_map(|service| of_service(state, service)));
    mounts.sort_by(|one, other| one.service.spec.name.cmp(&other.service.spec.name));
    mounts
}

/// [`of`] for one service, which need not be deployed yet. Slots with the same data count once.
pub fn of_service<'a>(state: &'a ClusterState, service: &'a Service) -> Vec<DataMount<'a>> {
    let slots = mounting_slots(state, &service.spec).into_iter();
    let mut mounts = Vec::from_iter(slots.flat_map(|slot| of_slot(state, service, slot)));
    let mut seen = BTreeSet::new();
    mounts.retain(|data| {
        let volume = data.volume().map(|volume| volume.copy.id);
        seen.insert((data.mount.target.clone(), data.name.clone(), volume))
    });
    mounts
}

/// [`of`] for one slot.
pub fn of_slot<'a>(
    state: &'a ClusterState,
    service: &'a Service,
    slot: Slot,
) -> impl Iterator<Item = DataMount<'a>> {
    service.spec.task.container.mounts.iter().map(move |mount| {
        let files = MountedData::of(mount, (service.id, service.spec.name.as_str()), slot);
        let class = match &files {
            Some(files) => state.volumes().survey().class_of(mount, &files.name),
            None if mount.class() == MountClass::System => MountClass::System,
            None => MountClass::Temporary,
        };
        let name = files.map(|files| files.name).unwrap_or_default();
        DataMount { state, service, slot, mount, name, class }
    })
}

/// Every mount of a volume by an existing service, also in a slot that was scaled away.
pub fn of_volume<'a>(
    state: &'a ClusterState,
    volume: &'a Volume,
) -> impl Iterator<Item = DataMount<'a>> {
    let users = volume.users.iter();
    let slots = users.filter_map(move |user| {
        Some(of_slot(state, state.service_by_name(&user.service)?, user.slot))
    });
    slots.flatten().filter(move |data| data.name == volume.copy.name && data.is_tracked())
}

/// Whether a volume has a second copy that could take over.
pub fn is_redundant(state: &ClusterState, volume: &Volume) -> bool {
    volume.replication.is_some() && state.redundancy_gap(volume).is_none()
}

/// The mounts that reach the data `name` on a node, by service name. A replica that has no volume
/// yet counts, because it may get this one.
pub fn accesses<'a>(state: &'a ClusterState, name: &str, node: NodeId) -> Vec<Access<'a>> {
    let volumes = state.volumes();
    let mut found = Vec::new();
    for service in state.services().values() {
        let service: &Service = service;
        let mut targets = BTreeSet::new();
        for slot in slots(state, service, name, node) {
            for source in volumes.sources(service, &service.spec.task, slot) {
                let bound = volumes.bound(&source.name, &service.spec.name, slot);
                if source.overlaps(name)
                    && bound.is_none_or(|volume| volume.node == node)
                    && targets.insert(source.mount.target.clone())
                {
                    found.push(Access { service, source });
                }
            }
        }
    }
    found.sort_by(|one, other| one.service.spec.name.cmp(&other.service.spec.name));
    found
}

/// The writable [`accesses`] from outside a stack.
pub fn other_writers<'a>(
    state: &'a ClusterState,
    name: &str,
    node: NodeId,
    stack: &str,
) -> Vec<Access<'a>> {
    let mut found = accesses(state, name, node);
    found.retain(|access| access.is_writable() && !access.is_from(stack));
    found
}

/// The slots whose mounts make up a service's data.
pub(crate) fn mounting_slots(state: &ClusterState, spec: &ServiceSpec) -> Vec<Slot> {
    match spec.mode {
        _ if spec.task.container.mounts.is_empty() => Vec::new(),
        ServiceMode::Replicated { replicas } => (1..=replicas.max(1)).map(Slot::Replica).collect(),
        ServiceMode::ReplicatedJob { .. } => vec![Slot::Replica(1)],
        _ => state.task_nodes().map(|node| Slot::Node(node.id)).collect(),
    }
}

/// The members that last reported content at the path of an input.
fn input_holders(state: &ClusterState, path: &str) -> Vec<NodeId> {
    let reports = state.volumes().survey().inputs.get(path).into_iter().flatten();
    let present = reports.filter(|(_, found)| found.is_present()).map(|(node, _)| *node);
    present.filter(|node| state.member(*node).is_some()).collect()
}

/// The slots that a service may fill on a node, and those that are still bound to the data.
fn slots(state: &ClusterState, service: &Service, name: &str, node: NodeId) -> Vec<Slot> {
    let mut slots = match service.spec.mode {
        ServiceMode::Replicated { replicas } => (1..=replicas.max(1)).map(Slot::Replica).collect(),
        ServiceMode::ReplicatedJob { .. } => vec![Slot::Replica(1)],
        _ => vec![Slot::Node(node)],
    };
    let users = state.volumes().named(name).flat_map(|volume| &volume.users);
    slots.extend(users.filter(|user| user.service == service.spec.name).map(|user| user.slot));
    slots
}
