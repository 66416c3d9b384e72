//! The dashboard's HTTPS listeners.

use std::{
    collections::BTreeSet,
    convert::Infallible,
    net::{IpAddr, Ipv4Addr},
    sync::Arc,
    time::Duration,
};

use bramble_api::{
    Connections, Limits, Router,
    listener::{bind, serve_unless},
    serve_tls,
};
use bramble_cluster::ClusterState;
use bramble_control::Control;
use tokio::sync::watch::error::RecvError;
use tracing::info;

use crate::{DashboardCertificate, router};

/// The port on which the dashboard always listens.
const PORT: u16 = 7443;
const HTTPS_PORT: u16 = 443;
/// The time between attempts to bind a port that is in use.
const BIND_INTERVAL: Duration = Duration::from_secs(30);
/// Low, because connections need no credentials. Only a signed-in client gets a stream.
const LIMITS: Limits =
    Limits { connections: 96, per_client: 24, streams: 64, streams_per_client: 16 };

/// Serves the dashboard. An appliance also serves it on port 443 while no service uses that; a Linux
/// host may have its own web server. `api_port` is the port of the remote API.
///
/// Containers are refused here, because the firewall must leave port 443 open for services.
///
/// # Errors
/// If the manager stops.
pub async fn serve(
    control: Arc<Control>,
    api: Router,
    api_port: u16,
    certificate: DashboardCertificate,
    is_appliance: bool,
    is_container: impl Fn(IpAddr) -> bool,
) -> Result<Infallible, RecvError> {
    let fingerprint = certificate.fingerprint();
    info!(
        "the dashboard at https://bramble.local and on port {PORT} uses the certificate \
         {fingerprint}"
    );
    let states = control.cluster.states.clone();
    let router = &router(control, api, fingerprint, api_port);
    let (connections, certificate) = (&Connections::new(LIMITS), &certificate);
    let is_allowed = &|address| !is_container(address);
    let serve_on = |port: u16| async move {
        let report = |error| info!("the dashboard cannot listen on port {port} yet: {error}");
        let listener = bind((Ipv4Addr::UNSPECIFIED, port).into(), BIND_INTERVAL, report).await;
        serve_tls(listener, certificate.config(), connections.clone(), router.clone(), is_allowed)
            .await
    };
    let is_claimed = |state: &Arc<ClusterState>| service_ports(state).contains(&HTTPS_PORT);
    tokio::select! {
        never = serve_on(PORT) => match never {},
        ended = serve_unless(states, is_claimed, || serve_on(HTTPS_PORT)), if is_appliance => ended,
    }
}

/// The published and the target ports of all services. A container on the host network listens on
/// its target port.
fn service_ports(state: &ClusterState) -> BTreeSet<u16> {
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
    fn a_service_claims_its_published_and_target_ports() {
        let port = PortConfig {
            name: String::new(),
            protocol: PortProtocol::Tcp,
            target: 443,
            published: 8_443,
            mode: PublishMode::Host,
            host_ips: Vec::new(),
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
        assert!(service_ports(&state).is_empty());
        let outcomes = state.apply(&Entry { at: Timestamp::default(), commands: vec![create] });
        assert!(outcomes[0].is_ok(), "{outcomes:?}");
        assert_eq!(service_ports(&state), BTreeSet::from([443, 8_443]));
    }
}
