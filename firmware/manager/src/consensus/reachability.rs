//! In-memory last-contact times, the source of "1 of 3 managers reachable".

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use bramble_cluster::NodeId;

/// How long a manager may miss heartbeats before the leader counts it as unreachable.
pub(crate) const LEADER_TIMEOUT: Duration = Duration::from_millis(600);
/// The same limit for other nodes, which contact each other only during elections.
pub(crate) const PEER_TIMEOUT: Duration = Duration::from_millis(1_200);

/// The time of the last message from each peer.
#[derive(Debug, Clone, Default)]
pub(crate) struct Reachability {
    last_contacts: Arc<Mutex<BTreeMap<NodeId, Instant>>>,
}

impl Reachability {
    /// Records a message from `node`.
    pub(crate) fn record_contact(&self, node: NodeId) {
        self.lock().insert(node, Instant::now());
    }

    /// The `nodes` that sent a message within the given time.
    pub(crate) fn among(&self, nodes: &BTreeSet<NodeId>, within: Duration) -> BTreeSet<NodeId> {
        let last_contacts = self.lock();
        nodes
            .iter()
            .filter(|node| last_contacts.get(node).is_some_and(|at| at.elapsed() < within))
            .copied()
            .collect()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, Instant>> {
        self.last_contacts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
