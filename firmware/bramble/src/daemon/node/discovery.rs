//! Starts cluster discovery as the configuration requires.

use std::convert::Infallible;

use anyhow::Result;
use bramble_config::Config;
use bramble_network::uplink::Status;
use bramble_node::{
    discovery::{Discovery, Intent, Invitation, Request, announce},
    leave, members,
};
use bramble_peering::JoinToken;
use bramble_threads::JoinSet;
use futures_util::TryFutureExt;
use tokio::sync::{mpsc, watch};
use tracing::info;

use super::{Parts, Unusable};
use crate::{appliance::services, daemon::Daemon};

/// Whether the node discovers a cluster automatically.
pub(super) fn seeks(daemon: &Daemon, config: &Config) -> Result<bool> {
    Ok(!matches!(intent(daemon, config)?, Intent::Wait))
}

/// Whether the node requests approval from any cluster. An appliance has no shell to join from.
pub(super) fn applies(daemon: &Daemon, config: &Config) -> bool {
    !config.cluster.names_one() && config.cluster.ask.unwrap_or(daemon.appliance)
}

/// Starts discovery and the loops that keep peering informed.
pub(super) fn spawn(
    daemon: &Daemon,
    config: &Config,
    parts: &Parts,
    network: Option<watch::Receiver<Status>>,
    requests: mpsc::Receiver<Request>,
    tasks: &mut JoinSet<Result<Infallible>>,
) -> Result<()> {
    let Parts { peering, manager, agent, .. } = parts;
    tasks.spawn(announce(peering.clone(), manager.clone()).err_into());
    tasks.spawn(members::follow(agent.clone(), manager.clone(), peering.clone()).err_into());
    let intent = intent(daemon, config)?;
    if leave::has_left(&daemon.data_dir) && peering.membership().borrow().member().is_none() {
        info!("this node left its cluster: run `docker swarm init` or `docker swarm join`");
    }
    let (peering, data_dir) = (peering.clone(), daemon.data_dir.clone());
    let discovery = Discovery::new(peering, manager.clone(), data_dir, intent, requests);
    tasks.spawn(async move {
        if let Some(network) = network {
            services::wait_for_address(network).await;
        }
        Ok(discovery.run().await?)
    });
    Ok(())
}

/// What the node does automatically while it has no cluster.
fn intent(daemon: &Daemon, config: &Config) -> Result<Intent> {
    let invitation = invitation(config)?;
    Ok(match invitation {
        _ if leave::has_left(&daemon.data_dir) => Intent::Wait,
        Some(invitation) => Intent::PresentToken(invitation),
        None if config.cluster.names_one() => Intent::Discover,
        None if applies(daemon, config) => Intent::RequestApproval,
        None => Intent::Wait,
    })
}

fn invitation(config: &Config) -> Result<Option<Invitation>> {
    let Some(token) = &config.cluster.token else { return Ok(None) };
    // The token itself is a secret and is not repeated.
    let token: JoinToken =
        token.parse().map_err(|_| Unusable("[cluster] token: invalid join token".to_owned()))?;
    Ok(Some(Invitation { token, addresses: config.cluster.join.clone() }))
}
