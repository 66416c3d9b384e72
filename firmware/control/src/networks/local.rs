//! The bridge networks of this node.

use std::collections::BTreeMap;

use bramble_api_types::network::{Container, Network, NetworkCreated, NetworksPruned};
use bramble_cluster::{Network as ClusterNetwork, NetworkSpec};
use bramble_containers::now;
use bramble_engine::{BRIDGE, Endpoint, Event};
use hyper::StatusCode;
use serde::Deserialize;

use super::cluster::matches;
use crate::{
    Control, ControlError,
    filters::Filters,
    lookup::{has_prefix, only},
};

/// A request to connect or disconnect a container.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Connection {
    /// Its name or ID.
    pub container: String,
    /// Its settings on the network.
    endpoint_config: Endpoint,
    /// Whether a missing container is ignored.
    force: bool,
}

/// A network that a standalone container connects to.
#[derive(Debug)]
pub(super) struct NetworkRef {
    /// Its ID.
    pub id: String,
    /// Its name.
    pub name: String,
    /// Its driver.
    pub driver: String,
}

impl From<&ClusterNetwork> for NetworkRef {
    fn from(network: &ClusterNetwork) -> Self {
        let (id, name) = (network.id.to_string(), network.spec.name.clone());
        Self { id, name, driver: "bridge".to_owned() }
    }
}

/// The network with this name, ID or ID prefix. Fails if the IDs of several networks, local or not,
/// have that prefix.
pub(super) fn find(control: &Control, name: &str) -> Result<Option<ClusterNetwork>, ControlError> {
    let networks = control.engine.networks();
    if let Some(network) = networks.find(name) {
        return Ok(Some(network));
    }
    let state = control.cluster.state();
    let mut matching = networks.list();
    matching.retain(|network| has_prefix(network.id, name));
    if matching.is_empty() || state.network(name).is_some() {
        return Ok(None);
    }
    let shared = state.networks().values().filter(|network| has_prefix(network.id, name));
    matching.extend(shared.map(|network| ClusterNetwork::clone(network)));
    only("network", name, matching).map(Some)
}

pub(super) fn list(control: &Control, filters: &Filters) -> Vec<Network> {
    let networks = control.engine.networks();
    let all = networks.list().into_iter().map(|network| {
        let kind = if network.spec.name == BRIDGE { "builtin" } else { "custom" };
        let is_used = kind == "builtin" || !networks.users(network.id).is_empty();
        (to_json(&network), kind, is_used)
    });
    let matching = all.filter(|(network, kind, is_used)| matches(filters, network, kind, *is_used));
    matching.map(|(network, ..)| network).collect()
}

fn to_json(network: &ClusterNetwork) -> Network {
    Network {
        scope: "local".to_owned(),
        driver: "bridge".to_owned(),
        ..Network::from_cluster(network)
    }
}

pub(super) fn inspect(control: &Control, network: &ClusterNetwork) -> Network {
    let runs: BTreeMap<_, _> =
        control.engine.list().into_iter().map(|it| (it.state.run, it.id.to_string())).collect();
    let users = control.engine.networks().users(network.id).into_iter();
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
    control: &Control,
    spec: NetworkSpec,
    warnings: Vec<String>,
) -> Result<NetworkCreated, ControlError> {
    if spec.name.is_empty() || spec.name.contains(['/', ' ']) {
        return Err(ControlError::BadRequest(format!("invalid network name {:?}", spec.name)));
    }
    if bramble_api_types::builtin::find(&spec.name).is_some() {
        let message = format!("operation is not permitted on predefined {} network", spec.name);
        return Err(ControlError::Refused { status: StatusCode::FORBIDDEN, message });
    }
    if control.cluster.state().network(&spec.name).is_some() {
        let message = format!("network with name {} already exists", spec.name);
        return Err(ControlError::Conflict(message));
    }
    let network = control.engine.networks().create(spec)?;
    emit(control, "create", &NetworkRef::from(&network), None);
    Ok(NetworkCreated { id: network.id.to_string(), warning: warnings.join("; ") })
}

/// Emits a network event.
fn emit(control: &Control, action: &str, network: &NetworkRef, container: Option<String>) {
    let mut attributes = BTreeMap::from([
        ("name".to_owned(), network.name.clone()),
        ("type".to_owned(), network.driver.clone()),
    ]);
    attributes.extend(container.map(|id| ("container".to_owned(), id)));
    control.engine.emit(Event::new("network", action, &network.id, attributes));
}

pub(super) fn remove(control: &Control, network: &ClusterNetwork) -> Result<(), ControlError> {
    if network.spec.name == BRIDGE {
        let message = format!("{BRIDGE} is a pre-defined network and cannot be removed");
        return Err(ControlError::Refused { status: StatusCode::FORBIDDEN, message });
    }
    control.engine.networks().remove(network.id)?;
    emit(control, "destroy", &network.into(), None);
    Ok(())
}

pub(super) fn prune(control: &Control, filters: &Filters) -> Result<NetworksPruned, ControlError> {
    let until = filters.until(now())?;
    let networks = control.engine.networks();
    let mut pruned = NetworksPruned::default();
    for network in networks.list() {
        let is_selected = network.spec.name != BRIDGE
            && networks.users(network.id).is_empty()
            && until.is_none_or(|until| network.created_at < until)
            && filters.selects_labels(&network.spec.labels);
        if is_selected {
            remove(control, &network)?;
            pruned.networks_deleted.push(network.spec.name);
        }
    }
    Ok(pruned)
}

pub(super) async fn connect(
    control: &Control,
    network: &NetworkRef,
    request: Connection,
) -> Result<(), ControlError> {
    let container = control.engine.find(&request.container)?;
    control.engine.connect(container.id, &network.name, request.endpoint_config).await?;
    emit(control, "connect", network, Some(container.id.to_string()));
    Ok(())
}

pub(super) async fn disconnect(
    control: &Control,
    network: &NetworkRef,
    request: Connection,
) -> Result<(), ControlError> {
    let container = match control.engine.find(&request.container) {
        Err(_) if request.force => return Ok(()),
        found => found?,
    };
    control.engine.disconnect(container.id, &network.name).await?;
    emit(control, "disconnect", network, Some(container.id.to_string()));
    Ok(())
}
