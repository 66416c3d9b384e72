//! The networks that span the cluster, as the leader knows them.

use std::{sync::Arc, time::Duration};

use axum::{
    Json,
    body::Body,
    extract::{Path, State},
    http::{HeaderMap, StatusCode},
    routing::{delete, get, post},
};
use bramble_api_types::{
    builtin::BUILTIN,
    json::rfc3339,
    network::{Network, NetworkCreated, NetworksPruned},
};
use bramble_cluster::{ClusterState, Command, NetworkId};

use super::{
    request::{self, Wanted},
    usage,
};
use crate::{
    api::Api,
    body,
    error::ApiError,
    filters::Filters,
    lookup::{self, NamedNetwork},
    parameters::{Parameters, flag, moment, parameter},
    random::random,
    routes::{Answerer, Routes},
};

pub(super) const FILTERS: [&str; 7] =
    ["id", "name", "driver", "scope", "type", "label", "dangling"];
pub(super) const PRUNE_FILTERS: [&str; 3] = ["label", "label!", "until"];

/// How long a new network may take to get its addresses. The leader gives them at once, or has none.
const ADDRESSES_WAIT: Duration = Duration::from_secs(5);
/// How long tasks that no service wants any more may keep a network that is to be removed: twice what
/// they have to stop. `docker stack rm` removes services and networks in one go.
const TASKS_WAIT: Duration = Duration::from_secs(20);

/// Adds the routes by which boards ask each other. People ask their board, which has networks of its own.
pub(super) fn add(routes: Routes) -> Routes {
    routes
        .and_by(Answerer::Leader)
        .read("/bramble/networks", get(list))
        .change("/bramble/networks/create", post(create))
        .change("/bramble/networks/prune", post(prune))
        .read("/bramble/networks/{id}", get(inspect))
        .change("/bramble/networks/{id}", delete(remove))
        .change("/bramble/networks/{id}/connect", post(connect))
        .change("/bramble/networks/{id}/disconnect", post(connect))
}

async fn list(
    State(api): State<Arc<Api>>,
    parameters: Parameters,
) -> Result<Json<Vec<Network>>, ApiError> {
    let filters = Filters::parse(parameter(&parameters, "filters"), &FILTERS)?;
    filters.check_words("scope", &["swarm", "global", "local"])?;
    filters.check_words("type", &["builtin", "custom"])?;
    let state = api.cluster.state();
    let builtin = BUILTIN.iter().map(|network| (network.to_json(founded(&state)), "builtin", true));
    let created = state.networks().values().map(|network| {
        (Network::from_cluster(network), "custom", usage::is_used(&state, network.id))
    });
    let networks = builtin
        .chain(created)
        .filter(|(network, kind, is_used)| is_admitted(&filters, network, kind, *is_used));
    Ok(Json(networks.map(|(network, ..)| network).collect()))
}

/// Whether a network passes the filters of a list.
pub(super) fn is_admitted(filters: &Filters, network: &Network, kind: &str, is_used: bool) -> bool {
    filters.admits("id", |value| network.id.starts_with(value))
        && filters.admits("name", |value| network.name.contains(value))
        && filters.admits("driver", |value| network.driver == value)
        && filters.admits("scope", |value| network.scope == value)
        && filters.admits("type", |value| value == kind)
        && filters.admits("dangling", |value| matches!(value, "true" | "1") != is_used)
        && filters.admits_labels("label", &network.labels)
}

/// One network, with the containers on it; `verbose` adds the services.
async fn inspect(
    State(api): State<Arc<Api>>,
    Path(name): Path<String>,
    parameters: Parameters,
) -> Result<Json<Network>, ApiError> {
    let state = api.cluster.state();
    let scope = parameter(&parameters, "scope").unwrap_or_default();
    Ok(Json(match lookup::network(&state, &name)? {
        NamedNetwork::Builtin(network) => {
            let network = network.to_json(founded(&state));
            // Clients ask for a network of the swarm when they attach a service, and services may have
            // any of these.
            if scope.is_empty() { network } else { Network { scope: scope.to_owned(), ..network } }
        }
        NamedNetwork::Created(_) if !matches!(scope, "" | "swarm") => {
            return Err(ApiError::NotFound { kind: "network", name });
        }
        NamedNetwork::Created(network) => {
            let is_verbose = flag(&parameters, "verbose");
            let services = is_verbose.then(|| usage::services(&state, network));
            Network {
                containers: usage::containers(&state, network),
                services: services.unwrap_or_default(),
                ..Network::from_cluster(network)
            }
        }
    }))
}

/// Every board's own networks are as old as the cluster.
pub(super) fn founded(state: &ClusterState) -> String {
    rfc3339(state.cluster().map(|cluster| cluster.created_at).unwrap_or_default())
}

async fn create(
    State(api): State<Arc<Api>>,
    headers: HeaderMap,
    body: Body,
) -> Result<(StatusCode, Json<NetworkCreated>), ApiError> {
    let asked = request::translate(body::json(&headers, body).await?)?;
    let Wanted { spec, mut warnings, .. } = asked;
    request::check_boards(&api.cluster.state(), &spec)?;
    let id = NetworkId::from_random(u128::from_le_bytes(random()?));
    let name = spec.name.clone();
    api.cluster.change(Command::CreateNetwork { id, spec: Box::new(spec) }).await?;
    let is_settled = |state: &ClusterState| {
        state.networks().get(&id).is_none_or(|network| !network.subnets.is_empty())
    };
    if !until(&api, ADDRESSES_WAIT, is_settled).await {
        warnings.push(format!(
            "network {name} has no subnet yet, so its tasks will stay pending: recreate it with \
             `--subnet`, or remove unused networks"
        ));
    }
    let created = NetworkCreated { id: id.to_string(), warning: warnings.join("; ") };
    Ok((StatusCode::CREATED, Json(created)))
}

async fn remove(
    State(api): State<Arc<Api>>,
    Path(name): Path<String>,
) -> Result<StatusCode, ApiError> {
    let id = match lookup::network(&api.cluster.state(), &name)? {
        NamedNetwork::Created(network) => network.id,
        NamedNetwork::Builtin(network) => {
            let message =
                format!("{} is a pre-defined network and cannot be removed", network.name);
            return Err(ApiError::Refused { status: StatusCode::FORBIDDEN, message });
        }
    };
    // A service that names it keeps it; tasks without one are about to end.
    let is_decided =
        |state: &ClusterState| usage::is_named(state, id) || !usage::is_occupied(state, id);
    until(&api, TASKS_WAIT, is_decided).await;
    api.cluster.change(Command::RemoveNetwork { id }).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Removes the networks that nobody uses, but for the one that published ports lead through.
async fn prune(
    State(api): State<Arc<Api>>,
    parameters: Parameters,
) -> Result<Json<NetworksPruned>, ApiError> {
    let filters = Filters::parse(parameter(&parameters, "filters"), &PRUNE_FILTERS)?;
    let now = (api.cluster.now)();
    let until = filters.values("until").map(|value| moment("until", value, now));
    let until = until.collect::<Result<Vec<_>, _>>()?.into_iter().min();
    let state = api.cluster.state();
    let unused = state.networks().values().filter(|network| {
        !network.spec.is_ingress
            && !usage::is_used(&state, network.id)
            && until.is_none_or(|until| network.created_at < until)
            && filters.admits_labels("label", &network.spec.labels)
            && filters.admits_no_label("label!", &network.spec.labels)
    });
    let mut pruned = NetworksPruned::default();
    for network in unused {
        match api.cluster.change(Command::RemoveNetwork { id: network.id }).await {
            Ok(_) => pruned.networks_deleted.push(network.spec.name.clone()),
            // Somebody was faster, or uses it by now.
            Err(ApiError::Missing(_) | ApiError::Conflict(_)) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(Json(pruned))
}

/// Containers are on the networks of their service, all of them on the same.
async fn connect(State(api): State<Arc<Api>>, Path(name): Path<String>) -> ApiError {
    if let Err(error) = lookup::network(&api.cluster.state(), &name) {
        return error;
    }
    ApiError::Unsupported(format!(
        "service containers cannot be connected to networks individually: `docker service update \
         --network-add {name} SERVICE` attaches a service, `--network-rm` detaches it"
    ))
}

/// Waits until the state is so; says whether it is before the time is over.
async fn until(api: &Api, patience: Duration, is_so: impl Fn(&ClusterState) -> bool) -> bool {
    let mut states = api.cluster.states.clone();
    let waiting = states.wait_for(|state| is_so(state));
    tokio::time::timeout(patience, waiting).await.is_ok_and(|state| state.is_ok())
}
