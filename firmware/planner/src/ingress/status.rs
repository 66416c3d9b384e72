//! Whether routes work, and what to do if they do not.

use std::collections::BTreeMap;

use bramble_cluster::{
    ClusterState, Feature, ServiceId,
    ingress::{PROXY_SERVICE, Route},
};

use super::port_owner;
use crate::why::text::cause_suffix;

/// The state of a route.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RouteState {
    /// The proxy and the service are running.
    Ready,
    /// The proxy is starting.
    Starting,
    /// The service is stopped or scaled to zero.
    Stopped,
    /// The service or the proxy should run and does not.
    Unavailable,
    /// The proxy cannot serve it until the administrator acts.
    Blocked,
}

impl RouteState {
    /// The word for it in explanations.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Ready => "ready",
            Self::Starting => "starting",
            Self::Stopped => "stopped",
            Self::Unavailable => "unavailable",
            Self::Blocked => "blocked",
        }
    }
}

/// The address of a route in a browser.
pub fn url(state: &ClusterState, route: &Route) -> String {
    let (settings, host) = (state.ingress_settings(), &route.host);
    match (is_secure(state, route), settings.http_port, settings.https_port) {
        (true, _, 443) => format!("https://{host}"),
        (true, _, port) => format!("https://{host}:{port}"),
        (false, 80, _) => format!("http://{host}"),
        (false, port, _) => format!("http://{host}:{port}"),
    }
}

/// The URLs of each routed service, HTTPS first. Blocked routes would lead elsewhere and are omitted.
pub fn urls(state: &ClusterState) -> BTreeMap<ServiceId, Vec<String>> {
    let mut routes = state.routes();
    routes.retain(|route| obstacle(state, route).is_none());
    routes.sort_by_cached_key(|route| (!is_secure(state, route), !route.is_local()));
    let mut urls: BTreeMap<ServiceId, Vec<String>> = BTreeMap::new();
    for route in routes {
        urls.entry(route.service).or_default().push(url(state, &route));
    }
    urls
}

/// The state of a route and, unless it is ready, the reason.
pub fn route_state(state: &ClusterState, route: &Route) -> (RouteState, String) {
    if let Some(reason) = obstacle(state, route) {
        return (RouteState::Blocked, reason);
    }
    if state.proxy_nodes().is_empty() {
        let failed = state.tasks_of(PROXY_SERVICE).filter(|task| !task.status.error.is_empty());
        let Some(task) = failed.max_by_key(|task| task.created) else {
            return (RouteState::Starting, "the proxy is not running yet".to_owned());
        };
        let (cause, name) = (cause_suffix(&task.status.error), &task.service_name);
        let reason = format!("the proxy is not running{cause}; see `bramble why {name}`");
        return (RouteState::Unavailable, reason);
    }
    match state.service(route.service).map(|it| (&it.spec.name, state.replicas(it))) {
        Some((name, replicas)) if replicas.desired == 0 => {
            (RouteState::Stopped, format!("service {name} is stopped"))
        }
        Some((name, replicas)) if replicas.running == 0 => {
            (RouteState::Unavailable, format!("no task is running; see `bramble why {name}`"))
        }
        _ => (RouteState::Ready, String::new()),
    }
}

/// The problems of ingress itself. Those of the proxy's tasks are reported as for any service.
pub fn problems(state: &ClusterState) -> Vec<String> {
    let (routes, mut problems) = (state.routes(), Vec::<String>::new());
    if !routes.is_empty() {
        problems.extend(outdated_node(state));
        problems.extend(port_conflict(state, false));
    }
    if routes.iter().any(|route| !route.is_local() || state.certificate_for(&route.host).is_some())
    {
        problems.extend(port_conflict(state, true));
    }
    for service in state.routed_services() {
        let name = &service.spec.name;
        match service.spec.routes(service.id) {
            Err(error) => problems.push(format!("service {name}: {error}")),
            Ok(desired) => {
                for Route { host, .. } in desired.iter().filter(|it| !routes.contains(it)) {
                    problems.push(format!(
                        "service {name}: host name {host} is routed to an older service: remove \
                         it from one of their labels"
                    ));
                }
            }
        }
    }
    problems
}

/// Of the routes with a certificate, only `.local` ones fall back to HTTP if the HTTPS port is in use.
fn is_secure(state: &ClusterState, route: &Route) -> bool {
    state.certificate_for(&route.host).is_some()
        && !(route.is_local() && port_owner(state, state.ingress_settings().https_port).is_some())
}

fn obstacle(state: &ClusterState, route: &Route) -> Option<String> {
    outdated_node(state).or_else(|| port_conflict(state, is_secure(state, route)))
}

fn outdated_node(state: &ClusterState) -> Option<String> {
    let node = (!state.is_ingress_enabled()).then(|| state.node_without(Feature::Ingress))??;
    Some(format!("update node {} first: it does not support ingress", node.description.hostname))
}

fn port_conflict(state: &ClusterState, is_https: bool) -> Option<String> {
    let (port, flag) = match is_https {
        true => (state.ingress_settings().https_port, "--https-port"),
        false => (state.ingress_settings().http_port, "--http-port"),
    };
    let name = &port_owner(state, port)?.spec.name;
    Some(format!(
        "port {port} is used by service {name}, so routes are not served there: move {name} to \
         another port, or run `bramble ingress config {flag} PORT`"
    ))
}
