//! The leader's in-memory record of node liveness, reset for each term.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use bramble_cluster::{NodeId, SensorReadings, Timestamp};
use bramble_planner::{Contact, SessionView, timing::DOWN_AFTER};
use tokio::sync::{oneshot, watch};

/// If a session was active within this time, another instance with the same identity is a cloned SD
/// card rather than a restart.
const LIVENESS_WINDOW: Duration = Duration::from_millis(500);

/// The liveness of each node. Clones share state.
#[derive(Debug, Clone)]
pub(crate) struct Contacts(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    table: Mutex<ContactTable>,
    /// Counts connects, disconnects and leave notices, which affect plans. Excludes heartbeats.
    changes: watch::Sender<u64>,
}

#[derive(Debug, Default)]
struct ContactTable {
    /// The leader's term, or 0 if this node is not the leader.
    term: u64,
    leading_since: Timestamp,
    /// Where the clock's latest step in this term ended.
    stepped_to: Timestamp,
    former_leader: Option<NodeId>,
    nodes: BTreeMap<NodeId, NodeEntry>,
    sessions: u64,
}

#[derive(Debug)]
struct NodeEntry {
    contact: Contact,
    sensor_readings: Option<SensorReadings>,
    session: u64,
    instance: u128,
    /// Ends the session when a newer one takes its place.
    replaced: Option<oneshot::Sender<()>>,
}

/// A second node presented the identity of one that has a live session.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "a node with identity {node} is already connected: an SD card was cloned after its first boot; \
     erase the data partition of one of the two cards"
)]
pub(crate) struct DuplicateIdentity {
    node: NodeId,
}

/// An open session's entry. The node counts as disconnected when this is dropped.
#[derive(Debug)]
pub(crate) struct OpenContact {
    contacts: Contacts,
    node: NodeId,
    session: u64,
}

impl Contacts {
    pub(crate) fn new() -> Self {
        let (changes, _) = watch::channel(0);
        Self(Arc::new(Shared { table: Mutex::default(), changes }))
    }

    /// Starts `term` at `now`, unless a node's session has already started it.
    pub(crate) fn begin_term(&self, term: u64, now: Timestamp, former_leader: Option<NodeId>) {
        let mut table = self.table();
        table.switch_term(term, now);
        table.former_leader = former_leader;
        drop(table);
        self.changed();
    }

    /// Moves all times forward, so that a step of the clock does not count as missed heartbeats.
    /// Call it before the step.
    pub(crate) fn shift(&self, now: Timestamp, length: Duration) {
        let mut table = self.table();
        table.stepped_to = now + length;
        table.leading_since = table.leading_since + length;
        for entry in table.nodes.values_mut() {
            entry.contact.last_contact = entry.contact.last_contact + length;
        }
    }

    /// Ends `term`.
    pub(crate) fn end_term(&self, term: u64) {
        let mut table = self.table();
        if table.term == term {
            table.switch_term(0, Timestamp::default());
        }
        drop(table);
        self.changed();
    }

    /// Signals when a node connects, disconnects or starts to leave.
    pub(crate) fn changes(&self) -> watch::Receiver<u64> {
        self.0.changes.subscribe()
    }

    /// Registers a session in `term`. The receiver resolves when a newer session or term replaces
    /// it.
    pub(crate) fn open(
        &self,
        term: u64,
        (node, instance): (NodeId, u128),
        now: Timestamp,
    ) -> Result<(OpenContact, oneshot::Receiver<()>), DuplicateIdentity> {
        let mut table = self.table();
        if table.term < term {
            table.switch_term(term, now);
        }
        // The caller may have read the clock just before a step.
        let now = table.stepped_to.max(now);
        if let Some(entry) = table.nodes.get(&node) {
            let is_alive = entry.contact.is_connected
                && now.since(entry.contact.last_contact) < LIVENESS_WINDOW;
            if is_alive && entry.instance != instance {
                return Err(DuplicateIdentity { node });
            }
        }
        table.sessions += 1;
        let session = table.sessions;
        let (replaced, is_replaced) = oneshot::channel();
        let contact = Contact { last_contact: now, is_connected: true, is_leaving: false };
        let sensor_readings = table.nodes.remove(&node).and_then(|entry| entry.sensor_readings);
        let entry =
            NodeEntry { contact, sensor_readings, session, instance, replaced: Some(replaced) };
        table.nodes.insert(node, entry);
        drop(table);
        self.changed();
        Ok((OpenContact { contacts: self.clone(), node, session }, is_replaced))
    }

    /// The liveness input for the planner.
    pub(crate) fn session_view(&self, leader: NodeId, voters: BTreeSet<NodeId>) -> SessionView {
        let table = self.table();
        let contacts = table.nodes.iter().map(|(node, entry)| (*node, entry.contact));
        SessionView {
            leader,
            leading_since: table.leading_since,
            former_leader: table.former_leader,
            voters,
            contacts: contacts.collect(),
        }
    }

    /// The current term, if this node is the leader.
    pub(crate) fn term(&self) -> Option<u64> {
        Some(self.table().term).filter(|term| *term > 0)
    }

    /// The latest sensor readings of each node.
    pub(crate) fn sensor_readings(&self) -> BTreeMap<NodeId, SensorReadings> {
        let table = self.table();
        let readings =
            |(node, entry): (&NodeId, &NodeEntry)| Some((*node, entry.sensor_readings.clone()?));
        table.nodes.iter().filter_map(readings).collect()
    }

    fn changed(&self) {
        self.0.changes.send_modify(|changes| *changes += 1);
    }

    fn table(&self) -> MutexGuard<'_, ContactTable> {
        self.0.table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ContactTable {
    /// Resets the record if the term has changed.
    fn switch_term(&mut self, term: u64, now: Timestamp) {
        if self.term != term {
            let sessions = self.sessions;
            *self = Self { term, leading_since: now, sessions, ..Self::default() };
        }
    }
}

impl OpenContact {
    /// Records a heartbeat.
    pub(crate) fn record_heartbeat(&self, now: Timestamp, readings: Option<SensorReadings>) {
        let mut has_returned = false;
        self.change(|entry| {
            has_returned = now >= entry.contact.last_contact + DOWN_AFTER;
            entry.contact.last_contact = entry.contact.last_contact.max(now);
            if readings.is_some() {
                entry.sensor_readings = readings;
            }
        });
        // The leader may still be able to cancel a failover.
        if has_returned {
            self.contacts.changed();
        }
    }

    /// Records that the node is about to shut down.
    pub(crate) fn mark_leaving(&self) {
        self.change(|entry| entry.contact.is_leaving = true);
        self.contacts.changed();
    }

    /// Changes the node's entry, unless a newer session has it.
    fn change(&self, change: impl FnOnce(&mut NodeEntry)) {
        let mut table = self.contacts.table();
        if let Some(entry) = table.nodes.get_mut(&self.node)
            && entry.session == self.session
        {
            change(entry);
        }
    }
}

impl Drop for OpenContact {
    fn drop(&mut self) {
        self.change(|entry| {
            entry.contact.is_connected = false;
            entry.replaced = None;
        });
        self.contacts.changed();
    }
}

#[cfg(test)]
mod tests;
