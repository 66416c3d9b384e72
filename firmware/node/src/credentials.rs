//! The network map against which the remote API and the registry check client credentials.

use std::sync::Arc;

use bramble_agent::Agent;
use bramble_cluster::{ClusterState, Generation, NetworkMap};
use bramble_planner::network_map;
use tokio::sync::watch;

use crate::Stopped;

/// Keeps `maps` current. Until a leader has sent a map, a manager derives one from its own log, so
/// that an administrator can reach a cluster without a quorum.
///
/// # Errors
/// If a component that it depends on stops.
pub async fn follow(
    agent: &Agent,
    mut states: watch::Receiver<Arc<ClusterState>>,
    maps: &watch::Sender<Arc<NetworkMap>>,
) -> Result<!, Stopped> {
    let mut received = agent.network_map();
    loop {
        let mut map = Arc::clone(&received.borrow_and_update());
        let is_derived = map.generation == Generation::default();
        if is_derived {
            map = Arc::new(network_map(&states.borrow_and_update(), 0));
        }
        maps.send_replace(map);
        tokio::select! {
            changed = received.changed() => changed.map_err(|_| Stopped("the agent"))?,
            changed = states.changed(), if is_derived => changed.map_err(|_| Stopped("the manager"))?,
        }
    }
}
