//! Ingress: host names that the cluster's reverse proxy routes to services.
//!
//! Routes are not stored: they follow from the services' labels. The ingress *network*, which
//! carries published ports, is unrelated.

mod label;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, LazyLock},
};

use serde::{Deserialize, Serialize};

pub use self::label::{PUBLIC_LABEL, ROUTE_LABEL, TLS_LABEL};
use crate::{
    ClusterState, Content, DesiredState, Labels, Lan, NodeId, SecretOrConfigId, Service, ServiceId,
    Subnet,
};

/// The domain of the routes and the dashboard for the devices on the VPN.
pub const VPN_DOMAIN: &str = "bramble.internal";
/// The stack of the VPN's server.
pub const VPN_STACK: &str = "vpn";
/// The label of the VPN's server. Its value is the endpoint.
pub const VPN_LABEL: &str = "bramble.vpn";
/// The proxy's service. Its ID identifies it, because a user's service can have any name or label.
pub const PROXY_SERVICE: ServiceId =
    ServiceId::from_random(u128::from_be_bytes(*b"ingress: service"));
/// The secret with the proxy's configuration.
pub const PROXY_SECRET: SecretOrConfigId =
    SecretOrConfigId::from_random(u128::from_be_bytes(*b"secret: ingress."));
/// The proxy's HTTP and HTTPS ports inside its container.
pub const PROXY_TARGET_PORTS: [u16; 2] = [80, 443];
/// The Caddy release that `tests/run` installs.
pub const PROXY_IMAGE: &str = "caddy:2.11.2";
/// The defaults of earlier releases, which the leader replaces with [`PROXY_IMAGE`].
pub const FORMER_PROXY_IMAGES: [&str; 1] = ["caddy:2"];

/// A host name and the service that serves it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Route {
    /// A valid DNS name in lower case, without a trailing dot.
    pub host: String,
    /// The port on which the service's containers serve HTTP.
    pub port: u16,
    /// The service.
    pub service: ServiceId,
    /// Whether clients outside the LAN may use it.
    pub is_public: bool,
}

/// The cluster-wide settings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IngressSettings {
    /// An image with `caddy` in its `PATH`.
    pub image: String,
    /// The published HTTP port.
    pub http_port: u16,
    /// The published HTTPS port.
    pub https_port: u16,
    /// Subnets that also count as the [`Lan`].
    pub trusted: Vec<Subnet>,
    /// The addresses of tunnels and proxies that relay clients from outside the LAN.
    pub proxies: Vec<Subnet>,
}

/// A change to ingress. Variants are only ever appended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum IngressCommand {
    /// Enables ingress with these settings, unless it is enabled. Only later entries have their
    /// labels checked, so that earlier ones replay as an earlier release applied them.
    Enable(Box<IngressSettings>),
    /// Enables ingress and replaces its settings.
    Configure(Box<IngressSettings>),
    /// Creates or replaces [`PROXY_SECRET`], which is exempt from the size limits of users' secrets.
    Publish(Content),
}

impl Route {
    /// The second name of a `.local` route, for clients that resolve `.local` only by mDNS.
    pub fn vpn_host(&self) -> Option<String> {
        self.host.strip_suffix(".local").map(|name| format!("{name}.{VPN_DOMAIN}"))
    }

    /// Whether the name is announced by mDNS.
    pub fn is_local(&self) -> bool {
        self.host.ends_with(".local")
    }
}

impl Default for IngressSettings {
    fn default() -> Self {
        let [http_port, https_port] = PROXY_TARGET_PORTS;
        Self {
            image: PROXY_IMAGE.to_owned(),
            http_port,
            https_port,
            trusted: Vec::new(),
            proxies: Vec::new(),
        }
    }
}

/// The name for the proxy's service or secret: the first that is not in use.
pub fn proxy_name(is_taken: impl Fn(&str) -> bool) -> String {
    let (mut name, mut number) = ("bramble-ingress".to_owned(), 1);
    while is_taken(&name) {
        number += 1;
        name = format!("bramble-ingress-{number}");
    }
    name
}

/// The labels by which clients recognize the proxy's service and secret.
pub fn proxy_labels() -> Labels {
    [("bramble.managed".to_owned(), "ingress".to_owned())].into()
}

impl ClusterState {
    /// The VPN's server, if the VPN is enabled.
    pub fn vpn_service(&self) -> Option<&Service> {
        let mut services = self.services_of(VPN_STACK).map(Arc::as_ref);
        services.find(|service| service.spec.labels.contains_key(VPN_LABEL))
    }

    /// Whether ingress was ever used. If so, every member supports it.
    pub const fn is_ingress_enabled(&self) -> bool {
        self.ingress_settings.is_some()
    }

    /// The settings, or their defaults.
    pub fn ingress_settings(&self) -> &IngressSettings {
        static DEFAULT: LazyLock<IngressSettings> = LazyLock::new(IngressSettings::default);
        self.ingress_settings.as_deref().unwrap_or(&DEFAULT)
    }

    /// The settings to enable ingress with. A cluster that has only a former default image starts
    /// with that, because it may be offline.
    pub fn initial_ingress_settings(&self) -> IngressSettings {
        let mut images = [PROXY_IMAGE].into_iter().chain(FORMER_PROXY_IMAGES);
        let image = images.find(|name| self.image_by_name(name).is_some()).unwrap_or(PROXY_IMAGE);
        IngressSettings { image: image.to_owned(), ..IngressSettings::default() }
    }

    /// The range from which every proxy connects to every routed service.
    pub fn proxy_source(&self) -> Option<Subnet> {
        self.ingress()?.subnets.first().copied()
    }

    /// Whether the service serves HTTPS on the route's port.
    pub fn has_tls_upstream(&self, route: &Route) -> bool {
        let hosts = self.service(route.service).and_then(|it| it.spec.tls_hosts().ok());
        hosts.is_some_and(|hosts| hosts.contains(&route.host))
    }

    /// All routes, sorted by host name. Labels from before ingress was enabled are unchecked: invalid
    /// ones are skipped, and the oldest service gets a contested name.
    pub fn routes(&self) -> Vec<Route> {
        let mut services: Vec<&Service> = self.routed_services().collect();
        services.sort_by_key(|service| service.created_at);
        let mut routes = BTreeMap::new();
        for route in services.iter().flat_map(|it| it.spec.routes(it.id).unwrap_or_default()) {
            routes.entry(route.host.clone()).or_insert(route);
        }
        routes.into_values().collect()
    }

    /// The services with an ingress label.
    pub fn routed_services(&self) -> impl Iterator<Item = &Service> {
        self.services().values().map(Arc::as_ref).filter(|it| it.spec.has_route_labels())
    }

    /// The routed host names that a certificate authority can sign.
    pub fn certificate_hosts(&self) -> BTreeSet<String> {
        self.routes().into_iter().filter(|route| !route.is_local()).map(|it| it.host).collect()
    }

    /// The addresses that may use private routes.
    pub fn lan(&self) -> Lan {
        let members = self.nodes.values().filter(|node| !node.has_left);
        Lan::new(members.map(|node| &node.description), &self.ingress_settings().trusted)
    }

    /// The HTTP and HTTPS ports that the proxy publishes.
    pub fn proxy_ports(&self) -> [Option<u16>; 2] {
        PROXY_TARGET_PORTS.map(|target| {
            let ports = &self.service(PROXY_SERVICE)?.spec.endpoint.ports;
            ports.iter().find(|port| port.target == target).map(|port| port.published)
        })
    }

    /// The nodes on which the proxy is serving.
    pub fn proxy_nodes(&self) -> BTreeSet<NodeId> {
        let desired = self.tasks_of(PROXY_SERVICE).filter(|it| it.desired == DesiredState::Running);
        desired.filter(|task| self.runs(task)).filter_map(|task| task.node).collect()
    }

    /// Whether the proxy's service or configuration may differ between two states. It takes time
    /// proportional to the diff, and ignores tasks.
    pub fn may_alter_proxy(&self, other: &Self) -> bool {
        self.services() != other.services()
            || self.nodes != other.nodes
            || self.secrets_and_configs() != other.secrets_and_configs()
            || self.ingress_settings != other.ingress_settings
            || self.acme != other.acme
    }
}

#[cfg(test)]
mod tests;
