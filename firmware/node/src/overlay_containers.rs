//! Registers standalone containers that are attached to overlay networks with the cluster.

use std::sync::Arc;

use bramble_cluster::chain;
use bramble_engine::{Networks, Propose};
use bramble_manager::Manager;

use crate::CurrentAgent;

/// Keeps the registrations current, once this node is a member.
pub async fn run(networks: Networks, agent: CurrentAgent, manager: Manager) -> ! {
    let maps = agent.wait().await.network_map();
    let propose: Propose = Arc::new(move |commands| {
        let manager = manager.clone();
        Box::pin(async move { manager.propose(commands).await.map_err(|error| chain(&error)) })
    });
    networks.sync_with_cluster(maps, propose).await
}
