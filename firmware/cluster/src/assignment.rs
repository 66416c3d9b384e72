//! Messages between the leader and a node: assignments and reports.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use serde::{Deserialize, Serialize};

use crate::{
    AssignedSecretOrConfig, Content, Delta, DesiredState, Digest, Labels, NetworkDriver, NetworkId,
    NodeId, SecretOrConfigRevision, ServiceId, Slot, Subnet, TaskId, TaskSpec, TaskStatus, Version,
    VolumeCopy,
};

/// The complete desired state of one node. Data shared by several tasks is listed once and
/// referenced by them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Assignment {
    /// The generation. A node rejects assignments older than its current one.
    pub generation: Generation,
    /// The tasks, sorted by ID. The node stops and removes any other task.
    pub tasks: Vec<AssignedTask>,
    /// The secrets and configs of the tasks that have yet to start, reload them or are pinned.
    #[serde(rename = "documents")]
    pub secrets_and_configs: BTreeMap<SecretOrConfigRevision, AssignedSecretOrConfig>,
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

/// An assignment as transmitted: a delta from the previous one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AssignmentChange {
    /// The base generation; `None` for a full assignment.
    pub from: Option<Generation>,
    /// The resulting generation.
    pub to: Generation,
    /// The deduplicated specs of new tasks.
    pub specs: Vec<Arc<TaskSpec>>,
    /// Added and changed tasks, each with an empty spec.
    pub tasks: Vec<ChangedTask>,
    /// Removed tasks.
    #[serde(rename = "gone")]
    pub removed: BTreeSet<TaskId>,
    /// Changes to secrets and configs.
    #[serde(rename = "documents")]
    pub secrets_and_configs: Delta<SecretOrConfigRevision, AssignedSecretOrConfig>,
    /// Changes to pinned slots.
    pub pinned: Delta<(ServiceId, Slot), PinnedSlot>,
}

/// An added or changed task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangedTask {
    /// The task, with an empty specification.
    pub task: AssignedTask,
    /// The index of its spec in the list; `None` if unchanged.
    pub spec: Option<usize>,
}

impl Assignment {
    /// Computes the delta from `before`, or a full assignment if it is `None`.
    pub fn change_from(&self, before: Option<&Self>) -> AssignmentChange {
        let mut change = AssignmentChange {
            from: before.map(|before| before.generation),
            to: self.generation,
            secrets_and_configs: match before {
                Some(before) => {
                    Delta::between(&before.secrets_and_configs, &self.secrets_and_configs)
                }
                None => Delta::between(&BTreeMap::new(), &self.secrets_and_configs),
            },
            pinned: Delta::between(before.map_or(&BTreeMap::new(), |it| &it.pinned), &self.pinned),
            ..AssignmentChange::default()
        };
        let mut old: BTreeMap<TaskId, &AssignedTask> =
            before.into_iter().flat_map(|it| &it.tasks).map(|task| (task.id, task)).collect();
        let empty = Arc::<TaskSpec>::default();
        for task in &self.tasks {
            let old = old.remove(&task.id);
            if old == Some(task) {
                continue;
            }
            let has_same_spec = old.is_some_and(|old| old.spec == task.spec);
            let spec = (!has_same_spec).then(|| {
                let known = change.specs.iter().position(|spec| *spec == task.spec);
                known.unwrap_or_else(|| {
                    change.specs.push(Arc::clone(&task.spec));
                    change.specs.len() - 1
                })
            });
            let task = AssignedTask { spec: Arc::clone(&empty), ..task.clone() };
            change.tasks.push(ChangedTask { task, spec });
        }
        change.removed = old.into_keys().collect();
        change
    }

    /// Applies a delta. Returns `None` if it does not match this assignment.
    #[must_use]
    pub fn changed(&self, change: AssignmentChange) -> Option<Self> {
        let AssignmentChange {
            from,
            to,
            specs,
            tasks,
            removed,
            secrets_and_configs: secret_changes,
            pinned: pins,
        } = change;
        let mut secrets_and_configs =
            if from.is_some() { self.secrets_and_configs.clone() } else { BTreeMap::new() };
        secret_changes.apply(&mut secrets_and_configs);
        let mut pinned = if from.is_some() { self.pinned.clone() } else { BTreeMap::new() };
        pins.apply(&mut pinned);
        let mut known: BTreeMap<TaskId, AssignedTask> = match from {
            None => BTreeMap::new(),
            Some(from) if from == self.generation => {
                self.tasks.iter().map(|task| (task.id, task.clone())).collect()
            }
            Some(_) => return None,
        };
        known.retain(|id, _| !removed.contains(id));
        for ChangedTask { task, spec } in tasks {
            let spec = match spec {
                Some(index) => specs.get(index),
                None => known.get(&task.id).map(|old| &old.spec),
            };
            let spec = Arc::clone(spec?);
            known.insert(task.id, AssignedTask { spec, ..task });
        }
        Some(Self {
            generation: to,
            tasks: known.into_values().collect(),
            secrets_and_configs,
            pinned,
        })
    }
}

/// Orders a node's assignments by Raft term, then by state version.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Generation {
    /// The leader's Raft term.
    pub term: u64,
    /// The state version from which the assignment was built.
    pub version: Version,
}

/// A task, as sent to its node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AssignedTask {
    /// The task's ID.
    pub id: TaskId,
    /// The service's ID.
    pub service: ServiceId,
    /// The service's name.
    pub service_name: String,
    /// The replica slot.
    pub slot: Slot,
    /// The task spec.
    pub spec: Arc<TaskSpec>,
    /// The desired state.
    pub desired: DesiredState,
    /// The status that the cluster has recorded, which lets the node resend a lost report.
    pub status: TaskStatus,
    /// Other nodes that have the image.
    pub image_holders: Vec<Peer>,
    /// The image's manifest, if the specification names one.
    pub image: Option<Digest>,
    /// Whether the node must not start the task yet. Has no effect on a started task.
    pub is_withheld: bool,
    /// Its networks, primary first; empty for `host` and `none` networking.
    pub attachments: Vec<Attachment>,
    /// Its macvlan and ipvlan attachments.
    #[serde(rename = "home_places")]
    pub lan_interfaces: Vec<LanInterface>,
    /// The registry credentials; empty unless this node has to pull the image.
    pub registry_login: Content,
    /// The volumes that the node must find before it starts the task.
    pub volumes: Vec<VolumeCopy>,
    /// The labels of its service, if a template may use them.
    pub service_labels: Labels,
    /// For a sidecar that has not started: the task whose network namespace it joins.
    pub network_of: Option<TaskId>,
    /// Whether a health check that has never passed is only reported.
    pub allows_slow_start: bool,
    /// The `container_name` of its service; empty if it has none.
    pub container_name: String,
    /// Set while its service is closed to clients.
    pub gate: Option<Gate>,
    /// See [`crate::MappedEndpoint::compose_name`].
    pub compose_name: String,
    /// Whether the leader carries out `docker start`, `stop` and `restart` for its container.
    pub has_container_actions: bool,
    /// Whether it is the last task of a stopped service, and so keeps its `container_name`.
    pub awaits_start: bool,
}

/// The only clients of a task whose update is on trial.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gate {
    /// The addresses of its stack's tasks that should be running.
    pub peers: BTreeSet<IpAddr>,
}

/// A container's attachment to a network.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attachment {
    /// The network.
    pub network: NetworkId,
    /// The container's address there.
    pub ip: IpAddr,
    /// The network's subnet.
    pub subnet: Subnet,
    /// Whether egress traffic uses this network.
    #[serde(rename = "has_way_out")]
    pub has_egress: bool,
}

/// A container's interface on a macvlan or ipvlan network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "HomePlace")]
pub struct LanInterface {
    /// The network.
    pub network: NetworkId,
    /// The network driver.
    pub driver: NetworkDriver,
    /// The parent interface; empty selects the one with an address in the subnet.
    pub parent: String,
    /// The container's address there.
    pub ip: IpAddr,
    /// The LAN's subnet.
    pub subnet: Subnet,
    /// The LAN's gateway, if the container's default route uses it.
    pub gateway: Option<IpAddr>,
}

/// A node and how to reach it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Peer {
    /// The node's ID.
    pub id: NodeId,
    /// Its listen addresses, in order of preference.
    pub addresses: Vec<SocketAddr>,
}

/// A node's status report for one task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskReport {
    /// The task's ID.
    pub id: TaskId,
    /// The status.
    pub status: TaskStatus,
}
