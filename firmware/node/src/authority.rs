//! Follows rotations of the certificate authority and the cluster key, which the network map carries.

use std::sync::Arc;

use bramble_cluster::NetworkMap;
use bramble_peering::{ClusterKey, Peering};
use tokio::sync::watch;

use crate::{CurrentAgent, Stopped};

/// Passes the current CA and cluster key to peering, once this node is a member.
///
/// # Errors
/// If a component that it depends on stops.
pub async fn follow(agent: CurrentAgent, peering: Peering) -> Result<!, Stopped> {
    follow_maps(agent.wait().await.network_map(), peering).await
}

pub(crate) async fn follow_maps(
    mut maps: watch::Receiver<Arc<NetworkMap>>,
    peering: Peering,
) -> Result<!, Stopped> {
    loop {
        let (authority, key) = {
            let map = maps.borrow_and_update();
            (map.authority, map.key)
        };
        // `None` before the first map, and in a cluster that never rotated its CA.
        if authority.is_some() {
            peering.set_authority(authority);
        }
        if let Some(key) = key {
            peering.set_cluster_key(ClusterKey::from_bytes(key.0));
        }
        maps.changed().await.map_err(|_| Stopped("the agent"))?;
    }
}
