//! Networks, from any node. A node serves its local networks, and the leader serves the others.

pub mod cluster;
mod local;
pub(crate) mod request;
mod usage;

use bramble_api_types::{
    escape_component,
    network::{Network, NetworkCreated, NetworksPruned, NewNetwork},
    submitted::Submitted,
};
use bramble_cluster::Rejection;
use hyper::{Method, StatusCode};
use serde::de::DeserializeOwned;

use self::{local::NetworkRef, request::NetworkRequest};
use crate::{
    Control, ControlError, filters::Filters, leader, membership::MembershipState, peer::Call,
};

pub use self::local::Connection;

/// Runs on the leader. A node outside a cluster serves the request locally: `docker compose up`
/// looks a network up before it creates it.
async fn in_cluster<T: DeserializeOwned>(
    control: &Control,
    call: Call,
    local: impl Future<Output = Result<T, ControlError>>,
) -> Result<T, ControlError> {
    match control.membership.state() {
        MembershipState::Member => leader::run(control, call, local).await,
        MembershipState::Standalone | MembershipState::Discovering => local.await,
    }
}

fn path(name: &str) -> String {
    format!("/bramble/networks/{}", escape_component(name))
}

/// Lists local and cluster networks.
pub async fn list(control: &Control, filters: &Filters) -> Result<Vec<Network>, ControlError> {
    let call = Call::get(format!("/bramble/networks?{}", filters.to_query()));
    let mut networks = in_cluster(control, call, async { cluster::list(control, filters) }).await?;
    // Services may use the host network, so a search for swarm networks finds it.
    let is_for_services = filters.values("scope").any(|scope| scope == "swarm");
    if !is_for_services && let Some(host) = networks.iter_mut().find(|it| it.name == "host") {
        "local".clone_into(&mut host.scope);
    }
    networks.retain(|network| network.name != bramble_engine::BRIDGE);
    networks.extend(local::list(control, filters));
    Ok(networks)
}

/// One network with its containers and, if `is_verbose`, its services. An empty `scope` matches any.
pub async fn inspect(
    control: &Control,
    name: &str,
    scope: &str,
    is_verbose: bool,
) -> Result<Network, ControlError> {
    let local = local::find(control, name)?;
    if let Some(network) = local.as_ref().filter(|_| !matches!(scope, "swarm" | "global")) {
        return Ok(local::inspect(control, network));
    }
    match inspect_in_cluster(control, name, scope, is_verbose).await {
        Err(error) if error.status() == StatusCode::NOT_FOUND && local.is_some() => {
            Err(ControlError::Missing(format!(
                "network {name} not found in the cluster: it is local to this node, and services \
                 need a network created with `--driver overlay`"
            )))
        }
        // Only `host` has both scopes.
        Ok(network) if scope == "local" && network.scope == "swarm" && network.name != "host" => {
            let message = format!("network {name} not found among this node's local networks");
            Err(ControlError::Missing(message))
        }
        result => result,
    }
}

async fn inspect_in_cluster(
    control: &Control,
    name: &str,
    scope: &str,
    is_verbose: bool,
) -> Result<Network, ControlError> {
    let query = format!("scope={}&verbose={is_verbose}", escape_component(scope));
    let call = Call::get(format!("{}?{query}", path(name)));
    in_cluster(control, call, async { cluster::inspect(control, name, scope, is_verbose) }).await
}

/// Creates a local or a cluster network, depending on its driver and scope.
pub async fn create(
    control: &Control,
    network: Submitted<NewNetwork>,
) -> Result<NetworkCreated, ControlError> {
    let NetworkRequest { spec, warnings, is_local } = request::translate(network.clone())?;
    if is_local {
        return local::create(control, spec, warnings);
    }
    if control.engine.networks().find(&spec.name).is_some_and(|local| local.spec.name == spec.name)
    {
        let message = format!("network with name {} already exists", spec.name);
        return Err(ControlError::Conflict(message));
    }
    let call = Call::post("/bramble/networks/create", &network);
    leader::run(control, call, cluster::create(control, network)).await
}

/// Removes a network.
pub async fn remove(control: &Control, name: &str) -> Result<(), ControlError> {
    if let Some(network) = local::find(control, name)? {
        return local::remove(control, &network);
    }
    in_cluster(control, Call::new(Method::DELETE, path(name)), cluster::remove(control, name)).await
}

/// Removes unused local and cluster networks.
pub async fn prune(control: &Control, filters: &Filters) -> Result<NetworksPruned, ControlError> {
    let mut pruned = local::prune(control, filters)?;
    let call = Call::new(Method::POST, format!("/bramble/networks/prune?{}", filters.to_query()));
    let others = in_cluster(control, call, cluster::prune(control, filters)).await?;
    pruned.networks_deleted.extend(others.networks_deleted);
    Ok(pruned)
}

/// Connects a standalone container to a network.
pub async fn connect(
    control: &Control,
    name: &str,
    request: Connection,
) -> Result<(), ControlError> {
    local::connect(control, &attachable(control, name, &request).await?, request).await
}

/// Disconnects a standalone container from a network.
pub async fn disconnect(
    control: &Control,
    name: &str,
    request: Connection,
) -> Result<(), ControlError> {
    local::disconnect(control, &attachable(control, name, &request).await?, request).await
}

/// The named network, if the container may connect to it.
async fn attachable(
    control: &Control,
    name: &str,
    request: &Connection,
) -> Result<NetworkRef, ControlError> {
    if let Some(network) = local::find(control, name)? {
        return Ok((&network).into());
    }
    let network = inspect_in_cluster(control, name, "", false).await?;
    if control.engine.find(&request.container).is_err() {
        return Err(cluster::refuse_connection(name));
    }
    match network.attachable {
        true => Ok(NetworkRef { id: network.id, name: network.name, driver: network.driver }),
        false => Err(Rejection::NotAttachable { network: network.name }.into()),
    }
}
