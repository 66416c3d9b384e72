//! Commands about ingress, and the rule that a host name belongs to one service.

use std::sync::Arc;

use super::Stamp;
use crate::{
    Applied, ClusterState, Content, ImageName, Outcome, REGISTRY_PORT, RESERVED_REGISTRY_PORT,
    Rejection, SecretOrConfig, SecretOrConfigKind, SecretOrConfigSpec, ServiceId, ServiceSpec,
    ingress::{
        IngressCommand, IngressSettings, PROXY_SECRET, ROUTE_LABEL, proxy_labels, proxy_name,
    },
    limits,
};

/// The remote API, the cluster port, the dashboard and the registry.
const RESERVED_PORTS: [u16; 5] = [2376, 7420, 7443, REGISTRY_PORT, RESERVED_REGISTRY_PORT];

impl ClusterState {
    /// Checks the routes that `spec` would give a service, unless it already has the same.
    pub fn check_route_change(&self, id: ServiceId, spec: &ServiceSpec) -> Result<(), Rejection> {
        if self.changes_routes(id, spec) { self.check_routes(id, spec) } else { Ok(()) }
    }

    pub(super) fn changes_routes(&self, id: ServiceId, spec: &ServiceSpec) -> bool {
        spec.has_route_labels()
            && self.service(id).is_none_or(|service| service.spec.routes(id) != spec.routes(id))
    }

    /// [`Self::check_route_change`] for a log entry.
    pub(super) fn enforce_routes(
        &self,
        id: ServiceId,
        spec: &ServiceSpec,
    ) -> Result<(), Rejection> {
        if self.is_ingress_enabled() { self.check_route_change(id, spec) } else { Ok(()) }
    }

    pub(super) fn check_routes(&self, id: ServiceId, spec: &ServiceSpec) -> Result<(), Rejection> {
        let refuse = |reason| Err(Rejection::invalid(format!("label {ROUTE_LABEL}"), reason));
        let desired = spec.routes(id)?;
        let is_desired = |host: &str| desired.iter().any(|it| it.host.eq_ignore_ascii_case(host));
        let mut total = desired.len();
        for other in self.routed_services().filter(|other| other.id != id) {
            let routes = other.spec.routes(other.id).unwrap_or_default();
            if let Some(route) = routes.iter().find(|route| is_desired(&route.host)) {
                let (host, owner) = (&route.host, &other.spec.name);
                return refuse(format!("host name {host} is already routed to service {owner}"));
            }
            total += routes.len();
        }
        for node in self.nodes.values().filter(|node| !node.has_left) {
            let name = &node.description.hostname;
            if is_desired(&format!("{name}.local")) {
                return refuse(format!("host name {name}.local belongs to node {name}"));
            }
        }
        if total > limits::ROUTES {
            return Err(Rejection::over_limit("ingress routes", limits::ROUTES));
        }
        Ok(())
    }

    pub(super) fn apply_ingress(&mut self, command: &IngressCommand, stamp: Stamp) -> Outcome {
        match command {
            IngressCommand::Enable(_) if self.is_ingress_enabled() => Ok(Applied::Unchanged),
            IngressCommand::Enable(settings) | IngressCommand::Configure(settings) => {
                check_settings(settings)?;
                self.ingress_settings = Some(Arc::new(IngressSettings::clone(settings)));
                Ok(Applied::Done)
            }
            IngressCommand::Publish(content) => self.publish_proxy_secret(content, stamp),
        }
    }

    /// Keeps no previous revision, because the proxy always gets the newest. The route limit bounds
    /// its size: users' secrets must not be able to block a route from becoming private.
    fn publish_proxy_secret(&mut self, content: &Content, stamp: Stamp) -> Outcome {
        let kind = SecretOrConfigKind::Secret;
        let (name, created_at) = match self.secrets_and_configs().get(&PROXY_SECRET) {
            Some(secret) => (secret.spec.name.clone(), secret.created_at),
            None => {
                (proxy_name(|name| self.secret_or_config_by_name(kind, name).is_some()), stamp.at)
            }
        };
        let (labels, content) = (proxy_labels(), content.clone());
        self.secrets_and_configs.put(SecretOrConfig {
            id: PROXY_SECRET,
            version: stamp.version,
            created_at,
            updated_at: stamp.at,
            spec: SecretOrConfigSpec { kind, name, labels, content, has_templates: false },
            revision: stamp.version,
            previous: None,
        });
        Ok(Applied::Done)
    }
}

fn check_settings(settings: &IngressSettings) -> Result<(), Rejection> {
    let IngressSettings { image, http_port, https_port, trusted, proxies } = settings;
    image.parse::<ImageName>().map_err(|error| Rejection::invalid("image", error.to_string()))?;
    for (field, port) in [("HTTP port", http_port), ("HTTPS port", https_port)] {
        if *port == 0 {
            return Err(Rejection::invalid(field, "it must be between 1 and 65535"));
        }
        if RESERVED_PORTS.contains(port) {
            return Err(Rejection::invalid(field, format!("Bramble itself uses port {port}")));
        }
    }
    if http_port == https_port {
        return Err(Rejection::invalid("HTTPS port", "it must differ from the HTTP port"));
    }
    if proxies.len() > limits::TRUSTED_SUBNETS {
        return Err(Rejection::over_limit("trusted proxies", limits::TRUSTED_SUBNETS));
    }
    if let Some(subnet) = proxies.iter().find(|subnet| subnet.prefix() < limits::TRUSTED_PREFIX) {
        let reason = format!("{subnet} is too large: clients in it could forge their address");
        return Err(Rejection::invalid("trusted proxy", reason));
    }
    if trusted.len() > limits::TRUSTED_SUBNETS {
        return Err(Rejection::over_limit("trusted subnets", limits::TRUSTED_SUBNETS));
    }
    if let Some(subnet) = trusted.iter().find(|subnet| subnet.prefix() < limits::TRUSTED_PREFIX) {
        let reason = format!(
            "{subnet} is too large to be a LAN: to open a route to the internet, use the label \
             bramble.ingress.public"
        );
        return Err(Rejection::invalid("trusted subnet", reason));
    }
    Ok(())
}
