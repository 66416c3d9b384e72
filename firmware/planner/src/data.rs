//! Which applications read or write the same data.
//!
//! Data is a volume or a bind source on one node. A mount reaches it if it has the same name, or is
//! a directory above or below it. Standalone containers and host processes are not in the cluster
//! state, so an empty result does not prove that the data is unused.

pub mod names;

use std::collections::BTreeSet;

use bramble_cluster::{ClusterState, DataSource, NodeId, Service, ServiceMode, Slot};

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
