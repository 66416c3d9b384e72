//! The network map, computed once for all sessions.

use std::sync::Arc;

use bramble_cluster::{NetworkMap, NetworkMapChange};
use bramble_planner::{may_alter_map, network_map, references::RetainedImages};
use tokio::sync::watch;

use crate::consensus_handle::ConsensusHandle;

/// The latest map and its delta from the previous one.
#[derive(Debug, Clone, Default)]
pub(crate) struct ComputedMap {
    pub(super) map: Arc<NetworkMap>,
    change: Arc<NetworkMapChange>,
}

impl ComputedMap {
    /// The delta for a node whose last map was `sent`.
    pub(super) fn change_for(&self, sent: Option<&Arc<NetworkMap>>) -> Arc<NetworkMapChange> {
        if sent.is_some_and(|sent| Some(sent.generation) == self.change.from) {
            return Arc::clone(&self.change);
        }
        Arc::new(self.map.change_from(sent.map(Arc::as_ref)))
    }
}

/// Recomputes the map on relevant state changes while this node is the leader.
pub(super) async fn publish(mut consensus: ConsensusHandle, maps: watch::Sender<ComputedMap>) -> ! {
    // The state and term that the map reflects.
    let mut source = None;
    let mut retained = RetainedImages::default();
    loop {
        let state = consensus.state.borrow_and_update().clone();
        let leadership = consensus.leadership.borrow_and_update().clone();
        let now = leadership.is_leader_here.then(|| (Arc::clone(&state), leadership.term));
        let is_stale = std::mem::replace(&mut source, now)
            .is_none_or(|(before, term)| term != leadership.term || may_alter_map(&before, &state));
        if leadership.is_leader_here && (retained.update(&state) || is_stale) {
            let mut map = network_map(&state, leadership.term);
            retained.add_to(&mut map);
            let last = Arc::clone(&maps.borrow().map);
            let change = map.change_from(Some(&last));
            if !change.is_empty() || last.generation.term != map.generation.term {
                maps.send_replace(ComputedMap { map: Arc::new(map), change: Arc::new(change) });
            }
        }
        tokio::select! {
            Ok(()) = consensus.state.changed() => {}
            Ok(()) = consensus.leadership.changed() => {}
            // The manager is shutting down and will abort this task.
            else => std::future::pending::<()>().await,
        }
    }
}
