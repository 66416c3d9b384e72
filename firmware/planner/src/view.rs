//! The state as indexed for planning: nodes with their free resources, and tasks by service and
//! slot.

use std::{
    borrow::Cow,
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    sync::Arc,
};

use bramble_cluster::{
    Availability, ClusterState, DesiredState, Node, NodeId, NodeState, OnPartition, PortProtocol,
    PublishMode, ResourceLimits, Resources, Service, ServiceId, Slot, SpreadPreference, Task,
    Timestamp, Volumes,
};

use crate::{
    allocator::addresses::Addresses, draft::Draft, grouping::Grouping, session_view::SessionView,
    tally::Tally, timing::DOWN_AFTER,
};

/// The size of the grouping cache.
const GROUPINGS: usize = 8;

/// The inputs of a plan.
#[derive(Debug)]
pub(crate) struct View<'a> {
    pub(crate) state: &'a ClusterState,
    pub(crate) sessions: &'a SessionView,
    pub(crate) now: Timestamp,
    /// The nodes, sorted by ID.
    pub(crate) nodes: Vec<NodeInfo<'a>>,
    /// The counts of all tasks.
    pub(crate) tally: Cow<'a, Tally>,
    /// The tasks being planned, by service ID.
    pub(crate) groups: Vec<Group<'a>>,
    /// The address allocator.
    pub(crate) addresses: Addresses<'a>,
    /// The number of tasks that this plan has placed so far.
    pub(crate) placed: usize,
    /// The volumes, with the bindings of the tasks that this plan has placed.
    pub(crate) volumes: Volumes,
    /// A cache of recent groupings, because services often share preferences.
    groupings: RefCell<Vec<(Vec<SpreadPreference>, Rc<Grouping>)>>,
}

/// A node and its remaining resources.
#[derive(Debug)]
pub(crate) struct NodeInfo<'a> {
    /// A copy of the node's ID, which avoids pointer chasing in searches.
    pub(crate) id: NodeId,
    pub(crate) node: &'a Node,
    /// Its liveness in this plan, which may not be committed yet.
    pub(crate) state: NodeState,
    pub(crate) is_leaving: bool,
    /// The resources reserved by its non-terminal tasks.
    pub(crate) used: Resources,
    /// How many tasks should run on it.
    pub(crate) tasks: u32,
    /// The host ports that its tasks use.
    pub(crate) ports: BTreeSet<(u16, PortProtocol)>,
    /// The cluster state.
    pub(crate) cluster: &'a ClusterState,
}

/// The tasks of a service, by slot, oldest first.
#[derive(Debug)]
pub(crate) struct Group<'a> {
    pub(crate) id: ServiceId,
    /// The slots being planned, if not all. The rest have converged, and the slot count is correct.
    pub(crate) selected_slots: Option<BTreeSet<Slot>>,
    /// `None` if the service was removed but still has tasks.
    pub(crate) service: Option<&'a Service>,
    pub(crate) tasks: Vec<&'a Task>,
}

impl<'a> View<'a> {
    /// A view for inspecting nodes without planning.
    pub(crate) fn new(
        state: &'a ClusterState,
        sessions: &'a SessionView,
        node_states: &BTreeMap<NodeId, NodeState>,
        now: Timestamp,
    ) -> Self {
        Self::with(state, sessions, node_states, now, (Cow::Owned(Tally::of(state)), Vec::new()))
    }

    pub(crate) fn with(
        state: &'a ClusterState,
        sessions: &'a SessionView,
        node_states: &BTreeMap<NodeId, NodeState>,
        now: Timestamp,
        (tally, groups): (Cow<'a, Tally>, Vec<Group<'a>>),
    ) -> Self {
        let node_info = |node: &'a Node| NodeInfo {
            id: node.id,
            node,
            state: node_states.get(&node.id).copied().unwrap_or(node.status.state),
            is_leaving: sessions.contacts.get(&node.id).is_some_and(|contact| contact.is_leaving),
            used: state.reserved_on(node.id),
            tasks: tally.claims.get(&node.id).copied().unwrap_or_default(),
            ports: BTreeSet::new(),
            cluster: state,
        };
        let mut nodes: Vec<NodeInfo<'a>> =
            state.nodes().values().map(|node| node_info(node)).collect();
        for service in state.services().values().filter(|it| host_ports(it).next().is_some()) {
            let tasks = tally.service(service.id);
            for node in tasks.claims.keys().chain(tasks.stopping.keys()) {
                if let Some(index) = index_of(&nodes, *node) {
                    nodes[index].ports.extend(host_ports(service));
                }
            }
        }
        let (addresses, groupings) = (Addresses::new(state), RefCell::default());
        let volumes = state.volumes().clone();
        Self {
            state,
            sessions,
            now,
            nodes,
            tally,
            groups,
            addresses,
            placed: 0,
            volumes,
            groupings,
        }
    }

    /// Groups the nodes by spread preferences.
    pub(crate) fn grouping(&self, preferences: &[SpreadPreference]) -> Rc<Grouping> {
        let mut cache = self.groupings.borrow_mut();
        if let Some((_, grouping)) = cache.iter().find(|(other, _)| other == preferences) {
            return Rc::clone(grouping);
        }
        let grouping = Rc::new(Grouping::new(self.nodes.iter().map(|it| it.node), preferences));
        cache.truncate(GROUPINGS - 1);
        cache.insert(0, (preferences.to_vec(), Rc::clone(&grouping)));
        grouping
    }

    /// A service's tasks that are being planned.
    pub(crate) fn tasks_of(&self, service: ServiceId) -> &[&'a Task] {
        let found = self.groups.binary_search_by_key(&service, |group| group.id);
        found.map_or(&[], |index| &self.groups[index].tasks)
    }

    /// Looks up a node.
    pub(crate) fn node(&self, node: NodeId) -> Option<&NodeInfo<'a>> {
        self.nodes.get(index_of(&self.nodes, node)?)
    }

    /// A task's assigned node, if any.
    pub(crate) fn node_of(&self, task: &Task) -> Option<&NodeInfo<'a>> {
        self.node(task.node?)
    }

    /// Whether a task may be replaced because its node is lost.
    ///
    /// A task with a local volume is never lost: it waits for its node. An `on_partition: stop`
    /// task has two further conditions:
    /// - The log must record the node as down. [`crate::assignment()`] then withholds such tasks,
    ///   so none can start there.
    /// - [`DOWN_AFTER`] must have passed since the election. The previous leader may have confirmed
    ///   the node until then, and the node needs that long to stop such tasks.
    pub(crate) fn is_lost(&self, task: &Task, draft: &mut Draft<'_>) -> bool {
        let Some(node) = task.node else { return false };
        let Some(node_info) = self.node(node) else { return true };
        if node_info.state != NodeState::Down || self.state.is_kept_by_volume(task) {
            return false;
        }
        if task.spec.on_partition != OnPartition::Stop {
            return true;
        }
        let is_committed = node_info.node.status.state == NodeState::Down;
        is_committed && draft.is_due(self.sessions.leading_since + DOWN_AFTER)
    }

    /// Whether another node has taken over a task's volume because its disk failed. The task can no
    /// longer write, and cannot exit while that disk hangs.
    fn is_fenced(&self, task: &Task) -> bool {
        let Some(node) = task.node else { return false };
        let mut volumes = self.state.volumes().of_task(task).filter_map(|(_, volume)| volume);
        task.spec.on_partition != OnPartition::Stop
            && volumes.any(|volume| {
                let copy = volume.replication.as_ref().and_then(|it| it.copies.get(&node));
                volume.node != node && copy.is_some_and(|copy| copy.failure.is_some())
            })
    }

    /// Whether a slot is pinned to an unavailable node.
    pub(crate) fn is_unavailable(&self, service: &Service, slot: Slot) -> bool {
        let pinned_node = match slot {
            Slot::Node(node) => Some(node),
            Slot::Replica(_) => self.state.required_node(service, slot).map(|node| node.id),
        };
        let node_info = pinned_node.and_then(|node| self.node(node));
        node_info.is_some_and(|node_info| node_info.state != NodeState::Ready)
    }

    /// Whether nothing runs in a slot any more, so that it may be filled. `tasks` are all of its tasks.
    pub(crate) fn is_vacant(&self, tasks: &[&Task], draft: &mut Draft<'_>) -> bool {
        tasks.iter().all(|task| {
            task.node.is_none()
                || task.status.state.is_terminal()
                || self.is_lost(task, draft)
                || self.is_fenced(task)
        })
    }
}

impl NodeInfo<'_> {
    /// Whether the node accepts tasks, regardless of their requirements.
    pub(crate) fn accepts_tasks(&self) -> bool {
        self.state == NodeState::Ready
            && !self.is_leaving
            && self.node.spec.availability == Availability::Active
    }

    /// The load of this many tasks. It is lower on a node with more memory, up to 8 GiB.
    pub(crate) fn load(&self, tasks: u32) -> u32 {
        let memory_gib = self.node.description.resources.memory_bytes.div_ceil(1 << 30);
        let weight = match memory_gib {
            0 | 1 => 8,
            2 => 4,
            3 | 4 => 2,
            _ => 1,
        };
        tasks.saturating_mul(weight)
    }

    /// Its host name.
    pub(crate) fn name(&self) -> &str {
        &self.node.description.hostname
    }

    /// Its unreserved resources.
    pub(crate) fn free(&self) -> Resources {
        let capacity = self.node.description.resources;
        Resources {
            nano_cpus: capacity.nano_cpus.saturating_sub(self.used.nano_cpus),
            memory_bytes: capacity.memory_bytes.saturating_sub(self.used.memory_bytes),
        }
    }

    /// Accounts for one more task on the node.
    pub(crate) fn take(&mut self, service: &Service, needs: &ResourceLimits) {
        let used = &mut self.used;
        used.nano_cpus = used.nano_cpus.saturating_add(needs.reserved_nano_cpus);
        used.memory_bytes = used.memory_bytes.saturating_add(needs.reserved_memory_bytes);
        self.tasks += 1;
        self.ports.extend(host_ports(service));
    }
}

impl<'a> Group<'a> {
    pub(crate) fn of_service(state: &'a ClusterState, id: ServiceId) -> Self {
        Self {
            id,
            selected_slots: None,
            service: state.service(id),
            tasks: sorted_by_slot(state.tasks_of(id)),
        }
    }

    pub(crate) fn of_slots(state: &'a ClusterState, id: ServiceId, slots: &BTreeSet<Slot>) -> Self {
        let tasks = sorted_by_slot(slots.iter().flat_map(|slot| state.tasks_in(id, *slot)));
        Self { id, selected_slots: Some(slots.clone()), service: state.service(id), tasks }
    }

    /// The tasks of each slot, oldest first.
    pub(crate) fn slots(&self) -> impl Iterator<Item = &[&'a Task]> {
        self.tasks.chunk_by(|one, other| one.slot == other.slot)
    }

    /// The tasks of each slot, except scaled-away slots, whose tasks are all marked for removal.
    pub(crate) fn active_slots(&self) -> impl Iterator<Item = &[&'a Task]> {
        self.slots().filter(|tasks| tasks.iter().any(|task| task.desired != DesiredState::Remove))
    }
}

/// The index of a node.
pub(crate) fn index_of(nodes: &[NodeInfo<'_>], node: NodeId) -> Option<usize> {
    nodes.binary_search_by_key(&node, |node_info| node_info.id).ok()
}

/// The host ports that each of the service's tasks occupies.
pub(crate) fn host_ports(service: &Service) -> impl Iterator<Item = (u16, PortProtocol)> {
    let ports = service.spec.endpoint.ports.iter();
    ports
        .filter(|port| port.mode == PublishMode::Host && port.published != 0)
        .map(|port| (port.published, port.protocol))
}

/// A slot's display name: `web.3`, or `web on pi-2`.
pub(crate) fn slot_name(view: &View<'_>, service_name: &str, slot: Slot) -> String {
    match slot {
        Slot::Replica(number) => format!("{service_name}.{number}"),
        Slot::Node(node) => match view.node(node) {
            Some(node_info) => format!("{service_name} on {}", node_info.name()),
            None => format!("{service_name} on {node}"),
        },
    }
}

fn sorted_by_slot<'a>(tasks: impl Iterator<Item = &'a Arc<Task>>) -> Vec<&'a Task> {
    let mut tasks: Vec<&Task> = tasks.map(Arc::as_ref).collect();
    tasks.sort_unstable_by_key(|task| (task.slot, task.created, task.id));
    tasks
}

#[cfg(test)]
mod tests;
