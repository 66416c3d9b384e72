//! The networks that span the cluster. These operations run on the leader.

use std::time::Duration;

use bramble_api_types::{
    builtin::BUILTIN,
    json::rfc3339,
    network::{Network, NetworkCreated, NetworksPruned, NewNetwork},
    submitted::Submitted,
};
use bramble_cluster::{ClusterState, Command, NetworkId};
use hyper::StatusCode;

use super::{
    request::{self, NetworkRequest},
    usage,
};
use crate::{
    Control, ControlError,
    filters::Filters,
    lookup::{self, NamedNetwork},
    random::random,
};

/// How long a new network may take to get its subnets. The leader assigns them at once if it can.
const SUBNET_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a removal waits for stopping tasks: twice their default grace period. `docker stack rm`
/// removes services and networks together.
const TASKS_TIMEOUT: Duration = Duration::from_secs(20);

/// Lists the predefined and the created networks.
pub fn list(control: &Control, filters: &Filters) -> Result<Vec<Network>, ControlError> {
    filters.check_values("scope", &["swarm", "global", "local"])?;
    filters.check_values("type", &["builtin", "custom"])?;
    let state = control.cluster.state();
    let builtin =
        BUILTIN.iter().map(|network| (network.to_json(created_at(&state)), "builtin", true));
    let created = state.networks().values().map(|network| {
        (Network::from_cluster(network), "custom", usage::is_used(&state, network.id))
    });
    let networks = builtin
        .chain(created)
        .filter(|(network, kind, is_used)| matches(filters, network, kind, *is_used));
    Ok(networks.map(|(network, ..)| network).collect())
}

/// Whether a network passes the filters of a list.
pub fn matches(filters: &Filters, network: &Network, kind: &str, is_used: bool) -> bool {
    filters.accepts("id", |value| network.id.starts_with(value))
        && filters.accepts("name", |value| network.name.contains(value))
        && filters.accepts("driver", |value| network.driver == value)
        && filters.accepts("scope", |value| network.scope == value)
        && filters.accepts("type", |value| value == kind)
        && filters.accepts("dangling", |value| matches!(value, "true" | "1") != is_used)
        && filters.matches_labels("label", &network.labels)
}

/// One network with its containers and, if `is_verbose`, its services.
pub fn inspect(
    control: &Control,
    name: &str,
    scope: &str,
    is_verbose: bool,
) -> Result<Network, ControlError> {
    let state = control.cluster.state();
    Ok(match lookup::network(&state, name)? {
        NamedNetwork::Builtin(network) => {
            let network = network.to_json(created_at(&state));
            // Clients request the swarm scope to attach a service, and services may use these.
            if scope.is_empty() { network } else { Network { scope: scope.to_owned(), ..network } }
        }
        NamedNetwork::Created(_) if !matches!(scope, "" | "swarm") => {
            return Err(ControlError::NotFound { kind: "network", name: name.to_owned() });
        }
        NamedNetwork::Created(network) => {
            let services = is_verbose.then(|| usage::services(&state, network));
            Network {
                containers: usage::containers(&state, network),
                services: services.unwrap_or_default(),
                ..Network::from_cluster(network)
            }
        }
    })
}

/// The creation time of the predefined networks.
pub fn created_at(state: &ClusterState) -> String {
    rfc3339(state.cluster().map(|cluster| cluster.created_at).unwrap_or_default())
}

/// Creates a network and waits for its subnets.
pub async fn create(
    control: &Control,
    network: Submitted<NewNetwork>,
) -> Result<NetworkCreated, ControlError> {
    let NetworkRequest { spec, mut warnings, .. } = request::translate(network)?;
    request::check_nodes(&control.cluster.state(), &spec)?;
    let id = NetworkId::from_random(u128::from_le_bytes(random()?));
    let name = spec.name.clone();
    control.cluster.change(Command::CreateNetwork { id, spec: Box::new(spec) }).await?;
    let is_settled = |state: &ClusterState| {
        state.networks().get(&id).is_none_or(|network| !network.subnets.is_empty())
    };
    if !until(control, SUBNET_TIMEOUT, is_settled).await {
        warnings.push(format!(
            "network {name} has no subnet yet, so its tasks will stay pending: recreate it with \
             `--subnet`, or remove unused networks"
        ));
    }
    Ok(NetworkCreated { id: id.to_string(), warning: warnings.join("; ") })
}

/// Removes a network, waiting for tasks that are stopping.
pub async fn remove(control: &Control, name: &str) -> Result<(), ControlError> {
    let id = match lookup::network(&control.cluster.state(), name)? {
        // The leader would create it again at once.
        NamedNetwork::Created(network) if network.spec.is_ingress => {
            let name = &network.spec.name;
            let message = format!(
                "{name} is the ingress network and cannot be removed: to replace it, drain all \
                 nodes and run `docker network create -d overlay --ingress {name}`"
            );
            return Err(ControlError::Refused { status: StatusCode::FORBIDDEN, message });
        }
        NamedNetwork::Created(network) => network.id,
        NamedNetwork::Builtin(network) => {
            let message =
                format!("{} is a pre-defined network and cannot be removed", network.name);
            return Err(ControlError::Refused { status: StatusCode::FORBIDDEN, message });
        }
    };
    // A service keeps the network in use; tasks without a service are about to stop.
    let is_decided =
        |state: &ClusterState| usage::is_named(state, id) || !usage::is_occupied(state, id);
    until(control, TASKS_TIMEOUT, is_decided).await;
    control.cluster.change(Command::RemoveNetwork { id }).await?;
    Ok(())
}

/// Removes unused networks, except the ingress network.
pub async fn prune(control: &Control, filters: &Filters) -> Result<NetworksPruned, ControlError> {
    let until = filters.until((control.cluster.now)())?;
    let state = control.cluster.state();
    let unused = state.networks().values().filter(|network| {
        !network.spec.is_ingress
            && !usage::is_used(&state, network.id)
            && until.is_none_or(|until| network.created_at < until)
            && filters.selects_labels(&network.spec.labels)
    });
    let mut pruned = NetworksPruned::default();
    for network in unused {
        match control.cluster.change(Command::RemoveNetwork { id: network.id }).await {
            Ok(_) => pruned.networks_deleted.push(network.spec.name.clone()),
            // It was removed or attached meanwhile.
            Err(ControlError::Missing(_) | ControlError::Conflict(_)) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(pruned)
}

/// The error for connecting a task, whose networks are those of its service.
pub fn refuse_connection(name: &str) -> ControlError {
    ControlError::Unsupported(format!(
        "service containers cannot be connected to networks individually: `docker service update \
         --network-add {name} SERVICE` attaches a service, `--network-rm` detaches it"
    ))
}

/// Waits until the state meets a condition. Returns false on timeout.
async fn until(
    control: &Control,
    timeout: Duration,
    condition: impl Fn(&ClusterState) -> bool,
) -> bool {
    let mut states = control.cluster.states.clone();
    let waiting = states.wait_for(|state| condition(state));
    tokio::time::timeout(timeout, waiting).await.is_ok_and(|state| state.is_ok())
}
