//! What passes between the leader and a node: the assignment down, reports up.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use serde::{Deserialize, Serialize};

use crate::{
    AssignedDocument, Content, Delta, DesiredState, Digest, DocumentRevision, Labels,
    NetworkDriver, NetworkId, NodeId, ServiceId, Slot, Subnet, TaskId, TaskSpec, TaskStatus,
    Version, VolumeCopy,
};

/// Everything that one node should have: the whole desired state of a board. What several tasks need
/// has a list beside them, and they name it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Assignment {
    /// Which assignment this is; a node refuses older ones than it has.
    pub generation: Generation,
    /// The tasks, by id. A task that is not here should not run and leaves no trace.
    pub tasks: Vec<AssignedTask>,
    /// The secrets and configs of the tasks that have yet to start, reload them or are pinned.
    pub documents: BTreeMap<DocumentRevision, AssignedDocument>,
    /// The slots that the node fills by itself if it boots without a quorum.
    pub pinned: PinnedSlots,
}

/// The pinned slots of one node.
pub type PinnedSlots = BTreeMap<(ServiceId, Slot), PinnedSlot>;

/// A slot that no other node can fill.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PinnedSlot {
    /// Its task; `None` between two tasks, and while a volume is not ready.
    pub task: Option<TaskId>,
    /// That task's volumes.
    pub volumes: Vec<VolumeCopy>,
    /// For a sidecar: the service whose network namespace it joins.
    pub owner: Option<ServiceId>,
}

/// An assignment on its way: what is different from the one before.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AssignmentChange {
    /// The assignment that it changes; `None` if it is everything.
    pub from: Option<Generation>,
    /// The assignment that it leads to.
    pub to: Generation,
    /// What new tasks run, each once.
    pub specs: Vec<Arc<TaskSpec>>,
    /// Tasks that are new or different, each with an empty specification.
    pub tasks: Vec<ChangedTask>,
    /// Tasks that are gone.
    pub gone: BTreeSet<TaskId>,
    /// Secrets and configs that are new, or gone.
    pub documents: Delta<DocumentRevision, AssignedDocument>,
    /// Pinned slots that are new, different or gone.
    pub pinned: Delta<(ServiceId, Slot), PinnedSlot>,
}

/// A task that is new or different.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangedTask {
    /// The task, with an empty specification.
    pub task: AssignedTask,
    /// The place of its specification in the list; `None` if it has the one that it had.
    pub spec: Option<usize>,
}

impl Assignment {
    /// What leads from the assignment before, or from nothing, to this one.
    pub fn change_from(&self, before: Option<&Self>) -> AssignmentChange {
        let mut change = AssignmentChange {
            from: before.map(|before| before.generation),
            to: self.generation,
            documents: match before {
                Some(before) => Delta::between(&before.documents, &self.documents),
                None => Delta::between(&BTreeMap::new(), &self.documents),
            },
            pinned: Delta::between(before.map_or(&BTreeMap::new(), |it| &it.pinned), &self.pinned),
            ..AssignmentChange::default()
        };
        let mut old: BTreeMap<TaskId, &AssignedTask> =
            before.into_iter().flat_map(|it| &it.tasks).map(|task| (task.id, task)).collect();
        let nothing = Arc::<TaskSpec>::default();
        for task in &self.tasks {
            let old = old.remove(&task.id);
            if old == Some(task) {
                continue;
            }
            let has_same = old.is_some_and(|old| old.spec == task.spec);
            let spec = (!has_same).then(|| {
                let known = change.specs.iter().position(|spec| *spec == task.spec);
                known.unwrap_or_else(|| {
                    change.specs.push(Arc::clone(&task.spec));
                    change.specs.len() - 1
                })
            });
            let task = AssignedTask { spec: Arc::clone(&nothing), ..task.clone() };
            change.tasks.push(ChangedTask { task, spec });
        }
        change.gone = old.into_keys().collect();
        change
    }

    /// The assignment that a change leads to; `None` if it does not fit this one.
    #[must_use]
    pub fn changed(&self, change: AssignmentChange) -> Option<Self> {
        let AssignmentChange { from, to, specs, tasks, gone, documents: news, pinned: pins } =
            change;
        let mut documents = if from.is_some() { self.documents.clone() } else { BTreeMap::new() };
        news.apply(&mut documents);
        let mut pinned = if from.is_some() { self.pinned.clone() } else { BTreeMap::new() };
        pins.apply(&mut pinned);
        let mut known: BTreeMap<TaskId, AssignedTask> = match from {
            None => BTreeMap::new(),
            Some(from) if from == self.generation => {
                self.tasks.iter().map(|task| (task.id, task.clone())).collect()
            }
            Some(_) => return None,
        };
        known.retain(|id, _| !gone.contains(id));
        for ChangedTask { task, spec } in tasks {
            let spec = match spec {
                Some(place) => specs.get(place),
                None => known.get(&task.id).map(|old| &old.spec),
            };
            let spec = Arc::clone(spec?);
            known.insert(task.id, AssignedTask { spec, ..task });
        }
        Some(Self { generation: to, tasks: known.into_values().collect(), documents, pinned })
    }
}

/// Orders the assignments of a node: by the leader's term, then as it made them.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Generation {
    /// The leader's term in the consensus.
    pub term: u64,
    /// The number of the entry that the assignment was made from.
    pub version: Version,
}

/// A task, as its node needs to know it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AssignedTask {
    /// Which.
    pub id: TaskId,
    /// Of which service.
    pub service: ServiceId,
    /// The service's name.
    pub service_name: String,
    /// Which place it fills.
    pub slot: Slot,
    /// What it runs.
    pub spec: Arc<TaskSpec>,
    /// Where it should end up.
    pub desired: DesiredState,
    /// Where the cluster believes it is; a node repeats a report that did not arrive.
    pub status: TaskStatus,
    /// Who else holds its image.
    pub image_holders: Vec<Peer>,
    /// The image's manifest, if the specification names one.
    pub image: Option<Digest>,
    /// Whether its node must not start it yet. One that the node has started already is none the
    /// worse for it.
    pub is_withheld: bool,
    /// Its networks, the one that names it first; none if it has its board's network, or no network.
    pub attachments: Vec<Attachment>,
    /// Its places on networks of the home.
    pub home_places: Vec<HomePlace>,
    /// Who pulls its image, as its registry knows him; empty unless this node has to pull it.
    pub registry_login: Content,
    /// The volumes that the node must find before it starts the task.
    pub volumes: Vec<VolumeCopy>,
    /// The labels of its service, if a template may use them.
    pub service_labels: Labels,
    /// For a sidecar that has not started: the task whose network namespace it joins.
    pub network_of: Option<TaskId>,
}

/// A container's place on a network.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attachment {
    /// The network.
    pub network: NetworkId,
    /// The container's address there.
    pub ip: IpAddr,
    /// The network's addresses.
    pub subnet: Subnet,
    /// Whether the way out of the cluster leads by it.
    pub has_way_out: bool,
}

/// A container's place on a network of the home: an interface of its own there.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HomePlace {
    /// The network.
    pub network: NetworkId,
    /// What the interface is made by.
    pub driver: NetworkDriver,
    /// The board's interface that leads there; empty is the one with an address of the subnet.
    pub parent: String,
    /// The container's address there.
    pub ip: IpAddr,
    /// The home's addresses.
    pub subnet: Subnet,
    /// The home's router, if the container's way out leads by it.
    pub gateway: Option<IpAddr>,
}

/// A board and how to reach it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Peer {
    /// Which node.
    pub id: NodeId,
    /// Where it listens, most useful first.
    pub addresses: Vec<SocketAddr>,
}

/// What a node says of one of its tasks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskReport {
    /// Which.
    pub id: TaskId,
    /// Where it is.
    pub status: TaskStatus,
}
