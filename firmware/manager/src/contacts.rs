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
const ALIVE: Duration = Duration::from_millis(500);

/// The liveness of each node. Clones share state.
#[derive(Debug, Clone)]
pub(crate) struct Contacts(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    book: Mutex<ContactTable>,
    /// Counts connects, disconnects and leave notices, which affect plans. Excludes heartbeats.
    edges: watch::Sender<u64>,
}

#[derive(Debug, Default)]
struct ContactTable {
    /// The leader's term, or 0 if this node is not the leader.
    term: u64,
    leading_since: Timestamp,
    /// Where the clock's latest step in this term ended.
    stepped_to: Timestamp,
    former_leader: Option<NodeId>,
    nodes: BTreeMap<NodeId, Known>,
    sessions: u64,
}

#[derive(Debug)]
struct Known {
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
pub(crate) struct CopiedIdentity {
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
        let (edges, _) = watch::channel(0);
        Self(Arc::new(Shared { book: Mutex::default(), edges }))
    }

    /// Starts `term` at `now`, unless a node's session has already started it.
    pub(crate) fn begin(&self, term: u64, now: Timestamp, former_leader: Option<NodeId>) {
        let mut book = self.book();
        book.enter(term, now);
        book.former_leader = former_leader;
        drop(book);
        self.changed();
    }

    /// Moves all times forward, so that a step of the clock does not count as missed heartbeats.
    /// Call it before the step.
    pub(crate) fn shift(&self, now: Timestamp, length: Duration) {
        let mut book = self.book();
        book.stepped_to = now + length;
        book.leading_since = book.leading_since + length;
        for known in book.nodes.values_mut() {
            known.contact.last_contact = known.contact.last_contact + length;
        }
    }

    /// Ends `term`.
    pub(crate) fn end(&self, term: u64) {
        let mut book = self.book();
        if book.term == term {
            book.enter(0, Timestamp::default());
        }
        drop(book);
        self.changed();
    }

    /// Signals when a node connects, disconnects or starts to leave.
    pub(crate) fn edges(&self) -> watch::Receiver<u64> {
        self.0.edges.subscribe()
    }

    /// Registers a session in `term`. The receiver resolves when a newer session or term replaces
    /// it.
    pub(crate) fn open(
        &self,
        term: u64,
        (node, instance): (NodeId, u128),
        now: Timestamp,
    ) -> Result<(OpenContact, oneshot::Receiver<()>), CopiedIdentity> {
        let mut book = self.book();
        if book.term < term {
            book.enter(term, now);
        }
        // The caller may have read the clock just before a step.
        let now = book.stepped_to.max(now);
        if let Some(known) = book.nodes.get(&node) {
            let is_alive =
                known.contact.is_connected && now.since(known.contact.last_contact) < ALIVE;
            if is_alive && known.instance != instance {
                return Err(CopiedIdentity { node });
            }
        }
        book.sessions += 1;
        let session = book.sessions;
        let (replaced, is_replaced) = oneshot::channel();
        let contact = Contact { last_contact: now, is_connected: true, is_leaving: false };
        let sensor_readings = book.nodes.remove(&node).and_then(|known| known.sensor_readings);
        let known = Known { contact, sensor_readings, session, instance, replaced: Some(replaced) };
        book.nodes.insert(node, known);
        drop(book);
        self.changed();
        Ok((OpenContact { contacts: self.clone(), node, session }, is_replaced))
    }

    /// The liveness input for the planner.
    pub(crate) fn heard(&self, leader: NodeId, voters: BTreeSet<NodeId>) -> SessionView {
        let book = self.book();
        let contacts = book.nodes.iter().map(|(node, known)| (*node, known.contact));
        SessionView {
            leader,
            leading_since: book.leading_since,
            former_leader: book.former_leader,
            voters,
            contacts: contacts.collect(),
        }
    }

    /// The current term, if this node is the leader.
    pub(crate) fn term(&self) -> Option<u64> {
        Some(self.book().term).filter(|term| *term > 0)
    }

    /// The latest sensor readings of each node.
    pub(crate) fn sensor_readings(&self) -> BTreeMap<NodeId, SensorReadings> {
        let book = self.book();
        let readings =
            |(node, known): (&NodeId, &Known)| Some((*node, known.sensor_readings.clone()?));
        book.nodes.iter().filter_map(readings).collect()
    }

    fn changed(&self) {
        self.0.edges.send_modify(|edges| *edges += 1);
    }

    fn book(&self) -> MutexGuard<'_, ContactTable> {
        self.0.book.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ContactTable {
    /// Resets the record if the term has changed.
    fn enter(&mut self, term: u64, now: Timestamp) {
        if self.term != term {
            let sessions = self.sessions;
            *self = Self { term, leading_since: now, sessions, ..Self::default() };
        }
    }
}

impl OpenContact {
    /// Records a heartbeat.
    pub(crate) fn heard(&self, now: Timestamp, readings: Option<SensorReadings>) {
        let mut has_returned = false;
        self.change(|known| {
            has_returned = now >= known.contact.last_contact + DOWN_AFTER;
            known.contact.last_contact = known.contact.last_contact.max(now);
            if readings.is_some() {
                known.sensor_readings = readings;
            }
        });
        // The leader may still be able to cancel a failover.
        if has_returned {
            self.contacts.changed();
        }
    }

    /// Records that the node is about to shut down.
    pub(crate) fn leaving(&self) {
        self.change(|known| known.contact.is_leaving = true);
        self.contacts.changed();
    }

    /// Changes the node's entry, unless a newer session has it.
    fn change(&self, change: impl FnOnce(&mut Known)) {
        let mut book = self.contacts.book();
        if let Some(known) = book.nodes.get_mut(&self.node)
            && known.session == self.session
        {
            change(known);
        }
    }
}

impl Drop for OpenContact {
    fn drop(&mut self) {
        self.change(|known| {
            known.contact.is_connected = false;
            known.replaced = None;
        });
        self.contacts.changed();
    }
}

#[cfg(test)]
mod tests;
