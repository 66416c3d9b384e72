//! `/networks`: what containers reach each other by. Each board has some of its own, for containers that are
//! its own; others span the cluster. A board answers for its own, and asks the leader for the rest.

mod own;
mod request;
mod shared;
mod usage;

use std::sync::Arc;

use axum::{
    Json, Router,
    body::{Body, Bytes},
    extract::{Path, State},
    http::{HeaderMap, Method, Request, StatusCode},
    routing::{delete, get, post},
};
use bramble_api_types::{
    builtin::BUILTIN,
    network::{Network, NetworkCreated, NetworksPruned},
};
use bramble_cluster::Rejection;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tower::ServiceExt;

use self::{
    request::Wanted,
    shared::{FILTERS, PRUNE_FILTERS, founded, is_admitted},
};
use crate::{
    api::Api,
    body,
    error::ApiError,
    filters::Filters,
    leader,
    membership::Standing,
    parameters::{Parameters, parameter},
    routes::{Answerer, Right, Routes},
};

pub(crate) fn routes() -> Routes {
    let routes = Routes::answered_by(Answerer::ThisBoard)
        .read("/networks", get(list))
        .read("/networks/{id}", get(inspect))
        .change("/networks/create", post(create))
        .change("/networks/prune", post(prune))
        .change("/networks/{id}", delete(remove))
        .change("/networks/{id}/connect", post(connect))
        .change("/networks/{id}/disconnect", post(disconnect));
    shared::add(routes)
}

/// Has the leader answer about the networks that span the cluster, or this board if it is the one to.
async fn ask<T: DeserializeOwned + Default>(
    api: &Arc<Api>,
    right: Right,
    method: Method,
    path: &str,
    body: &Value,
) -> Result<T, ApiError> {
    // A board in no cluster knows what there is: the networks that every board has. `docker compose up`
    // asks for a network before it creates it.
    let answers_itself = api.membership.standing() != Standing::Member
        && (&method, path) != (&Method::POST, "/create");
    let path = format!("/bramble/networks{path}");
    let body = Bytes::from(body.to_string());
    let asked = match answers_itself {
        true => None,
        false => leader::ask(api, right, method.clone(), &path, Body::from(body.clone())).await?,
    };
    let answer = match asked {
        Some(answer) => answer,
        None => {
            let mut router = Router::new();
            for route in shared::add(Routes::answered_by(Answerer::Leader)) {
                router = router.route(route.path, route.methods);
            }
            let request = Request::builder().method(method).uri(path).body(Body::from(body));
            let request = request.map_err(|error| ApiError::internal(&error))?;
            let answered = router.with_state(Arc::clone(api)).oneshot(request).await;
            let Ok(response) = answered;
            leader::success(response).await?
        }
    };
    match answer.is_empty() {
        true => Ok(T::default()),
        false => serde_json::from_slice(&answer).map_err(|error| ApiError::internal(&error)),
    }
}

/// What stands behind the `?`, as it came.
fn query(parameters: &Parameters) -> String {
    let mut query = form_urlencoded::Serializer::for_suffix(String::from("?"), 1);
    query.extend_pairs(parameters.iter()).finish()
}

async fn list(
    State(api): State<Arc<Api>>,
    parameters: Parameters,
) -> Result<Json<Vec<Network>>, ApiError> {
    let filters = Filters::parse(parameter(&parameters, "filters"), &FILTERS)?;
    let mut networks: Vec<Network> = match api.membership.standing() == Standing::Member {
        true => ask(&api, Right::Read, Method::GET, &query(&parameters), &Value::Null).await?,
        false => {
            let created = founded(&api.cluster.state());
            let builtin = BUILTIN.iter().map(|network| network.to_json(created.clone()));
            builtin.filter(|it| is_admitted(&filters, it, "builtin", true)).collect()
        }
    };
    // Services may have their board's network: whoever looks for those of the swarm finds it.
    let is_for_services = filters.values("scope").any(|scope| scope == "swarm");
    if !is_for_services && let Some(host) = networks.iter_mut().find(|it| it.name == "host") {
        "local".clone_into(&mut host.scope);
    }
    networks.retain(|network| network.name != bramble_engine::BRIDGE);
    networks.extend(own::list(&api, &filters));
    Ok(Json(networks))
}

/// One network, with the containers on it; `verbose` adds the services.
async fn inspect(
    State(api): State<Arc<Api>>,
    Path(name): Path<String>,
    parameters: Parameters,
) -> Result<Json<Network>, ApiError> {
    let is_elsewhere = matches!(parameter(&parameters, "scope"), Some("swarm" | "global"));
    if let Some(network) = own::find(&api, &name).filter(|_| !is_elsewhere) {
        return Ok(Json(own::inspect(&api, &network)));
    }
    let path = format!("/{}{}", encoded(&name), query(&parameters));
    match ask::<Network>(&api, Right::Read, Method::GET, &path, &Value::Null).await {
        Err(error) if error.status() == StatusCode::NOT_FOUND => Err(own::find(&api, &name)
            .map_or(error, |_| {
                ApiError::Missing(format!(
                    "network {name} not found in the cluster: it is local to this node, and \
                     services need a network created with `--driver overlay`"
                ))
            })),
        // Where it spans the cluster it is of no board alone; only `host` is of both kinds.
        Ok(network)
            if parameter(&parameters, "scope") == Some("local")
                && network.scope == "swarm"
                && network.name != "host" =>
        {
            Err(ApiError::Missing(format!(
                "network {name} not found among this node's local networks"
            )))
        }
        answered => answered.map(Json),
    }
}

fn encoded(name: &str) -> String {
    form_urlencoded::byte_serialize(name.as_bytes()).collect()
}

async fn create(
    State(api): State<Arc<Api>>,
    headers: HeaderMap,
    body: Body,
) -> Result<(StatusCode, Json<NetworkCreated>), ApiError> {
    let request = body::json(&headers, body).await?;
    let Wanted { spec, warnings, is_for_one_board } = request::translate(request.clone())?;
    let created = match is_for_one_board {
        true => own::create(&api, spec, warnings)?,
        false => {
            if own::find(&api, &spec.name).is_some_and(|own| own.spec.name == spec.name) {
                let message = format!("network with name {} already exists", spec.name);
                return Err(ApiError::Conflict(message));
            }
            ask(&api, Right::Change, Method::POST, "/create", &request).await?
        }
    };
    Ok((StatusCode::CREATED, Json(created)))
}

async fn remove(
    State(api): State<Arc<Api>>,
    Path(name): Path<String>,
) -> Result<StatusCode, ApiError> {
    match own::find(&api, &name) {
        Some(network) => own::remove(&api, &network)?,
        None => {
            let path = format!("/{}", encoded(&name));
            ask::<Value>(&api, Right::Change, Method::DELETE, &path, &Value::Null).await?;
        }
    }
    Ok(StatusCode::NO_CONTENT)
}

/// Removes the networks that nobody uses: this board's, and those that span the cluster.
async fn prune(
    State(api): State<Arc<Api>>,
    parameters: Parameters,
) -> Result<Json<NetworksPruned>, ApiError> {
    let filters = Filters::parse(parameter(&parameters, "filters"), &PRUNE_FILTERS)?;
    let mut pruned = own::prune(&api, &filters)?;
    if api.membership.standing() == Standing::Member {
        let path = format!("/prune{}", query(&parameters));
        let shared: NetworksPruned =
            ask(&api, Right::Change, Method::POST, &path, &Value::Null).await?;
        pruned.networks_deleted.extend(shared.networks_deleted);
    }
    Ok(Json(pruned))
}

/// A network that spans the cluster, if containers of boards' own may be on it.
async fn attachable(api: &Arc<Api>, name: &str) -> Result<own::Place, ApiError> {
    let path = format!("/{}", encoded(name));
    let network: Network = ask(api, Right::Read, Method::GET, &path, &Value::Null).await?;
    match network.attachable {
        true => Ok(own::Place { id: network.id, name: network.name, driver: network.driver }),
        false => Err(Rejection::NotAttachable { network: network.name }.into()),
    }
}

async fn connect(
    State(api): State<Arc<Api>>,
    Path(name): Path<String>,
    headers: HeaderMap,
    body: Body,
) -> Result<StatusCode, ApiError> {
    let request = body::json(&headers, body).await?;
    let is_own = own::has_container(&api, &request);
    match own::find(&api, &name) {
        Some(network) => own::connect(&api, &(&network).into(), request).await?,
        None if is_own => own::connect(&api, &attachable(&api, &name).await?, request).await?,
        None => {
            let path = format!("/{}/connect", encoded(&name));
            ask::<Value>(&api, Right::Change, Method::POST, &path, &request).await?;
        }
    }
    Ok(StatusCode::OK)
}

async fn disconnect(
    State(api): State<Arc<Api>>,
    Path(name): Path<String>,
    headers: HeaderMap,
    body: Body,
) -> Result<StatusCode, ApiError> {
    let request = body::json(&headers, body).await?;
    let is_own = own::has_container(&api, &request);
    match own::find(&api, &name) {
        Some(network) => own::disconnect(&api, &(&network).into(), request).await?,
        None if is_own => own::disconnect(&api, &attachable(&api, &name).await?, request).await?,
        None => {
            let path = format!("/{}/disconnect", encoded(&name));
            ask::<Value>(&api, Right::Change, Method::POST, &path, &request).await?;
        }
    }
    Ok(StatusCode::OK)
}

#[cfg(test)]
mod tests;
