//! `/swarm`: the cluster as one object, and how a board comes into it and out of it.

pub(crate) mod authority;

mod init;
mod join;
mod keys;
mod leave;
pub(crate) mod lock;
mod members;

use std::{
    net::{IpAddr, Ipv4Addr},
    sync::Arc,
};

use axum::{
    Json, Router,
    body::Body,
    extract::State,
    http::{HeaderMap, Method, StatusCode},
    routing::{get, post},
};
use bramble_api_types::swarm::{Swarm, SwarmSpec};
use bramble_cluster::{ClusterState, Command, Version};
use serde_json::{Value, json};

use crate::{
    api::Api,
    body,
    error::ApiError,
    forward::READ_ONLY,
    own_board,
    parameters::{Parameters, flag, version},
    random::random,
    routes::{Answerer, Routes},
};

pub(crate) fn routes() -> Routes {
    Routes::answered_by(Answerer::Leader)
        .read("/swarm", get(inspect))
        .change("/swarm/update", post(update))
        // Who only reads does not get it.
        .change("/swarm/unlockkey", get(lock::show))
        .change("/bramble/keys", post(keys::replace))
        .change(init::CLAIM, post(init::claim))
        .change(join::RECOGNISE, post(join::recognise))
        .and_by(Answerer::ThisBoard)
        .change("/swarm/init", post(init::init))
        .change("/swarm/join", post(join::join))
        .change("/swarm/leave", post(leave::leave))
        .change("/swarm/unlock", post(lock::unlock))
        .read(lock::KEPT, get(lock::kept))
}

async fn inspect(State(api): State<Arc<Api>>, headers: HeaderMap) -> Result<Json<Swarm>, ApiError> {
    let state = api.cluster.state();
    let cluster = state.cluster().ok_or(ApiError::Seeking)?;
    // Whoever has a token can make a board a member, and members may do all.
    let may_join = !headers.contains_key(READ_ONLY);
    let join_tokens = may_join.then(|| (api.cluster.tokens)(cluster));
    let tls_info = authority::present(cluster);
    Ok(Json(Swarm { join_tokens, tls_info, ..Swarm::from_cluster(cluster) }))
}

async fn update(
    State(api): State<Arc<Api>>,
    parameters: Parameters,
    headers: HeaderMap,
    body: Body,
) -> Result<StatusCode, ApiError> {
    let asked: SwarmSpec = body::read(body::json(&headers, body).await?)?;
    let locks_managers = asked.locks_managers();
    let version = version(&parameters)?;
    let state = api.cluster.state();
    let cluster = state.cluster().ok_or(ApiError::Seeking)?;
    let shown = SwarmSpec::from_cluster(&cluster.spec).rotation().unwrap_or_default();
    let is_another_wanted = asked.rotation().is_some_and(|asked| asked != shown);
    let spec = asked.into_cluster(&cluster.spec)?;
    if version != Version(0) && version != cluster.version {
        let message = format!(
            "update out of sequence: the swarm is at version {}, not {version}",
            cluster.version
        );
        return Err(ApiError::Conflict(message));
    }
    if let Some(address) = spec.shared_address
        && spec.shared_address != cluster.spec.shared_address
    {
        check_shared_address(&state, address)?;
    }
    if spec != cluster.spec {
        api.cluster.change(Command::UpdateCluster { version, spec }).await?;
    }
    let mut secrets = cluster.join_secrets.clone();
    if flag(&parameters, "rotateWorkerToken") {
        secrets.worker = random()?;
    }
    if flag(&parameters, "rotateManagerToken") {
        secrets.manager = random()?;
    }
    if secrets != cluster.join_secrets {
        api.cluster.change(Command::RotateJoinSecrets { secrets }).await?;
    }
    let is_locked = cluster.unlock_key.is_some();
    let is_new_key = flag(&parameters, "rotateManagerUnlockKey");
    lock::set(&api, cluster, (locks_managers.unwrap_or(is_locked), is_new_key)).await?;
    if is_another_wanted {
        authority::replace(&api).await?;
    }
    Ok(StatusCode::OK)
}

/// Whether boards can take turns with an address: it is of a network that they are on, and no board's own.
fn check_shared_address(state: &ClusterState, address: IpAddr) -> Result<(), ApiError> {
    let boards = || state.nodes().values().map(|node| &node.description);
    if let Some(own) = boards().find(|it| it.addresses.iter().any(|it| it.ip() == address)) {
        let message = format!("{address} is already used by node {}", own.hostname);
        return Err(ApiError::BadRequest(message + ": choose an unused address"));
    }
    if boards().flat_map(|board| &board.networks).any(|network| network.contains(address)) {
        return Ok(());
    }
    Err(ApiError::BadRequest(format!("no node is on the same subnet as {address}")))
}

/// Has the boards share an address, unless they share one already. Returns the one that they share.
///
/// # Errors
/// If there is no cluster yet, or it refuses.
pub async fn offer_shared_address(api: &Router, address: Ipv4Addr) -> Result<String, ApiError> {
    let swarm: Swarm = own_board::ask(api, Method::GET, "/swarm", Value::Null).await?;
    if let Some(shared) = swarm.spec.shared_address {
        return Ok(shared);
    }
    let spec = SwarmSpec { shared_address: Some(address.to_string()), ..swarm.spec };
    let path = format!("/swarm/update?version={}", swarm.version.index);
    let _: Value = own_board::ask(api, Method::POST, &path, json!(spec)).await?;
    Ok(address.to_string())
}

/// In Docker's words.
fn already() -> ApiError {
    ApiError::Unavailable(
        "This node is already part of a swarm. Use \"docker swarm leave\" to leave this swarm and join \
         another one."
            .to_owned(),
    )
}

#[cfg(test)]
mod tests;
