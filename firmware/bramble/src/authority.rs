//! The cluster's certificate authority and its key can be replaced: this board hears of it by the map of the
//! network.

use std::convert::Infallible;

use anyhow::{Context, Result};
use bramble_peering::{ClusterKey, Peering};

use crate::current_agent::CurrentAgent;

/// Tells peering of whom this board should have a certificate, and which key lets others in, from when it is a
/// member on.
///
/// # Errors
/// Only when the agent has ended.
pub(crate) async fn follow(agent: CurrentAgent, peering: Peering) -> Result<Infallible> {
    let mut maps = agent.wait().await.network_map();
    loop {
        let (authority, key) = {
            let map = maps.borrow_and_update();
            (map.authority, map.key)
        };
        // Nothing was heard yet, or there was never another.
        if authority.is_some() {
            peering.set_authority(authority);
        }
        if let Some(key) = key {
            peering.set_cluster_key(ClusterKey::from_bytes(key.0));
        }
        maps.changed().await.context("the agent has stopped")?;
    }
}
