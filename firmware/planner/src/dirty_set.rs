//! The dirty set: the services that the next plan must examine.
//!
//! A service has *converged* once a plan finds nothing to do for it, now or on a timer. It stays so
//! until one of its inputs changes. Every input of planning must be tracked in this file; the
//! simulation fails if one is missing.

use std::collections::{BTreeMap, BTreeSet};

use bramble_cluster::{
    Change, ClusterState, DesiredState, NodeId, Service, ServiceId, ServiceMode, Slot, Task,
};

use crate::{
    orchestrator::update::is_in_progress,
    rollout::is_paused,
    view::{Group, host_ports},
    volumes::replication::requests::dependents,
};

/// The services that have not converged.
#[derive(Debug, Clone, Default)]
pub(crate) struct DirtySet {
    /// The dirty services, with the affected slots for those in `filled`.
    dirty: BTreeMap<ServiceId, BTreeSet<Slot>>,
    /// Services whose slots can be planned independently: they have no rollout, and are global or
    /// have one slot per replica.
    filled: BTreeSet<ServiceId>,
    /// Services that rebalancing cannot improve.
    pub(crate) balanced: BTreeSet<ServiceId>,
}

impl DirtySet {
    /// Marks a whole service dirty. Returns whether the dirty set grew.
    pub(crate) fn add(&mut self, service: ServiceId) -> bool {
        let was_converged = self.dirty.insert(service, BTreeSet::new()).is_none();
        self.filled.remove(&service) || was_converged
    }

    fn add_slot_of(&mut self, task: &Task) {
        let slots = self.dirty.entry(task.service).or_default();
        if self.filled.contains(&task.service) {
            slots.insert(task.slot);
        }
    }

    /// Records a service change. Returns whether it took or released resources that other services'
    /// tasks could use.
    pub(crate) fn on_service_change(&mut self, change: &Change<'_, Service>) -> bool {
        let id = change.object().id;
        self.add(id);
        self.balanced.remove(&id);
        let [before, after] = change.sides().map(|side| {
            let held = side.map(|it| (Vec::from_iter(host_ports(it)), &it.endpoint.addresses[..]));
            held.unwrap_or_default()
        });
        if before.0 != after.0 {
            self.balanced.clear();
        }
        before != after
    }

    /// Records a task change between two states.
    pub(crate) fn on_task_change(&mut self, change: &Change<'_, Task>, states: [&ClusterState; 2]) {
        let task = change.object();
        let has_slot = |state: &ClusterState| {
            state.tasks_in(task.service, task.slot).any(|it| it.desired != DesiredState::Remove)
        };
        self.add_slot_of(task);
        if matches!(task.slot, Slot::Replica(_))
            && self.filled.contains(&task.service)
            && change.alters(|task| task.desired)
            && has_slot(states[0]) != has_slot(states[1])
        {
            self.add(task.service);
        }
        if change.alters(|task| (task.node, task.desired, task.is_alive())) {
            self.balanced.clear();
        }
    }

    /// Records changes to nodes or their liveness.
    pub(crate) fn on_node_changes(&mut self, nodes: &BTreeSet<NodeId>, state: &ClusterState) {
        if nodes.is_empty() {
            return;
        }
        self.balanced.clear();
        for (id, service) in state.services() {
            if !self.filled.contains(id) {
                self.dirty.entry(*id).or_default();
            } else if service.spec.mode == ServiceMode::Global {
                self.dirty.entry(*id).or_default().extend(nodes.iter().copied().map(Slot::Node));
            }
        }
        if !state.images().is_empty() {
            self.add_prefetches(state);
        }
        if !self.filled.is_empty() {
            let tasks = nodes.iter().flat_map(|node| state.tasks_on(*node));
            tasks.for_each(|task| self.add_slot_of(task));
        }
    }

    /// Marks every service's prefetches dirty. They depend on nodes and images, not on slots.
    pub(crate) fn add_prefetches(&mut self, state: &ClusterState) {
        for service in state.services().keys() {
            self.dirty.entry(*service).or_default();
        }
    }

    /// Records the volume changes between two states.
    pub(crate) fn on_volume_changes(&mut self, [before, after]: [&ClusterState; 2]) {
        // These depend on the nodes of both copies, so they are always dirty.
        for service in dependents(after) {
            self.add(service);
        }
        if before.volumes().survey() != after.volumes().survey() {
            self.balanced.clear();
            for service in after.services().keys() {
                self.add(*service);
            }
            return;
        }
        for volume in after.volumes().changed_since(before.volumes()) {
            let users = volume.users.iter().filter_map(|it| after.service_by_name(&it.service));
            for service in users {
                self.add(service.id);
            }
            // Tasks use a shared volume without being bound to it.
            if volume.copy.is_shared {
                after.tasks_on(volume.node).for_each(|task| self.add_slot_of(task));
            }
        }
    }

    /// The tasks to plan, grouped by service.
    pub(crate) fn groups<'a>(&self, state: &'a ClusterState) -> Vec<Group<'a>> {
        let groups = self.dirty.iter().map(|(id, slots)| match self.filled.contains(id) {
            true => Group::of_slots(state, *id, slots),
            false => Group::of_service(state, *id),
        });
        groups.collect()
    }

    /// Marks a group as converged.
    pub(crate) fn mark_converged(&mut self, group: &Group<'_>) {
        self.dirty.remove(&group.id);
        let service = group
            .service
            .filter(|it| group.selected_slots.is_none() && !is_in_progress(it) && !is_paused(it));
        let is_filled = service.is_some_and(|service| match service.spec.mode {
            ServiceMode::Replicated { replicas } => {
                u32::try_from(group.active_slots().count()) == Ok(replicas)
            }
            mode => mode == ServiceMode::Global,
        });
        if is_filled {
            self.filled.insert(group.id);
        }
    }
}
