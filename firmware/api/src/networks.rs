//! `/networks`, and `/bramble/networks`, through which nodes reach the cluster networks on the leader.

use std::sync::Arc;

use axum::{
    Json,
    extract::{Path, State},
    http::StatusCode,
    routing::{delete, get, post},
};
use bramble_api_types::renumbering::{Renumbering, RenumberingRequest};
use bramble_api_types::{
    network::{Network, NetworkCreated, NetworksPruned, NewNetwork},
    submitted::Submitted,
};
use bramble_control::stacks::renumbering;
use bramble_control::{
    Control,
    containers::compose,
    lookup,
    networks::{self, Connection, cluster},
};

use crate::{
    body::JsonBody,
    error::ApiError,
    parameters::Parameters,
    routes::{Routes, Target},
};

const FILTERS: [&str; 7] = ["id", "name", "driver", "scope", "type", "label", "dangling"];
const PRUNE_FILTERS: [&str; 3] = ["label", "label!", "until"];

/// Which networks a route covers.
#[derive(Clone, Copy)]
enum Scope {
    All,
    Cluster,
}

pub(crate) fn routes() -> Routes {
    use Scope::{All, Cluster};
    Routes::on(Target::Local)
        .read("/networks", get(|state, query| list(All, state, query)))
        .read("/networks/{id}", get(|state, id, query| inspect(All, state, id, query)))
        .change("/networks/create", post(|state, body| create(All, state, body)))
        .change("/networks/prune", post(|state, query| prune(All, state, query)))
        .change("/networks/{id}", delete(|state, id| remove(All, state, id)))
        .change("/networks/{id}/connect", post(connect))
        .change("/networks/{id}/disconnect", post(disconnect))
        .and_on(Target::Leader)
        .read("/bramble/networks", get(|state, query| list(Cluster, state, query)))
        .read("/bramble/networks/{id}", get(|state, id, query| inspect(Cluster, state, id, query)))
        .change("/bramble/networks/create", post(|state, body| create(Cluster, state, body)))
        .change("/bramble/networks/prune", post(|state, query| prune(Cluster, state, query)))
        .change("/bramble/networks/{id}", delete(|state, id| remove(Cluster, state, id)))
        .change("/bramble/networks/{id}/connect", post(connect_task))
        .change("/bramble/networks/{id}/disconnect", post(connect_task))
        .change("/bramble/renumbering", post(renumber))
}

/// `POST /bramble/renumbering[?dry-run=1]`
async fn renumber(
    State(control): State<Arc<Control>>,
    parameters: Parameters,
    JsonBody(request): JsonBody<RenumberingRequest>,
) -> Result<Json<Renumbering>, ApiError> {
    Ok(Json(renumbering::renumber(&control, request, parameters.flag("dry-run")).await?))
}

async fn list(
    scope: Scope,
    State(control): State<Arc<Control>>,
    parameters: Parameters,
) -> Result<Json<Vec<Network>>, ApiError> {
    let filters = parameters.filters(&FILTERS)?;
    Ok(Json(match scope {
        Scope::All => networks::list(&control, &filters).await?,
        Scope::Cluster => cluster::list(&control, &filters)?,
    }))
}

async fn inspect(
    scope: Scope,
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
    parameters: Parameters,
) -> Result<Json<Network>, ApiError> {
    let scope_filter = parameters.text("scope");
    let is_verbose = parameters.flag("verbose");
    Ok(Json(match scope {
        Scope::All => networks::inspect(&control, &name, scope_filter, is_verbose).await?,
        Scope::Cluster => cluster::inspect(&control, &name, scope_filter, is_verbose)?,
    }))
}

async fn create(
    scope: Scope,
    State(control): State<Arc<Control>>,
    JsonBody(network): JsonBody<Submitted<NewNetwork>>,
) -> Result<(StatusCode, Json<NetworkCreated>), ApiError> {
    compose::refuse_stack_name(&control, &network.value.labels)?;
    let created = match scope {
        Scope::All => networks::create(&control, network).await?,
        Scope::Cluster => cluster::create(&control, network).await?,
    };
    Ok((StatusCode::CREATED, Json(created)))
}

async fn remove(
    scope: Scope,
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
) -> Result<StatusCode, ApiError> {
    match scope {
        Scope::All => networks::remove(&control, &name).await?,
        Scope::Cluster => cluster::remove(&control, &name).await?,
    }
    Ok(StatusCode::NO_CONTENT)
}

async fn prune(
    scope: Scope,
    State(control): State<Arc<Control>>,
    parameters: Parameters,
) -> Result<Json<NetworksPruned>, ApiError> {
    let filters = parameters.filters(&PRUNE_FILTERS)?;
    Ok(Json(match scope {
        Scope::All => networks::prune(&control, &filters).await?,
        Scope::Cluster => cluster::prune(&control, &filters).await?,
    }))
}

async fn connect(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
    JsonBody(request): JsonBody<Connection>,
) -> Result<(), ApiError> {
    Ok(networks::connect(&control, &name, request).await?)
}

async fn disconnect(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
    JsonBody(request): JsonBody<Connection>,
) -> Result<(), ApiError> {
    Ok(networks::disconnect(&control, &name, request).await?)
}

async fn connect_task(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
) -> Result<(), ApiError> {
    lookup::network(&control.cluster.state(), &name)?;
    Err(cluster::refuse_connection(&name).into())
}

#[cfg(test)]
mod tests;
