//! Indexes derived from the state, which avoid scanning all tasks.

mod buckets;

use std::net::IpAddr;

use imbl::OrdMap;

use self::buckets::Buckets;
use crate::{Address, NodeId, Resources, ServiceId, Slot, Task, TaskId};

/// Replica slots per bucket.
const SLOTS: u32 = 64;

/// The indexes. Clones share their storage.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Index {
    by_slot: Buckets<(ServiceId, Slot), (u32, TaskId)>,
    by_node: Buckets<NodeId, TaskId>,
    reserved: OrdMap<NodeId, Resources>,
    /// The addresses of services, standalone containers and non-terminal tasks.
    addresses: Buckets<Address, u8>,
}

impl Index {
    /// The tasks of a service, by slot.
    pub(crate) fn of_service(&self, service: ServiceId) -> impl Iterator<Item = TaskId> {
        let last = Slot::Node(NodeId::from_random(u128::MAX));
        self.by_slot.range((service, Slot::Replica(0))..=(service, last)).map(|(_, task)| *task)
    }

    /// The tasks of a slot, by ID.
    pub(crate) fn in_slot(&self, service: ServiceId, slot: Slot) -> impl Iterator<Item = TaskId> {
        let (first, number) = split_slot(slot);
        let bucket = self.by_slot.get(&(service, first));
        let from = &bucket[bucket.partition_point(|(other, _)| *other < number)..];
        from.iter().take_while(move |(other, _)| *other == number).map(|(_, task)| *task)
    }

    /// The tasks on a node, by ID.
    pub(crate) fn on_node(&self, node: NodeId) -> impl Iterator<Item = TaskId> {
        self.by_node.get(&node).iter().copied()
    }

    /// The resources reserved by a node's non-terminal tasks.
    pub(crate) fn reserved_on(&self, node: NodeId) -> Resources {
        self.reserved.get(&node).copied().unwrap_or_default()
    }

    /// Whether an address is allocated.
    pub(crate) fn is_taken(&self, address: &Address) -> bool {
        let (first, last_byte) = split_address(address);
        self.addresses.get(&first).binary_search(&last_byte).is_ok()
    }

    /// Updates the indexes for an added, changed or removed task. Unchanged parts stay shared.
    pub(crate) fn update_task(&mut self, before: Option<&Task>, after: Option<&Task>) {
        let slot = |task: &Task| {
            let (first, number) = split_slot(task.slot);
            ((task.service, first), (number, task.id))
        };
        self.by_slot.replace(before.map(slot).into_iter(), after.map(slot).into_iter());
        let node = |task: Option<&Task>| Some((task?.node?, task?.id));
        self.by_node.replace(node(before).into_iter(), node(after).into_iter());
        let [before, after] = [before, after].map(|task| task.filter(|task| task.is_alive()));
        self.replace_addresses(
            before.map_or(&[], |it| &it.addresses),
            after.map_or(&[], |it| &it.addresses),
        );
        if node(before) != node(after) {
            self.reserve(before, u64::saturating_sub);
            self.reserve(after, u64::saturating_add);
        }
    }

    /// Replaces an object's addresses in the index.
    pub(crate) fn replace_addresses(&mut self, before: &[Address], after: &[Address]) {
        self.addresses.replace(before.iter().map(split_address), after.iter().map(split_address));
    }

    fn reserve(&mut self, task: Option<&Task>, change: fn(u64, u64) -> u64) {
        let Some(Task { node: Some(node), origin, .. }) = task else { return };
        let (before, needs) = (self.reserved_on(*node), &origin.spec.resources);
        let after = Resources {
            nano_cpus: change(before.nano_cpus, needs.reserved_nano_cpus),
            memory_bytes: change(before.memory_bytes, needs.reserved_memory_bytes),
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

/// Splits a slot into its bucket's first slot and its offset in the bucket.
fn split_slot(slot: Slot) -> (Slot, u32) {
    match slot {
        Slot::Replica(number) => (Slot::Replica(number - number % SLOTS), number),
        Slot::Node(_) => (slot, 0),
    }
}

/// Splits an address into its bucket's first address and its last byte.
fn split_address(address: &Address) -> (Address, u8) {
    let (ip, last_byte) = match address.ip {
        IpAddr::V4(ip) => (IpAddr::V4((ip.to_bits() & !0xff).into()), ip.octets()[3]),
        IpAddr::V6(ip) => (IpAddr::V6((ip.to_bits() & !0xff).into()), ip.octets()[15]),
    };
    (Address { ip, ..*address }, last_byte)
}
