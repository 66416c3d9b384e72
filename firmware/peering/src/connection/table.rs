//! Which members are connected, which instance of each, and who is turned away.
//!
//! Each start of a board's firmware draws an **instance**. A restarted board comes with a new one and
//! never with an old one again; so an instance that comes back after another took its place shows
//! that two boards have the same identity.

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
    connection::member_list::{MemberList, Standing},
};

/// A connection that the former self of a restarted board began may still arrive for this long.
const SETTLED_AFTER: Duration = Duration::from_secs(2);

/// How long the news of a board that has joined may take to come here.
const NEWS_WITHIN: Duration = Duration::from_secs(1);

/// Names one run of one board's firmware.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Instance(pub u128);

impl fmt::Debug for Instance {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Instance({:032x})", self.0)
    }
}

/// Why a member is turned away.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refusal {
    /// The node was removed from the cluster.
    #[error("this node was removed from the cluster")]
    Removed,
    /// Another board has the same identity.
    #[error(
        "another node, at {address}, has the same identity: remove the identity of one of them"
    )]
    SameIdentity {
        /// Where the other one is.
        address: SocketAddr,
    },
    /// This conversation is not served here at present.
    #[error("the node is not currently serving this protocol")]
    NotServed,
    /// There is no room for one more.
    #[error("the node is busy")]
    Busy,
    /// The cluster knows no such node with this key, as far as this board has heard.
    #[error("this node is not a member of the cluster, or has only just joined")]
    Unknown,
}

impl Refusal {
    /// What a person must know of this.
    pub(crate) const fn problem(&self) -> Option<Problem> {
        match self {
            Self::Removed => Some(Problem::Removed),
            Self::SameIdentity { address } => Some(Problem::SameIdentity { address: *address }),
            Self::NotServed | Self::Busy | Self::Unknown => None,
        }
    }
}

/// Which members are connected. Cheap to clone; all clones are the same.
#[derive(Debug, Clone, Default)]
pub(crate) struct ConnectionTable(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    lists: Mutex<Lists>,
    /// Tells that the members are others now.
    news: Notify,
}

#[derive(Debug, Default)]
struct Lists {
    members: MemberList,
    connected: BTreeMap<NodeId, Connected>,
}

/// A node that is, or was, connected.
#[derive(Debug, Default)]
struct Connected {
    /// Ends all connections of the node.
    end: CancellationToken,
    current: Option<(Instance, SocketAddr)>,
    replaced: Option<(Instance, Instant)>,
    barred: Option<Instance>,
}

/// A connection's entry in the table: says when the connection must end.
#[derive(Debug, Clone)]
pub(crate) struct ConnectionEntry(CancellationToken);

impl ConnectionEntry {
    /// Comes true when the connection must end.
    pub(crate) fn ended(&self) -> WaitForCancellationFutureOwned {
        self.0.clone().cancelled_owned()
    }
}

impl ConnectionTable {
    /// Lists a connection to `node`, which says which instance of it this is, and where.
    pub(crate) fn insert(
        &self,
        node: NodeId,
        instance: Instance,
        address: SocketAddr,
        now: Instant,
    ) -> Result<ConnectionEntry, Refusal> {
        let mut lists = self.lock();
        if lists.members.removed.contains(&node) {
            return Err(Refusal::Removed);
        }
        let member = lists.connected.entry(node).or_default();
        match member.current {
            Some((current, _)) if current == instance => {}
            Some((_, at)) if member.barred == Some(instance) => {
                return Err(Refusal::SameIdentity { address: at });
            }
            Some((current, at)) if member.was_replaced(instance) => {
                if member.replaced.is_some_and(|(_, since)| now < since + SETTLED_AFTER) {
                    return Err(Refusal::Busy);
                }
                tracing::error!(%node, here = %address, there = %at, "two nodes have the same identity");
                // Who was here first stays.
                member.barred = Some(current);
                member.replace(now);
            }
            Some(_) => member.replace(now),
            None => {}
        }
        member.current = Some((instance, address));
        Ok(ConnectionEntry(member.end.clone()))
    }

    /// What is known of a node that shows this key. One that is not in the list is waited for: it may have joined
    /// a moment ago, and the news of it be under way.
    pub(crate) async fn settled_standing(&self, node: NodeId, key: Digest) -> Standing {
        let heard = async {
            loop {
                let news = self.0.news.notified();
                match self.standing(node, key) {
                    Standing::Unknown => news.await,
                    standing => return standing,
                }
            }
        };
        timeout(NEWS_WITHIN, heard).await.unwrap_or(Standing::Unknown)
    }

    /// What is known of a node that shows this key.
    pub(crate) fn standing(&self, node: NodeId, key: Digest) -> Standing {
        self.lock().members.standing(node, key)
    }

    /// Who is a member from now on. Nodes that no longer are lose the connections that they have. Returns all
    /// that is known of members by now.
    pub(crate) fn set_members(&self, members: MemberList) -> MemberList {
        let mut lists = self.lock();
        lists.members.replace(members);
        let members = lists.members.clone();
        for node in &members.removed {
            if let Some(connected) = lists.connected.remove(node) {
                connected.end.cancel();
            }
        }
        drop(lists);
        self.0.news.notify_waiters();
        members
    }

    /// Whether the node was removed.
    pub(crate) fn is_removed(&self, node: NodeId) -> bool {
        self.lock().members.removed.contains(&node)
    }

    /// Whether this was heard of as a member, or nothing was heard of members yet.
    pub(crate) fn knows(&self, node: NodeId) -> bool {
        let lists = self.lock();
        lists.members.keys.is_empty() || lists.members.keys.contains_key(&node)
    }

    /// Ends all connections.
    pub(crate) fn clear(&self) {
        let connected = std::mem::take(&mut self.lock().connected);
        for connected in connected.values() {
            connected.end.cancel();
        }
    }

    /// The same, and forgets who the members are: this board is no longer one of them.
    pub(crate) fn forget(&self) {
        self.clear();
        self.lock().members = MemberList::default();
    }

    fn lock(&self) -> MutexGuard<'_, Lists> {
        self.0.lists.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Connected {
    fn was_replaced(&self, instance: Instance) -> bool {
        self.replaced.is_some_and(|(replaced, _)| replaced == instance)
    }

    fn replace(&mut self, now: Instant) {
        self.replaced = self.current.map(|(current, _)| (current, now));
        std::mem::take(&mut self.end).cancel();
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
    fn a_restarted_board_replaces_its_former_self() {
        let (table, now) = (ConnectionTable::default(), Instant::now());
        let before = table.insert(NODE, Instance(1), address(1), now).expect("welcome");
        let also = table.insert(NODE, Instance(1), address(2), now).expect("welcome");
        let after = table.insert(NODE, Instance(2), address(1), now).expect("welcome");
        assert!(before.0.is_cancelled() && also.0.is_cancelled());
        // What the former self had begun arrives late: that alone betrays nothing.
        let late = table.insert(NODE, Instance(1), address(1), now + SETTLED_AFTER / 2);
        assert_eq!(late.err(), Some(Refusal::Busy));
        assert!(!after.0.is_cancelled());
    }

    #[test]
    fn an_instance_that_comes_back_betrays_a_copied_identity() {
        let (table, start) = (ConnectionTable::default(), Instant::now());
        table.insert(NODE, Instance(1), address(1), start).expect("welcome");
        let copy = table.insert(NODE, Instance(2), address(2), start).expect("welcome");
        // The original is there after all: it stays, and the copy is turned away from now on.
        let now = start + SETTLED_AFTER;
        let original = table.insert(NODE, Instance(1), address(1), now).expect("welcome");
        assert!(copy.0.is_cancelled());
        for later in 0..5 {
            let now = now + SETTLED_AFTER * later;
            let refused = table.insert(NODE, Instance(2), address(2), now);
            assert_eq!(refused.err(), Some(Refusal::SameIdentity { address: address(1) }));
        }
        assert!(!original.0.is_cancelled());
        // The original is switched off and the copy started again: nothing is wrong any more.
        table.insert(NODE, Instance(3), address(2), now).expect("welcome");
    }

    #[test]
    fn a_removed_node_loses_its_connections_and_gets_no_new_ones() {
        let (table, now) = (ConnectionTable::default(), Instant::now());
        let held = table.insert(NODE, Instance(1), address(1), now).expect("welcome");
        let removed = BTreeSet::from([NODE]);
        table.set_members(MemberList { removed, ..MemberList::default() });
        assert!(held.0.is_cancelled());
        let refused = table.insert(NODE, Instance(1), address(1), now);
        assert_eq!(refused.err(), Some(Refusal::Removed));
        assert!(table.is_removed(NODE));
    }
}
