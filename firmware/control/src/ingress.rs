//! Ingress routes and the settings of their proxy.

pub mod listeners;

use std::net::IpAddr;

use bramble_api_types::ingress::{
    self as json, IngressStatus, Proxy, Route, Settings, SettingsUpdate,
};
use bramble_cluster::{
    Command, Feature, ServiceId, ServiceSpec, Subnet,
    ingress::{FORMER_PROXY_IMAGES, IngressCommand, IngressSettings, PROXY_IMAGE, PROXY_SERVICE},
};
use bramble_planner::ingress::{RouteState, image_advance, problems, route_state, url};

use crate::{Control, ControlError, acme, images::resolve};

/// The routes, the proxy and the settings.
pub fn status(control: &Control) -> IngressStatus {
    let (state, now) = (control.cluster.state(), acme::wall_clock());
    let routes = state.routes().into_iter().filter_map(|route| {
        let (condition, message) = route_state(&state, &route);
        Some(Route {
            url: url(&state, &route),
            service: state.service(route.service)?.spec.name.clone(),
            service_id: route.service.to_string(),
            port: route.port,
            upstream_tls: state.has_tls_upstream(&route),
            proxy_source: state.proxy_source().map(|it| it.to_string()).unwrap_or_default(),
            public: route.is_public,
            state: present(condition),
            message,
            certificate: acme::status(&state, &route, now),
            host: route.host,
        })
    });
    let proxy = state.service(PROXY_SERVICE).map(|service| {
        let (replicas, service) = (state.replicas(service), service.spec.name.clone());
        Proxy { service, running: replicas.running, desired: replicas.desired }
    });
    let lan = state.lan();
    IngressStatus {
        routes: routes.collect(),
        proxy,
        problems: problems(&state),
        lan: lan.subnets.iter().map(ToString::to_string).collect(),
        routers: lan.routers.iter().map(ToString::to_string).collect(),
        settings: state.ingress_settings().into(),
    }
}

fn present(state: RouteState) -> json::RouteState {
    match state {
        RouteState::Ready => json::RouteState::Ready,
        RouteState::Starting => json::RouteState::Starting,
        RouteState::Stopped => json::RouteState::Stopped,
        RouteState::Unavailable => json::RouteState::Unavailable,
        RouteState::Blocked => json::RouteState::Blocked,
    }
}

/// Changes some settings and returns all of them.
pub async fn configure(
    control: &Control,
    update: SettingsUpdate,
) -> Result<Settings, ControlError> {
    let state = control.cluster.state();
    if !state.is_ingress_enabled() {
        state.require(Feature::Ingress)?;
    }
    if update.trusted_proxies.as_ref().is_some_and(|proxies| !proxies.is_empty()) {
        state.require(Feature::TrustedProxies)?;
    }
    let image = update.image.map(|image| match image.trim() {
        "" => IngressSettings::default().image,
        // The full name marks it as the administrator's choice, which is not advanced.
        image
            if FORMER_PROXY_IMAGES.contains(&image) && image != state.ingress_settings().image =>
        {
            format!("docker.io/library/{image}")
        }
        image => image.to_owned(),
    });
    // A mistyped image must not replace a proxy that works.
    if let Some(image) = &image
        && *image != state.ingress_settings().image
        && !state.proxy_nodes().is_empty()
    {
        resolve::of(control, image, None).await?;
    }
    let state = control.cluster.state();
    let current = match state.is_ingress_enabled() {
        true => state.ingress_settings().clone(),
        false => state.initial_ingress_settings(),
    };
    let subnets = |texts: Vec<String>| texts.iter().map(|it| subnet(it.trim())).collect();
    let settings = IngressSettings {
        image: image.unwrap_or(current.image),
        http_port: update.http_port.unwrap_or(current.http_port),
        https_port: update.https_port.unwrap_or(current.https_port),
        trusted: update.trusted_subnets.map_or(Ok(current.trusted), subnets)?,
        proxies: update.trusted_proxies.map_or(Ok(current.proxies), subnets)?,
    };
    let response = Settings::from(&settings);
    control.cluster.change(Command::Ingress(IngressCommand::Configure(Box::new(settings)))).await?;
    Ok(response)
}

/// Replaces an earlier release's default image, unless a user has given that name to another image.
///
/// # Errors
/// If the new image is unavailable. The proxy then keeps the one that it has.
pub async fn advance_image(control: &Control) -> Result<(), ControlError> {
    let state = control.cluster.state();
    let name = &state.ingress_settings().image;
    if resolve::overrides_registry(control, crate::lookup::image(&state, name).ok(), name).await {
        return Ok(());
    }
    resolve::of(control, PROXY_IMAGE, None).await?;
    let Some(command) = image_advance(&control.cluster.state()) else { return Ok(()) };
    control.cluster.change(command).await.map(drop)
}

/// Checks a service's routes before it is proposed.
pub(crate) async fn admit(
    control: &Control,
    id: ServiceId,
    spec: &ServiceSpec,
) -> Result<(), ControlError> {
    control.cluster.state().check_route_change(id, spec)?;
    spec.tls_hosts()?;
    if spec.has_route_labels() { enable(control).await } else { Ok(()) }
}

/// Makes `apply` check routes, so that it decides between concurrent claims. While a node is too old
/// for that, routes are stored and reported as blocked.
pub(crate) async fn enable(control: &Control) -> Result<(), ControlError> {
    let state = control.cluster.state();
    if !state.is_ingress_enabled() && state.supports(Feature::Ingress) {
        let settings = Box::new(state.initial_ingress_settings());
        control.cluster.change(Command::Ingress(IngressCommand::Enable(settings))).await?;
    }
    Ok(())
}

/// The error for a change to the proxy's service or secret, which the leader would undo.
pub(crate) fn managed(name: &str) -> ControlError {
    ControlError::BadRequest(format!(
        "{name} is managed by the cluster and is removed with the last bramble.ingress label: \
         change it with `bramble ingress config`"
    ))
}

fn subnet(text: &str) -> Result<Subnet, ControlError> {
    match text.parse::<IpAddr>() {
        Ok(address) => Ok(Subnet::new(address, if address.is_ipv4() { 32 } else { 128 })),
        Err(_) => text.parse::<Subnet>().map_err(|error| ControlError::invalid(&error)),
    }
}
