//! Decides whether the ingress proxy runs, on which ports, and where its routes lead.

mod service;
mod status;

use std::{collections::BTreeSet, net::SocketAddr};

use bramble_cluster::{
    ClusterState, Command, ContainerNetwork, Content, Feature, MappedIngress, PortProtocol,
    Service, ServiceId,
    ingress::{
        FORMER_PROXY_IMAGES, IngressCommand, IngressSettings, PROXY_IMAGE, PROXY_SECRET,
        PROXY_SERVICE, Route,
    },
};

pub use self::{
    service::RUNTIME_DIR,
    status::{RouteState, problems, route_state, url, urls},
};

/// The next change that the proxy needs. `render` returns its configuration, and is called only if
/// it should run. The configuration comes first, so that a task never starts with an outdated one.
pub fn next_command(state: &ClusterState, render: impl FnOnce() -> Content) -> Option<Command> {
    let (id, has_routes) = (PROXY_SERVICE, !state.routes().is_empty());
    if !state.is_ingress_enabled() {
        let is_due = has_routes && state.supports(Feature::Ingress);
        let enable = || IngressCommand::Enable(Box::new(state.initial_ingress_settings()));
        return is_due.then(|| Command::Ingress(enable()));
    }
    let (service, secret) = (state.service(id), state.secrets_and_configs().get(&PROXY_SECRET));
    if !has_routes || free_ports(state) == [None, None] {
        return match service {
            Some(_) => Some(Command::RemoveService { id }),
            None => secret.map(|_| Command::RemoveSecretOrConfig { id: PROXY_SECRET }),
        };
    }
    let content = render();
    let Some(secret) = secret.filter(|secret| secret.spec.content == content) else {
        return Some(Command::Ingress(IngressCommand::Publish(content)));
    };
    let spec = Box::new(service::proxy_spec(state, &secret.spec.name));
    match service {
        None => Some(Command::CreateService { id, spec }),
        Some(service) if service.spec == *spec => None,
        Some(service) => Some(Command::UpdateService { id, version: service.version, spec }),
    }
}

/// The change from an earlier release's default image to this release's, if the proxy needs it.
pub fn image_advance(state: &ClusterState) -> Option<Command> {
    let settings = state.service(PROXY_SERVICE).map(|_| state.ingress_settings())?;
    FORMER_PROXY_IMAGES.contains(&settings.image.as_str()).then(|| {
        let settings = IngressSettings { image: PROXY_IMAGE.to_owned(), ..settings.clone() };
        Command::Ingress(IngressCommand::Configure(Box::new(settings)))
    })
}

/// The configured HTTP and HTTPS ports, unless a user's service needs them.
fn free_ports(state: &ClusterState) -> [Option<u16>; 2] {
    let settings = state.ingress_settings();
    [settings.http_port, settings.https_port]
        .map(|port| port_owner(state, port).is_none().then_some(port))
}

/// Each route with the address that the proxy dials. It does not depend on where tasks run.
pub fn upstreams(state: &ClusterState) -> Vec<(Route, SocketAddr)> {
    let routes = state.routes();
    let backends: BTreeSet<_> = routes.iter().map(|route| backend(state, route)).collect();
    let addresses = MappedIngress::upstream_addresses(&backends);
    let with_address = |route: Route| {
        let address = SocketAddr::new(*addresses.get(&backend(state, &route))?, route.port);
        Some((route, address))
    };
    routes.into_iter().filter_map(with_address).collect()
}

/// The ingress part of the network map.
pub(crate) fn mapped(state: &ClusterState) -> Option<MappedIngress> {
    if !state.is_ingress_enabled() {
        return None;
    }
    let mut mapped = MappedIngress {
        proxy: state.service(PROXY_SERVICE).map(|service| service.id),
        trusted: state.ingress_settings().trusted.clone(),
        local_ca: state.local_ca().map(|ca| ca.revision),
        ..MappedIngress::default()
    };
    for (route, address) in upstreams(state) {
        mapped.upstreams.insert(backend(state, &route), address.ip());
        if route.is_local() {
            mapped.local_names.insert(route.host);
        }
    }
    (mapped != MappedIngress::default()).then_some(mapped)
}

/// The service that has a route's addresses. For a sidecar that is its network owner.
fn backend(state: &ClusterState, route: &Route) -> ServiceId {
    let owner = state.service(route.service).and_then(|it| state.network_owner(&it.spec.task));
    owner.map_or(route.service, |owner| owner.id)
}

/// A user's service that needs a TCP port of the nodes. A stopped one keeps its ports.
fn port_owner(state: &ClusterState, number: u16) -> Option<&Service> {
    let services = state.services().values().map(|service| &**service);
    services.filter(|service| service.id != PROXY_SERVICE).find(|service| {
        let is_on_host = service.spec.task.network() == ContainerNetwork::Host;
        service.spec.endpoint.ports.iter().chain(&service.endpoint.ports).any(|port| {
            port.protocol == PortProtocol::Tcp
                && (port.published == number || (is_on_host && port.target == number))
        })
    })
}

#[cfg(test)]
mod tests;
