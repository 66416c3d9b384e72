//! The API for computers that are no boards, from when this board is a member on.

use std::{convert::Infallible, net::SocketAddr, sync::Arc, time::Duration};

use anyhow::{Context, Result};
use bramble_agent::Agent;
use bramble_api::{Remote, Router};
use bramble_cluster::{Generation, NetworkMap, chain};
use bramble_control::{Control, certificate::ServerCertificate};
use bramble_host::{Sources, neighbour::is_of_the_machine};
use bramble_manager::Manager;
use bramble_node::{CurrentAgent, HealthWarnings};
use bramble_peering::{
    Peering,
    access::{optional_server_config, server_config},
};
use bramble_planner::network_map;
use bramble_registry::RegistryServer;
use tokio::{net::TcpListener, sync::watch, time::sleep};

use crate::registry;

/// Between two attempts to listen where another program does.
const LISTEN_AGAIN: Duration = Duration::from_secs(10);

/// What serves them.
pub(crate) struct Computers {
    pub(crate) listen: SocketAddr,
    pub(crate) api: Arc<Control>,
    pub(crate) router: Router,
    pub(crate) certificate: ServerCertificate,
    pub(crate) peering: Peering,
    pub(crate) manager: Manager,
    pub(crate) agent: CurrentAgent,
    pub(crate) problems: HealthWarnings,
}

impl Computers {
    /// Serves them for ever.
    ///
    /// # Errors
    /// Only when another part of the board has ended.
    pub(crate) async fn serve(self) -> Result<Infallible> {
        let agent = self.agent.wait().await;
        let member = self.peering.membership().borrow().member().cloned();
        let member = member.context("this node is no longer a cluster member")?;
        let maps = watch::Sender::new(Arc::default());
        let clock = self.peering.clock().clone();
        let certificate = Arc::new(self.certificate.clone());
        let config = server_config(&member, clock.clone(), maps.subscribe(), certificate)
            .context("failed to serve the API over TLS")?;
        let certificate = Arc::new(self.certificate.clone());
        let open = optional_server_config(&member, clock.clone(), maps.subscribe(), certificate)
            .context("failed to serve the registry over TLS")?;
        let is_trusted = |peer, own| is_of_the_machine(peer, own, &Sources::default());
        let registry = RegistryServer::new(
            Arc::new(open),
            maps.subscribe(),
            clock.clone(),
            self.router.clone(),
            Arc::new(is_trusted),
        );
        let remote = Remote::new(Arc::new(config), maps.subscribe(), clock, self.router);
        let serve = async {
            let listener = listen(self.listen, &self.problems).await;
            remote.serve(listener).await
        };
        tokio::select! {
            never = serve => match never {},
            ended = self.certificate.keep(&self.api, maps.subscribe()) => {
                ended.context("the API has no TLS key")
            }
            ended = follow(agent, &self.manager, &maps) => ended,
            ended = registry::run(registry, maps.subscribe()) => ended,
        }
    }
}

async fn listen(address: SocketAddr, problems: &HealthWarnings) -> TcpListener {
    loop {
        match TcpListener::bind(address).await {
            Ok(listener) => {
                problems.set("api", Vec::new());
                return listener;
            }
            Err(error) => {
                let what = "remote API access is unavailable";
                problems.set("api", vec![format!("{what}: {address}: {}", chain(&error))]);
            }
        }
        sleep(LISTEN_AGAIN).await;
    }
}

/// Keeps the map that says who may come in. Until a leader has told one, a manager draws it from its
/// own log: whoever looks after boards without a quorum gets in.
async fn follow(
    agent: &Agent,
    manager: &Manager,
    maps: &watch::Sender<Arc<NetworkMap>>,
) -> Result<Infallible> {
    let (mut told, mut states) = (agent.network_map(), manager.state());
    loop {
        let mut map = Arc::clone(&told.borrow_and_update());
        let is_told = map.generation != Generation::default();
        if !is_told {
            map = Arc::new(network_map(&states.borrow_and_update(), 0));
        }
        maps.send_replace(map);
        tokio::select! {
            changed = told.changed() => changed.context("the agent has stopped")?,
            changed = states.changed(), if !is_told => changed.context("the manager has stopped")?,
        }
    }
}
