//! The page that gives the owner an access to the cluster: where it listens, and the password on the
//! board's card.

mod card;

use std::{collections::BTreeSet, convert::Infallible, net::Ipv4Addr, sync::Arc, time::Duration};

use anyhow::{Context, Result};
use bramble_api::{Connections, Limits, Router, serve_tls};
use bramble_cluster::ClusterState;
use bramble_control::Control;
use bramble_dashboard::DashboardCertificate;
use bramble_network::ContainerLinks;
use tokio::{net::TcpListener, sync::watch, time::sleep};
use tracing::info;

pub(crate) use self::card::{Settings, keep_password};

/// Where it always listens.
const PORT: u16 = 7443;
/// Where browsers look, and services may want to be.
const USUAL_PORT: u16 = 443;
/// Between two attempts to listen where somebody else does.
const LISTEN_AGAIN: Duration = Duration::from_secs(30);
/// Anybody on the network may open these, so they are few. Only who has signed in gets a stream.
const LIMITS: Limits =
    Limits { connections: 96, per_client: 24, streams: 64, streams_per_client: 16 };

/// Serves the page for ever; computers with an access find the API at `port`. On an appliance it has the usual port too, unless a service wants that; a
/// machine may have a web server of its own.
///
/// # Errors
/// Only when the manager has ended.
pub(crate) async fn run(
    (board, api): (Arc<Control>, Router),
    certificate: DashboardCertificate,
    states: watch::Receiver<Arc<ClusterState>>,
    links: ContainerLinks,
    is_appliance: bool,
    port: u16,
) -> Result<Infallible> {
    let fingerprint = certificate.fingerprint();
    info!(
        "the dashboard at https://bramble.local and on port {PORT} uses the certificate \
         {fingerprint}"
    );
    let page = Page {
        router: bramble_dashboard::router(board, api, fingerprint, port),
        certificate,
        connections: Connections::new(LIMITS),
        links,
    };
    if is_appliance {
        tokio::select! {
            never = page.serve_at(PORT) => match never {},
            ended = page.serve_unless_wanted(states) => ended,
        }
    } else {
        match page.serve_at(PORT).await {}
    }
}

struct Page {
    router: Router,
    certificate: DashboardCertificate,
    connections: Connections,
    links: ContainerLinks,
}

impl Page {
    /// Serves at a port, as soon as nobody else does.
    async fn serve_at(&self, port: u16) -> Infallible {
        let listener = loop {
            match TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).await {
                Ok(listener) => break listener,
                Err(error) => info!("the dashboard cannot listen on port {port} yet: {error}"),
            }
            sleep(LISTEN_AGAIN).await;
        };
        let (connections, router) = (self.connections.clone(), self.router.clone());
        // The firewall keeps containers from the board's own ports, and the usual one may be a service's.
        let is_welcome = |ip| !self.links.has_address(ip);
        serve_tls(listener, self.certificate.config(), connections, router, is_welcome).await
    }

    /// Serves at the usual port while no service wants it.
    async fn serve_unless_wanted(
        &self,
        mut states: watch::Receiver<Arc<ClusterState>>,
    ) -> Result<Infallible> {
        let ended = "the manager has stopped";
        loop {
            states
                .wait_for(|state| !wanted_ports(state).contains(&USUAL_PORT))
                .await
                .context(ended)?;
            tokio::select! {
                never = self.serve_at(USUAL_PORT) => match never {},
                wanted = states.wait_for(|state| wanted_ports(state).contains(&USUAL_PORT)) => {
                    wanted.context(ended)?;
                }
            }
        }
    }
}

/// The ports that services publish, and those that their containers listen at: these use the board's
/// network.
fn wanted_ports(state: &ClusterState) -> BTreeSet<u16> {
    let ports = state.services().values().flat_map(|service| &service.spec.endpoint.ports);
    ports.flat_map(|port| [port.published, port.target]).collect()
}

#[cfg(test)]
mod tests {
    use bramble_cluster::{
        Command, Content, EndpointMode, EndpointSpec, Entry, Labels, PortConfig, PortProtocol,
        PublishMode, ServiceId, ServiceMode, ServiceSpec, TaskSpec, Timestamp, UpdateConfig,
    };

    use super::*;

    #[test]
    fn a_service_says_which_ports_it_wants() {
        let port = PortConfig {
            name: String::new(),
            protocol: PortProtocol::Tcp,
            target: 443,
            published: 8_443,
            mode: PublishMode::Host,
        };
        let mut task = TaskSpec::default();
        "proxy".clone_into(&mut task.container.image.name);
        let spec = ServiceSpec {
            name: "proxy".to_owned(),
            labels: Labels::new(),
            mode: ServiceMode::Global,
            task: Arc::new(task),
            update: UpdateConfig::default(),
            rollback: UpdateConfig::default(),
            endpoint: EndpointSpec { mode: EndpointMode::default(), ports: vec![port] },
            registry_login: Content::default(),
        };
        let create = Command::CreateService { id: ServiceId::from_random(1), spec: Box::new(spec) };
        let mut state = ClusterState::default();
        assert!(wanted_ports(&state).is_empty());
        let outcomes = state.apply(&Entry { at: Timestamp::default(), commands: vec![create] });
        assert!(outcomes[0].is_ok(), "{outcomes:?}");
        assert_eq!(wanted_ports(&state), BTreeSet::from([443, 8_443]));
    }
}
