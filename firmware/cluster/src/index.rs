//! What follows from the objects of a state, kept because looking it up would cost a walk over all tasks.

use imbl::{OrdMap, OrdSet};

use crate::{Address, NodeId, Resources, ServiceId, Slot, Task, TaskId};

/// A clone shares all of it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Index {
    pub(crate) by_slot: OrdSet<(ServiceId, Slot, TaskId)>,
    pub(crate) by_node: OrdSet<(NodeId, TaskId)>,
    pub(crate) reserved: OrdMap<NodeId, Resources>,
    /// Of services, guests, and tasks that have not ended.
    pub(crate) addresses: OrdSet<Address>,
}

impl Index {
    /// Follows a task that comes, changes or goes. What stays as it is stays shared.
    pub(crate) fn follow(&mut self, before: Option<&Task>, after: Option<&Task>) {
        let slot = |task: &Task| (task.service, task.slot, task.id);
        replace(&mut self.by_slot, before.map(slot).as_slice(), after.map(slot).as_slice());
        let node = |task: Option<&Task>| Some((task?.node?, task?.id));
        replace(&mut self.by_node, node(before).as_slice(), node(after).as_slice());
        let [before, after] = [before, after].map(|task| task.filter(|task| task.is_alive()));
        self.readdress(
            before.map_or(&[], |it| &it.addresses),
            after.map_or(&[], |it| &it.addresses),
        );
        if node(before) != node(after) {
            self.reserve(before, u64::saturating_sub);
            self.reserve(after, u64::saturating_add);
        }
    }

    /// Follows somebody whose addresses change.
    pub(crate) fn readdress(&mut self, before: &[Address], after: &[Address]) {
        replace(&mut self.addresses, before, after);
    }

    fn reserve(&mut self, task: Option<&Task>, change: fn(u64, u64) -> u64) {
        let Some(Task { node: Some(node), spec, .. }) = task else { return };
        let before = self.reserved.get(node).copied().unwrap_or_default();
        let after = Resources {
            nano_cpus: change(before.nano_cpus, spec.resources.reserved_nano_cpus),
            memory_bytes: change(before.memory_bytes, spec.resources.reserved_memory_bytes),
        };
        if after == before {
            return;
        }
        match after == Resources::default() {
            true => self.reserved.remove(node),
            false => self.reserved.insert(*node, after),
        };
    }
}

fn replace<T: Ord + Copy>(set: &mut OrdSet<T>, before: &[T], after: &[T]) {
    if before != after {
        for gone in before {
            set.remove(gone);
        }
        set.extend(after.iter().copied());
    }
}
