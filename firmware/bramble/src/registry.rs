//! The cluster's registry on this board: where it listens.

use std::{convert::Infallible, net::Ipv4Addr, sync::Arc, time::Duration};

use anyhow::{Context, Result};
use bramble_cluster::{NetworkMap, REGISTRY_PORT, REGISTRY_PORT_ALWAYS};
use bramble_registry::RegistryServer;
use tokio::{net::TcpListener, sync::watch, time::sleep};
use tracing::info;

/// Between two attempts to listen where somebody else does.
const LISTEN_AGAIN: Duration = Duration::from_secs(10);

/// Serves the registry for ever: at its own port, and at the usual one while no service publishes that.
///
/// # Errors
/// Only when the board is no member any more.
pub(crate) async fn run(
    server: RegistryServer,
    mut maps: watch::Receiver<Arc<NetworkMap>>,
) -> Result<Infallible> {
    let usual = async {
        let ended = "network map channel closed";
        loop {
            maps.wait_for(|map| !is_wanted(map)).await.context(ended)?;
            tokio::select! {
                never = serve_at(&server, REGISTRY_PORT) => match never {},
                wanted = maps.wait_for(|map| is_wanted(map)) => drop(wanted.context(ended)?),
            }
        }
    };
    tokio::select! {
        never = serve_at(&server, REGISTRY_PORT_ALWAYS) => match never {},
        ended = usual => ended,
    }
}

async fn serve_at(server: &RegistryServer, port: u16) -> Infallible {
    let listener = loop {
        match TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).await {
            Ok(listener) => break listener,
            Err(error) => info!("the registry cannot listen on port {port} yet: {error}"),
        }
        sleep(LISTEN_AGAIN).await;
    };
    server.serve(listener).await
}

/// Whether a service publishes the usual port, or its containers use the board's network and listen there.
fn is_wanted(map: &NetworkMap) -> bool {
    let mut ports = map.endpoints.values().flat_map(|endpoint| &endpoint.ports);
    ports.any(|port| [port.published, port.target].contains(&REGISTRY_PORT))
}
