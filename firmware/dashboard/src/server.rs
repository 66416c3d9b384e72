//! The dashboard's listeners. Port 7443 accepts any address. Ports 80 and 443, which routers forward,
//! accept only the LAN, whether the dashboard or the ingress proxy holds them.

mod forwarded;
pub(crate) mod handoff;

use std::{
    collections::BTreeSet,
    fmt,
    net::{IpAddr, Ipv4Addr},
    path::PathBuf,
    sync::{Arc, Once},
    time::Duration,
};

use axum::Extension;
use bramble_api::{
    Connections, Limits, Router,
    listener::{bind, serve_unless},
    serve_tls,
};
use bramble_control::Control;
use tokio::sync::watch::Receiver;
use tracing::info;

use crate::{DashboardCertificate, router};

/// The port on which the dashboard always listens.
const PORT: u16 = bramble_cluster::DASHBOARD_PORT;
const HTTP_PORT: u16 = 80;
const HTTPS_PORT: u16 = 443;
/// The time between attempts to bind a port that is in use.
const BIND_INTERVAL: Duration = Duration::from_secs(30);
/// Low, because connections need no credentials. Only a signed-in client gets a stream.
const LIMITS: Limits =
    Limits { connections: 96, per_client: 24, streams: 64, streams_per_client: 16 };

/// A test of a client's address.
pub type AddressFilter = Arc<dyn Fn(IpAddr) -> bool + Send + Sync>;

/// The dashboard's ports and client filters.
pub struct Listeners {
    /// Which of the ports 80 and 443 it may bind; neither once the sender is dropped.
    pub free_ports: Receiver<BTreeSet<u16>>,
    /// The directory that the ingress proxy mounts.
    pub proxy_dir: PathBuf,
    /// This node's containers. They are refused on ports 80 and 443, and cannot claim the cluster.
    pub is_container: AddressFilter,
    /// See [`bramble_cluster::Lan`].
    pub is_on_lan: AddressFilter,
    /// The clients that may choose the first password, on any port.
    pub may_claim: AddressFilter,
}

impl fmt::Debug for Listeners {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Listeners").finish_non_exhaustive()
    }
}

/// Serves the dashboard. `api_port` is the port of the remote API.
pub async fn serve(
    control: Arc<Control>,
    api: Router,
    api_port: u16,
    certificate: DashboardCertificate,
    Listeners { free_ports, proxy_dir, is_container, is_on_lan, may_claim }: Listeners,
) -> ! {
    let fingerprint = certificate.fingerprint().borrow().clone();
    info!(
        "the dashboard at https://bramble.local and on port {PORT} uses the certificate \
         {fingerprint}"
    );
    let may_claim: AddressFilter = {
        let is_container = Arc::clone(&is_container);
        Arc::new(move |address| may_claim(address) && !is_container(address))
    };
    let router = &router(control, api, certificate.fingerprint(), api_port, may_claim);
    let web_router =
        &Router::new().fallback_service(router.clone()).layer(Extension(handoff::WebPort));
    let (connections, certificate) = (&Connections::new(LIMITS), &certificate);
    let filter = &|port: u16| -> AddressFilter {
        let (is_container, is_on_lan) = (Arc::clone(&is_container), Arc::clone(&is_on_lan));
        // A forwarded port is scanned all day, so each listener logs only its first refusal.
        let first_refusal = Once::new();
        Arc::new(move |address| {
            let is_outside = port != PORT && !is_on_lan(address);
            if is_outside {
                first_refusal.call_once(|| {
                    info!(
                        "the dashboard refused {address}, which is not on the LAN: use port \
                         {PORT}, or `bramble ingress config --trusted-subnet`"
                    );
                });
            }
            !is_outside && (port == PORT || !is_container(address))
        })
    };
    let serve_on = &|port: u16| async move {
        let report = |error| info!("the dashboard cannot listen on port {port} yet: {error}");
        let listener = bind((Ipv4Addr::UNSPECIFIED, port).into(), BIND_INTERVAL, report).await;
        let filter = filter(port);
        let is_allowed = move |address| filter(address);
        let router = if port == PORT { router } else { web_router };
        serve_tls(listener, certificate.config(), connections.clone(), router.clone(), is_allowed)
            .await
    };
    let serve_while_free = |port: u16| {
        let is_claimed = move |free: &BTreeSet<u16>| !free.contains(&port);
        serve_unless(free_ports.clone(), is_claimed, move || serve_on(port))
    };
    tokio::select! {
        never = serve_on(PORT) => never,
        never = forwarded::serve(&proxy_dir, web_router.clone(), filter(HTTPS_PORT)) => never,
        Ok(never) = serve_while_free(HTTPS_PORT) => never,
        Ok(never) = serve_while_free(HTTP_PORT) => never,
    }
}
