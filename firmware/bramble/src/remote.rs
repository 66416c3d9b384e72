//! Starts the remote API and the registry, once this node is a cluster member.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use anyhow::{Context, Result};
use bramble_api::{Remote, Router, listener::bind};
use bramble_cluster::chain;
use bramble_control::{Control, certificate::ServerCertificate};
use bramble_host::{Sources, local_peer::is_host_root};
use bramble_node::health::Source;
use bramble_node::{CurrentAgent, HealthWarnings, credentials};
use bramble_peering::{
    Peering,
    credential::{optional_server_config, server_config},
};
use bramble_registry::RegistryServer;
use tokio::sync::watch;

/// The time between attempts to bind a port that is in use.
const BIND_INTERVAL: Duration = Duration::from_secs(10);

/// Serves `router` on `address`, and the registry on its own ports.
///
/// # Errors
/// If TLS cannot be set up, or a component that it depends on stops.
pub(crate) async fn serve(
    address: SocketAddr,
    control: Arc<Control>,
    router: Router,
    peering: Peering,
    agent: CurrentAgent,
    warnings: HealthWarnings,
) -> Result<!> {
    let agent = agent.wait().await;
    let (maps, clock) = (watch::Sender::new(Arc::default()), peering.clock());
    let certificate = Arc::new(ServerCertificate::default());
    let config = server_config(clock.clone(), maps.subscribe(), certificate.clone())
        .context("failed to serve the API over TLS")?;
    let registry_config =
        optional_server_config(clock.clone(), maps.subscribe(), certificate.clone())
            .context("failed to serve the registry over TLS")?;
    let is_trusted = Arc::new(|peer, local| is_host_root(peer, local, &Sources::default()));
    let registry = RegistryServer::new(
        Arc::new(registry_config),
        maps.subscribe(),
        clock.clone(),
        router.clone(),
        is_trusted,
    );
    let remote = Remote::new(Arc::new(config), maps.subscribe(), clock.clone(), router);
    let serve = async {
        let report = |error| {
            let text = format!("remote API access is unavailable: {address}: {}", chain(&error));
            warnings.set(Source::Api, vec![text]);
        };
        let listener = bind(address, BIND_INTERVAL, report).await;
        warnings.set(Source::Api, Vec::new());
        remote.serve(listener).await
    };
    tokio::select! {
        never = serve => match never {},
        result = certificate.keep(&control, maps.subscribe()) => result.context("the API has no TLS key"),
        result = credentials::follow(agent, control.cluster.states.clone(), &maps) => result?,
        result = registry.run() => result.context("network map channel closed"),
    }
}
