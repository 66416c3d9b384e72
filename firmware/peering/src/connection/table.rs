//! Tracks connected members and their instances, and decides which connections to reject.
//!
//! Each daemon start generates a random **instance** ID that is never reused. If an instance
//! reappears after being replaced, two nodes share one identity.

use std::{
    collections::BTreeMap,
    fmt,
    net::SocketAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use bramble_cluster::{Digest, NodeId};
use serde::{Deserialize, Serialize};
use tokio::{sync::Notify, time::timeout};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

use crate::{
    Problem,
    connection::member_list::{MemberList, MembershipState},
};

/// How long connections from a restarted node's previous instance may still arrive.
const SETTLED_AFTER: Duration = Duration::from_secs(2);

/// How long to wait for a newly joined node to appear in the member list.
const MEMBER_LIST_TIMEOUT: Duration = Duration::from_secs(1);

/// Identifies one run of a node's daemon.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Instance(pub u128);

impl fmt::Debug for Instance {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Instance({:032x})", self.0)
    }
}

/// The reason for rejecting a member's connection.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refusal {
    /// The node was removed from the cluster.
    #[error("this node was removed from the cluster")]
    Removed,
    /// Another node has the same identity.
    #[error(
        "another node, at {address}, has the same identity: remove the identity of one of them"
    )]
    SameIdentity {
        /// The other node's address.
        address: SocketAddr,
    },
    /// The protocol is not currently served.
    #[error("the node is not currently serving this protocol")]
    NotServed,
    /// The node cannot accept another connection now.
    #[error("the node is busy")]
    Busy,
    /// The local member list has no node with this ID and key.
    #[error("this node is not a member of the cluster, or has only just joined")]
    Unknown,
}

impl Refusal {
    /// The corresponding health warning, if any.
    pub(crate) const fn problem(&self) -> Option<Problem> {
        match self {
            Self::Removed => Some(Problem::Removed),
            Self::SameIdentity { address } => Some(Problem::SameIdentity { address: *address }),
            Self::NotServed | Self::Busy | Self::Unknown => None,
        }
    }
}

/// The connected members. Clones share state.
#[derive(Debug, Clone, Default)]
pub(crate) struct ConnectionTable(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    state: Mutex<TableState>,
    /// Signals a change of the member list.
    members_changed: Notify,
}

#[derive(Debug, Default)]
struct TableState {
    members: MemberList,
    connected: BTreeMap<NodeId, ConnectedNode>,
}

/// A node that is, or was, connected.
#[derive(Debug, Default)]
struct ConnectedNode {
    /// Closes all of the node's connections.
    cancellation: CancellationToken,
    current: Option<(Instance, SocketAddr)>,
    replaced: Option<(Instance, Instant)>,
    blocked: Option<Instance>,
}

/// A connection's table entry, which signals when it must close.
#[derive(Debug, Clone)]
pub(crate) struct ConnectionEntry(CancellationToken);

impl ConnectionEntry {
    /// Resolves when the connection must close.
    pub(crate) fn cancelled(&self) -> WaitForCancellationFutureOwned {
        self.0.clone().cancelled_owned()
    }
}

impl ConnectionTable {
    /// Registers a connection to `instance` of `node` at `address`.
    pub(crate) fn insert(
        &self,
        node: NodeId,
        instance: Instance,
        address: SocketAddr,
        now: Instant,
    ) -> Result<ConnectionEntry, Refusal> {
        let mut state = self.lock();
        if state.members.removed.contains(&node) {
            return Err(Refusal::Removed);
        }
        let member = state.connected.entry(node).or_default();
        match member.current {
            Some((current, _)) if current == instance => {}
            Some((_, at)) if member.blocked == Some(instance) => {
                return Err(Refusal::SameIdentity { address: at });
            }
            Some((current, at)) if member.was_replaced(instance) => {
                if member.replaced.is_some_and(|(_, since)| now < since + SETTLED_AFTER) {
                    return Err(Refusal::Busy);
                }
                tracing::error!(%node, here = %address, there = %at, "two nodes have the same identity");
                // The instance that connected first wins.
                member.blocked = Some(current);
                member.replace(now);
            }
            Some(_) => member.replace(now),
            None => {}
        }
        member.current = Some((instance, address));
        Ok(ConnectionEntry(member.cancellation.clone()))
    }

    /// Returns a node's membership state. Waits briefly if the node is unknown, because it may have
    /// just joined.
    pub(crate) async fn settled_membership_state(
        &self,
        node: NodeId,
        key: Digest,
    ) -> MembershipState {
        let resolved = async {
            loop {
                let members_changed = self.0.members_changed.notified();
                match self.membership_state(node, key) {
                    MembershipState::Unknown => members_changed.await,
                    membership_state => return membership_state,
                }
            }
        };
        timeout(MEMBER_LIST_TIMEOUT, resolved).await.unwrap_or(MembershipState::Unknown)
    }

    /// Returns the membership state of a node that presents `key`.
    pub(crate) fn membership_state(&self, node: NodeId, key: Digest) -> MembershipState {
        self.lock().members.membership_state(node, key)
    }

    /// Updates the member list and disconnects removed nodes. Returns the merged list.
    pub(crate) fn set_members(&self, members: MemberList) -> MemberList {
        let mut state = self.lock();
        state.members.replace(members);
        let members = state.members.clone();
        for node in &members.removed {
            if let Some(connected) = state.connected.remove(node) {
                connected.cancellation.cancel();
            }
        }
        drop(state);
        self.0.members_changed.notify_waiters();
        members
    }

    pub(crate) fn is_removed(&self, node: NodeId) -> bool {
        self.lock().members.removed.contains(&node)
    }

    /// Whether the node is a known member, or no member list has arrived yet.
    pub(crate) fn knows(&self, node: NodeId) -> bool {
        let state = self.lock();
        state.members.keys.is_empty() || state.members.keys.contains_key(&node)
    }

    /// Closes all connections.
    pub(crate) fn clear(&self) {
        let connected = std::mem::take(&mut self.lock().connected);
        for connected in connected.values() {
            connected.cancellation.cancel();
        }
    }

    /// Closes all connections and clears the member list, after this node has left the cluster.
    pub(crate) fn forget(&self) {
        self.clear();
        self.lock().members = MemberList::default();
    }

    fn lock(&self) -> MutexGuard<'_, TableState> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ConnectedNode {
    fn was_replaced(&self, instance: Instance) -> bool {
        self.replaced.is_some_and(|(replaced, _)| replaced == instance)
    }

    fn replace(&mut self, now: Instant) {
        self.replaced = self.current.map(|(current, _)| (current, now));
        std::mem::take(&mut self.cancellation).cancel();
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    const NODE: NodeId = NodeId::from_random(1);

    fn address(port: u16) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], port))
    }

    #[test]
    fn a_restarted_node_replaces_its_previous_instance() {
        let (table, now) = (ConnectionTable::default(), Instant::now());
        let before =
            table.insert(NODE, Instance(1), address(1), now).expect("the peer is accepted");
        let second =
            table.insert(NODE, Instance(1), address(2), now).expect("the peer is accepted");
        let after = table.insert(NODE, Instance(2), address(1), now).expect("the peer is accepted");
        assert!(before.0.is_cancelled() && second.0.is_cancelled());
        // A late connection from the previous instance does not imply a duplicate.
        let late = table.insert(NODE, Instance(1), address(1), now + SETTLED_AFTER / 2);
        assert_eq!(late.err(), Some(Refusal::Busy));
        assert!(!after.0.is_cancelled());
    }

    #[test]
    fn a_returning_instance_reveals_a_duplicate_identity() {
        let (table, start) = (ConnectionTable::default(), Instant::now());
        table.insert(NODE, Instance(1), address(1), start).expect("the peer is accepted");
        let copy =
            table.insert(NODE, Instance(2), address(2), start).expect("the peer is accepted");
        // The original is still running, so it stays and the copy is rejected.
        let now = start + SETTLED_AFTER;
        let original =
            table.insert(NODE, Instance(1), address(1), now).expect("the peer is accepted");
        assert!(copy.0.is_cancelled());
        for later in 0..5 {
            let now = now + SETTLED_AFTER * later;
            let refused = table.insert(NODE, Instance(2), address(2), now);
            assert_eq!(refused.err(), Some(Refusal::SameIdentity { address: address(1) }));
        }
        assert!(!original.0.is_cancelled());
        // Stopping the original and restarting the copy resolves the conflict.
        table.insert(NODE, Instance(3), address(2), now).expect("the peer is accepted");
    }

    #[test]
    fn a_removed_node_loses_its_connections_and_gets_no_new_ones() {
        let (table, now) = (ConnectionTable::default(), Instant::now());
        let entry = table.insert(NODE, Instance(1), address(1), now).expect("the peer is accepted");
        let removed = BTreeSet::from([NODE]);
        table.set_members(MemberList { removed, ..MemberList::default() });
        assert!(entry.0.is_cancelled());
        let refused = table.insert(NODE, Instance(1), address(1), now);
        assert_eq!(refused.err(), Some(Refusal::Removed));
        assert!(table.is_removed(NODE));
    }
}
