//! The networks of this board alone.

use std::collections::BTreeMap;

use axum::http::StatusCode;
use bramble_api_types::network::{Container, Network, NetworkCreated, NetworksPruned};
use bramble_cluster::{Network as ClusterNetwork, NetworkSpec, Timestamp};
use bramble_engine::{BRIDGE, Endpoint, Event};
use serde::Deserialize;
use serde_json::Value;

use super::shared::is_admitted;
use crate::{
    api::Api, body, error::ApiError, filters::Filters, lookup::begins, parameters::moment,
};

/// What connects a container, or disconnects it.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Connection {
    /// Its name or id.
    container: String,
    /// What it wants there.
    endpoint_config: Endpoint,
    /// Whether one that is gone is to be forgotten.
    force: bool,
}

/// A network, as a container of this board's own is connected to it.
#[derive(Debug)]
pub(super) struct Place {
    /// Its id.
    pub(super) id: String,
    /// Its name.
    pub(super) name: String,
    /// What makes it.
    pub(super) driver: String,
}

impl From<&ClusterNetwork> for Place {
    fn from(network: &ClusterNetwork) -> Self {
        let (id, name) = (network.id.to_string(), network.spec.name.clone());
        Self { id, name, driver: "bridge".to_owned() }
    }
}

/// Whether a request to connect or disconnect names a container of this board's own.
pub(super) fn has_container(api: &Api, request: &Value) -> bool {
    let asked = body::read::<Connection>(request.clone());
    asked.is_ok_and(|asked| api.engine.find(&asked.container).is_ok())
}

/// The network of that name or id, or whose id begins so.
pub(super) fn find(api: &Api, name: &str) -> Option<ClusterNetwork> {
    let networks = api.engine.networks();
    let is_shared = || api.cluster.state().network(name).is_some();
    networks.find(name).or_else(|| {
        let mut begun = networks.list().into_iter().filter(|network| begins(network.id, name));
        begun.next().filter(|_| !is_shared())
    })
}

pub(super) fn list(api: &Api, filters: &Filters) -> Vec<Network> {
    let networks = api.engine.networks();
    let all = networks.list().into_iter().map(|network| {
        let kind = if network.spec.name == BRIDGE { "builtin" } else { "custom" };
        let is_used = kind == "builtin" || !networks.users(network.id).is_empty();
        (to_json(&network), kind, is_used)
    });
    let admitted =
        all.filter(|(network, kind, is_used)| is_admitted(filters, network, kind, *is_used));
    admitted.map(|(network, ..)| network).collect()
}

fn to_json(network: &ClusterNetwork) -> Network {
    Network {
        scope: "local".to_owned(),
        driver: "bridge".to_owned(),
        ..Network::from_cluster(network)
    }
}

pub(super) fn inspect(api: &Api, network: &ClusterNetwork) -> Network {
    let runs: BTreeMap<_, _> =
        api.engine.list().into_iter().map(|it| (it.state.run, it.id.to_string())).collect();
    let users = api.engine.networks().users(network.id).into_iter();
    let containers = users.map(|(name, (run, ips))| {
        let id = runs.get(&run).cloned().unwrap_or_else(|| run.to_string());
        let of_family = |is_ipv4: bool| {
            let ip = ips.iter().find(|ip| ip.is_ipv4() == is_ipv4);
            let with_prefix = ip.and_then(|ip| {
                let subnet = network.subnet_of(*ip)?;
                Some(format!("{ip}/{}", subnet.prefix()))
            });
            with_prefix.unwrap_or_default()
        };
        let container = Container {
            name,
            endpoint_id: id.clone(),
            mac_address: String::new(),
            ipv4_address: of_family(true),
            ipv6_address: of_family(false),
        };
        (id, container)
    });
    Network { containers: containers.collect(), ..to_json(network) }
}

pub(super) fn create(
    api: &Api,
    spec: NetworkSpec,
    warnings: Vec<String>,
) -> Result<NetworkCreated, ApiError> {
    if spec.name.is_empty() || spec.name.contains(['/', ' ']) {
        return Err(ApiError::BadRequest(format!("invalid network name {:?}", spec.name)));
    }
    if bramble_api_types::builtin::find(&spec.name).is_some() {
        let message = format!("operation is not permitted on predefined {} network", spec.name);
        return Err(ApiError::Refused { status: StatusCode::FORBIDDEN, message });
    }
    if api.cluster.state().network(&spec.name).is_some() {
        let message = format!("network with name {} already exists", spec.name);
        return Err(ApiError::Conflict(message));
    }
    let network = api.engine.networks().create(spec)?;
    tell(api, "create", &Place::from(&network), None);
    Ok(NetworkCreated { id: network.id.to_string(), warning: warnings.join("; ") })
}

/// Tells those who follow this board's events.
fn tell(api: &Api, action: &str, network: &Place, container: Option<String>) {
    let mut attributes = BTreeMap::from([
        ("name".to_owned(), network.name.clone()),
        ("type".to_owned(), network.driver.clone()),
    ]);
    attributes.extend(container.map(|id| ("container".to_owned(), id)));
    api.engine.tell(Event::new("network", action, &network.id, attributes));
}

fn now() -> Timestamp {
    let now = jiff::Timestamp::now().as_millisecond();
    Timestamp::from_millis(u64::try_from(now).unwrap_or(0))
}

pub(super) fn remove(api: &Api, network: &ClusterNetwork) -> Result<(), ApiError> {
    if network.spec.name == BRIDGE {
        let message = format!("{BRIDGE} is a pre-defined network and cannot be removed");
        return Err(ApiError::Refused { status: StatusCode::FORBIDDEN, message });
    }
    api.engine.networks().remove(network.id)?;
    tell(api, "destroy", &network.into(), None);
    Ok(())
}

pub(super) fn prune(api: &Api, filters: &Filters) -> Result<NetworksPruned, ApiError> {
    let until = filters.values("until").map(|value| moment("until", value, now()));
    let until = until.collect::<Result<Vec<_>, _>>()?.into_iter().min();
    let networks = api.engine.networks();
    let mut pruned = NetworksPruned::default();
    for network in networks.list() {
        let is_meant = network.spec.name != BRIDGE
            && networks.users(network.id).is_empty()
            && until.is_none_or(|until| network.created_at < until)
            && filters.admits_labels("label", &network.spec.labels)
            && filters.admits_no_label("label!", &network.spec.labels);
        if is_meant {
            networks.remove(network.id)?;
            tell(api, "destroy", &Place::from(&network), None);
            pruned.networks_deleted.push(network.spec.name);
        }
    }
    Ok(pruned)
}

pub(super) async fn connect(api: &Api, network: &Place, request: Value) -> Result<(), ApiError> {
    let asked: Connection = body::read(request)?;
    let container = api.engine.find(&asked.container)?;
    api.engine.connect(container.id, &network.name, asked.endpoint_config).await?;
    tell(api, "connect", network, Some(container.id.to_string()));
    Ok(())
}

pub(super) async fn disconnect(api: &Api, network: &Place, request: Value) -> Result<(), ApiError> {
    let asked: Connection = body::read(request)?;
    let container = match api.engine.find(&asked.container) {
        Err(_) if asked.force => return Ok(()),
        found => found?,
    };
    api.engine.disconnect(container.id, &network.name).await?;
    tell(api, "disconnect", network, Some(container.id.to_string()));
    Ok(())
}
