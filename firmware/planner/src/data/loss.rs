//! The loss of data that is outside the catalog, and so has neither a copy nor a backup: the temporary
//! volumes of tasks, and read-only bind mounts.

use std::collections::{BTreeMap, BTreeSet};

use bramble_cluster::{
    ClusterState, Feature, MountClass, NodeId, NodeState, Service, ServiceId, ServiceSpec, Slot,
    TaskState, is_within,
};

use super::{input_holders, of_slot, of_volume};
use crate::layer::{Layer, disposable_paths};

/// Where the nodes have files outside the catalog.
#[derive(Debug, Default)]
pub struct Files {
    /// The nodes that responded. Nothing is known about the others.
    pub responders: BTreeSet<NodeId>,
    /// The nodes that have content at each bind source.
    pub paths: BTreeMap<String, BTreeSet<NodeId>>,
    /// The node of each container that has files in an anonymous volume, by the container's name.
    pub containers: BTreeMap<String, NodeId>,
    /// The writable layers that have data.
    pub layers: Vec<Layer>,
    /// The nodes that have named the service of each such layer.
    pub scanned: BTreeSet<NodeId>,
    /// The responders whose release does not report writable layers.
    pub outdated: BTreeSet<NodeId>,
}

/// The messages about data outside the mounts of the containers that a deployment replaces.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Unmounted {
    /// The data that new containers would start without. An update needs consent.
    pub found: BTreeSet<String>,
    /// The nodes that did not respond. An update waits for them.
    pub pending: BTreeSet<String>,
    /// The nodes that are down, or cannot be checked during an upgrade. They prevent no update.
    pub unchecked: BTreeSet<String>,
}

/// Why the loss of one node may destroy data, from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    /// A node that may have such data did not respond.
    Unknown,
    /// Only one node has the files of a read-only bind mount.
    Input,
    /// A task has files in a temporary volume or in its writable layer.
    Temporary,
}

/// The data of a service that the loss of one node may destroy.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Risk {
    /// The kind of data.
    pub cause: Cause,
    /// A clause that names the node and the data.
    pub text: String,
}

impl Files {
    /// The inputs that the cluster state records, which include those of nodes that are down.
    pub(crate) fn recorded(state: &ClusterState) -> Self {
        let mut files = Self::default();
        for path in state.volumes().survey().inputs.keys() {
            files.paths.insert(path.clone(), BTreeSet::from_iter(input_holders(state, path)));
        }
        files
    }

    /// Adds the writable layers in which a node has found data.
    pub fn add_layers(&mut self, node: NodeId, layers: Vec<Layer>) {
        if layers.iter().all(Layer::is_named) {
            self.scanned.insert(node);
        }
        self.layers.extend(layers);
    }

    /// Describes the data outside their mounts that the `successors` of services would start without,
    /// and names the nodes that run those services and may have more.
    pub fn unmounted(
        &self,
        state: &ClusterState,
        successors: &BTreeMap<ServiceId, &ServiceSpec>,
    ) -> Unmounted {
        let mut unmounted = Unmounted::default();
        for (service, successor) in successors {
            let name = &successor.name;
            let container = &successor.task.container;
            if disposable_paths(container).iter().any(|path| path == "/") {
                continue;
            }
            let layers = self.layers.iter().filter(|layer| layer.service == *name);
            unmounted.found.extend(layers.filter_map(|layer| layer.replacement_warning(container)));
            let down = down_nodes(state, *service);
            let running = state.tasks_of(*service).filter(|task| state.runs(task));
            let nodes = running.filter_map(|task| task.node).chain(down.iter().copied());
            for node in nodes.filter(|node| !self.scanned.contains(node)) {
                let host = state.hostname(node);
                let unknown = |reason: &str| {
                    format!("{name}: data outside its mounts is unknown, because {host} {reason}")
                };
                if self.outdated.contains(&node) {
                    let reason = "runs an earlier release, which deletes such data";
                    unmounted.unchecked.insert(unknown(reason));
                } else if down.contains(&node) {
                    let mut reason =
                        "is down: any such files go to the trash when it returns".to_owned();
                    if !state.supports(Feature::Trash) {
                        reason.push_str(", unless it runs an earlier release, which deletes them");
                    }
                    unmounted.unchecked.insert(unknown(&reason));
                } else if self.responders.contains(&node) {
                    let reason = "cannot report it: check that node's free space and try again";
                    unmounted.found.insert(unknown(reason));
                } else if state.supports(Feature::Trash) {
                    unmounted.pending.insert(unknown("did not respond"));
                } else {
                    // The node may run a release that does not know the request.
                    unmounted.unchecked.insert(unknown("did not respond"));
                }
            }
        }
        unmounted
    }

    /// The nodes that have content at a path.
    pub(crate) fn holders(&self, path: &str) -> BTreeSet<NodeId> {
        self.paths.get(path).cloned().unwrap_or_default()
    }

    /// The [`unsaved_paths`] of a service that only nodes in `lost` have.
    pub(crate) fn lost_paths(
        &self,
        state: &ClusterState,
        service: &Service,
        lost: &BTreeSet<NodeId>,
    ) -> Vec<String> {
        let mut paths = unsaved_paths(state, service);
        paths.retain(|path| {
            let holders = self.holders(path);
            !holders.is_empty() && holders.is_subset(lost)
        });
        paths
    }

    /// The worst effect that the loss of one node has on a service's data outside the catalog.
    pub fn risk(&self, state: &ClusterState, service: &Service) -> Option<Risk> {
        let name = &service.spec.name;
        if let Some(layer) = self.layers.iter().find(|layer| layer.service == *name) {
            return Some(Risk { cause: Cause::Temporary, text: layer.warning() });
        }
        if let Some(node) = self.temporary_holder(state, service) {
            let text = format!(
                "losing {} loses the temporary volume of {name}, as does every update: save its \
                 files with `docker cp`, and mount a named volume there",
                state.hostname(node)
            );
            return Some(Risk { cause: Cause::Temporary, text });
        }
        for &node in &self.responders {
            if let Some(path) = self.lost_paths(state, service, &BTreeSet::from([node])).first() {
                let host = state.hostname(node);
                let text = format!(
                    "losing {host} loses all of {path}: backups leave out read-only bind mounts"
                );
                return Some(Risk { cause: Cause::Input, text });
            }
        }
        let host = state.hostname(self.unresponsive_node(state, service)?);
        let text = format!("{host} did not respond, and may have data of {name} without a backup");
        Some(Risk { cause: Cause::Unknown, text })
    }

    /// The worst [`Self::risk`] of each application.
    pub fn risks(&self, state: &ClusterState) -> BTreeMap<String, Risk> {
        let risks = state.services().values().filter_map(|service| {
            Some((service.spec.application().to_owned(), self.risk(state, service)?))
        });
        // The last entry of each application remains.
        BTreeSet::from_iter(risks).into_iter().collect()
    }

    /// A node on which a task of the service has files in a temporary volume.
    pub fn temporary_holder(&self, state: &ClusterState, service: &Service) -> Option<NodeId> {
        self.temporary_holders(state, service).first().copied()
    }

    /// All such nodes.
    pub(crate) fn temporary_holders(&self, state: &ClusterState, service: &Service) -> Vec<NodeId> {
        if service.spec.mode.is_job() || service.spec.may_leave_volumes() {
            return Vec::new();
        }
        let tasks = state.tasks_of(service.id).filter(|task| task.is_alive());
        let holders = tasks.filter_map(|task| {
            let id = task.id.to_string();
            self.containers.iter().find(|(name, _)| name.ends_with(&id)).map(|(_, node)| *node)
        });
        holders.collect()
    }

    /// A node without a report that runs a task of the service, or may have a path that no other has.
    fn unresponsive_node(&self, state: &ClusterState, service: &Service) -> Option<NodeId> {
        let lacks_input =
            unsaved_paths(state, service).iter().any(|path| self.holders(path).is_empty());
        let members = state.task_nodes().filter(|node| !node.has_left).map(|node| node.id);
        members.filter(|node| !self.responders.contains(node)).find(|node| {
            lacks_input
                || state
                    .tasks_of(service.id)
                    .any(|task| task.node == Some(*node) && state.runs(task))
        })
    }
}

/// A service's read-only bind sources, except for caches, shares and parts of tracked data.
pub fn unsaved_paths(state: &ClusterState, service: &Service) -> Vec<String> {
    let unsaved = of_slot(state, service, Slot::Replica(1)).filter(|data| {
        matches!(data.class, MountClass::Input | MountClass::View)
            && !data.is_cache()
            && !data.is_share()
            && !state.volumes().all().values().any(|volume| {
                is_within(&data.name, &volume.copy.name)
                    && (volume.copy.is_shared || of_volume(state, volume).next().is_some())
            })
    });
    unsaved.map(|data| data.name).collect()
}

/// The nodes that went down with a container of the service, even if its task has been replaced.
fn down_nodes(state: &ClusterState, service: ServiceId) -> BTreeSet<NodeId> {
    let tasks = state.tasks_of(service).filter(|task| {
        matches!(task.status.state, TaskState::Starting | TaskState::Running | TaskState::Orphaned)
    });
    let nodes = tasks.filter_map(|task| state.member(task.node?));
    nodes.filter(|node| node.status.state == NodeState::Down).map(|node| node.id).collect()
}
