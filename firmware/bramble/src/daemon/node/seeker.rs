//! What this board does to be in a cluster.

use std::convert::Infallible;

use anyhow::Result;
use bramble_config::Config;
use bramble_network::uplink::Status;
use bramble_peering::JoinToken;
use bramble_threads::JoinSet;
use tokio::sync::{mpsc, watch};
use tracing::info;

use super::{Parts, Unusable};
use crate::{
    appliance::services,
    daemon::Daemon,
    departure, members,
    seeking::{Intent, Invitation, Request, Seeker, announce},
};

/// Whether it looks for one by itself.
pub(super) fn seeks(daemon: &Daemon, config: &Config) -> Result<bool> {
    Ok(!matches!(intent(daemon, config)?, Intent::Wait))
}

/// Whether it asks any cluster's owner to let it in. Nobody can type anything on a board with a card.
pub(super) fn applies(daemon: &Daemon, config: &Config) -> bool {
    !config.cluster.names_one() && config.cluster.ask.unwrap_or(daemon.appliance)
}

/// Starts who brings this board into a cluster.
pub(super) fn spawn(
    daemon: &Daemon,
    config: &Config,
    parts: &Parts,
    network: Option<watch::Receiver<Status>>,
    requests: mpsc::Receiver<Request>,
    tasks: &mut JoinSet<Result<Infallible>>,
) -> Result<()> {
    let Parts { peering, manager, agent, .. } = parts;
    tasks.spawn(announce(peering.clone(), manager.clone()));
    tasks.spawn(members::follow(agent.clone(), manager.clone(), peering.clone()));
    let intent = intent(daemon, config)?;
    if departure::has_left(&daemon.data_dir) && peering.membership().borrow().member().is_none() {
        info!("this node left its cluster: run `docker swarm init` or `docker swarm join`");
    }
    let (peering, data_dir) = (peering.clone(), daemon.data_dir.clone());
    let seeker = Seeker::new(peering, manager.clone(), data_dir, intent, requests);
    tasks.spawn(async move {
        if let Some(network) = network {
            services::wait_for_address(network).await;
        }
        seeker.run().await
    });
    Ok(())
}

/// What this board does by itself as long as it is in no cluster.
fn intent(daemon: &Daemon, config: &Config) -> Result<Intent> {
    let invitation = invitation(config)?;
    Ok(match invitation {
        _ if departure::has_left(&daemon.data_dir) => Intent::Wait,
        Some(invitation) => Intent::Show(invitation),
        None if config.cluster.names_one() => Intent::Seek,
        None if applies(daemon, config) => Intent::Apply,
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
