//! Ingress routes and the settings of their proxy.

use std::net::IpAddr;

use bramble_api_types::ingress::{IngressStatus, Proxy, Route, Settings, SettingsUpdate};
use bramble_cluster::{
    Command, Feature, ServiceId, ServiceSpec, Subnet,
    ingress::{IngressCommand, IngressSettings, PROXY_SERVICE},
};
use bramble_planner::ingress::{problems, route_state, url};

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
            public: route.is_public,
            state: condition.name().to_owned(),
            message,
            certificate: (!route.is_local()).then(|| acme::status(&state, &route.host, now)),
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

/// Changes some settings and returns all of them.
pub async fn configure(
    control: &Control,
    update: SettingsUpdate,
) -> Result<Settings, ControlError> {
    let state = control.cluster.state();
    if !state.is_ingress_enabled() {
        state.require(Feature::Ingress)?;
    }
    let image = update.image.map(|image| match image.trim() {
        "" => IngressSettings::default().image,
        image => image.to_owned(),
    });
    // A mistyped image must not replace a proxy that works.
    if let Some(image) = &image
        && *image != state.ingress_settings().image
        && !state.proxy_nodes().is_empty()
    {
        resolve::of(control, image, None).await?;
    }
    let current = control.cluster.state().ingress_settings().clone();
    let settings = IngressSettings {
        image: image.unwrap_or(current.image),
        http_port: update.http_port.unwrap_or(current.http_port),
        https_port: update.https_port.unwrap_or(current.https_port),
        trusted: match update.trusted_subnets {
            Some(texts) => texts.iter().map(|it| subnet(it.trim())).collect::<Result<_, _>>()?,
            None => current.trusted,
        },
    };
    let response = Settings::from(&settings);
    control.cluster.change(Command::Ingress(IngressCommand::Configure(Box::new(settings)))).await?;
    Ok(response)
}

/// Checks a service's routes before it is proposed.
pub(crate) async fn admit(
    control: &Control,
    id: ServiceId,
    spec: &ServiceSpec,
) -> Result<(), ControlError> {
    control.cluster.state().check_route_change(id, spec)?;
    if spec.has_route_labels() { enable(control).await } else { Ok(()) }
}

/// Makes `apply` check routes, so that it decides between concurrent claims. While a node is too old
/// for that, routes are stored and reported as blocked.
pub(crate) async fn enable(control: &Control) -> Result<(), ControlError> {
    let state = control.cluster.state();
    if !state.is_ingress_enabled() && state.supports(Feature::Ingress) {
        control.cluster.change(Command::Ingress(IngressCommand::Enable(Box::default()))).await?;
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
