//! `docker swarm init`: a person begins a cluster.
//!
//! A board without one founds it. Where boards have become a cluster by themselves, and nothing was made
//! of it yet, that is the one: its leader notes that a person has claimed it.

use std::sync::Arc;

use axum::{
    Json,
    body::Body,
    extract::{Path, State},
    http::HeaderMap,
};
use bramble_api_types::{
    json::{InvalidField, nullable},
    swarm::SwarmSpec,
    words::parse_word,
};
use bramble_cluster::{Availability, ClusterSpec, Command, NodeId, Role, UnlockKey, validate};
use serde::Deserialize;
use serde_json::Value;

use super::{already, members};
use crate::{
    api::Api, board::BoardError, body, error::ApiError, lookup, membership::Standing,
    random::random,
};

/// Where a board says that a person wants its cluster to be theirs.
pub(super) const CLAIM: &str = "/bramble/swarm/claims/{id}";

/// What is asked. Where to listen and where packets go, each board knows by itself.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Beginning {
    listen_addr: String,
    advertise_addr: String,
    data_path_addr: String,
    data_path_port: u32,
    #[serde(deserialize_with = "nullable")]
    default_addr_pool: Vec<String>,
    subnet_size: u8,
    force_new_cluster: bool,
    #[serde(deserialize_with = "nullable")]
    spec: SwarmSpec,
    auto_lock_managers: bool,
    availability: String,
}

impl Beginning {
    /// What is wanted of the cluster; `previous` is what it has.
    fn spec(&self, previous: &ClusterSpec) -> Result<ClusterSpec, ApiError> {
        let mut spec = self.spec.clone();
        if !self.default_addr_pool.is_empty() {
            spec.default_addr_pool = Some(self.default_addr_pool.clone());
        }
        if self.subnet_size != 0 {
            spec.subnet_size = Some(self.subnet_size);
        }
        let spec = ClusterSpec { is_by_hand: true, ..spec.into_cluster(previous)? };
        validate::cluster_spec(&spec)?;
        Ok(spec)
    }

    /// Whether the board takes tasks.
    fn availability(&self) -> Result<Availability, InvalidField> {
        parse_word("Availability", &self.availability)
    }
}

/// `POST /swarm/init`: answers with this board's node.
pub(super) async fn init(
    State(api): State<Arc<Api>>,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<String>, ApiError> {
    let request = body::json(&headers, body).await?;
    let asked: Beginning = body::read(request.clone())?;
    if asked.force_new_cluster && api.membership.standing() == Standing::Member {
        api.membership.go_on_alone().await?;
        members::settle(&api).await;
        return Ok(Json(api.cluster.node.to_string()));
    }
    tracing::debug!(
        listen = asked.listen_addr,
        advertise = asked.advertise_addr,
        data = asked.data_path_addr,
        port = asked.data_path_port,
        "ignoring the requested addresses: nodes detect their addresses and use fixed ports"
    );
    let (spec, availability) = (asked.spec(&ClusterSpec::default())?, asked.availability()?);
    let founded = match api.membership.standing() {
        Standing::Member => Err(BoardError::InUse(String::new())),
        Standing::Apart | Standing::Seeking => api.membership.found(spec, availability).await,
    };
    match founded {
        Ok(()) => {}
        // It may have become a member meanwhile.
        Err(BoardError::InUse(_)) => claim_for(&api, &request).await?,
        Err(error) => return Err(error.into()),
    }
    members::settle(&api).await;
    if asked.auto_lock_managers || asked.spec.locks_managers() == Some(true) {
        let key = Some(UnlockKey(random()?));
        api.cluster.change(Command::SetUnlockKey { key }).await?;
    }
    Ok(Json(api.cluster.node.to_string()))
}

/// Makes the cluster that this board is in a person's own.
pub(super) async fn claim_for(api: &Api, request: &Value) -> Result<(), ApiError> {
    let node = api.cluster.node;
    match members::ask(api, CLAIM, request).await? {
        Some(_) => Ok(()),
        None => claim_by(api, node, body::read(request.clone())?).await,
    }
}

/// `POST /bramble/swarm/claims/{id}`
pub(super) async fn claim(
    State(api): State<Arc<Api>>,
    Path(id): Path<String>,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<()>, ApiError> {
    let node = lookup::node(&api.cluster.state(), &id)?.id;
    let asked = body::read(body::json(&headers, body).await?)?;
    claim_by(&api, node, asked).await.map(Json)
}

async fn claim_by(api: &Api, node: NodeId, asked: Beginning) -> Result<(), ApiError> {
    let state = api.cluster.state();
    let cluster = state.cluster().ok_or(ApiError::Seeking)?;
    if state.is_used() {
        return Err(already());
    }
    let spec = asked.spec(&ClusterSpec::default())?;
    // The boards' own choice, which no person knows of yet, stays.
    let spec = ClusterSpec { shared_address: cluster.spec.shared_address, ..spec };
    api.cluster.change(Command::UpdateCluster { version: cluster.version, spec }).await?;
    let availability = asked.availability()?;
    members::pin(api, &state, node, Role::Manager, availability).await?;
    tracing::info!(
        cluster = %cluster.id, boards = state.nodes().len(),
        "`docker swarm init`: using the cluster that these nodes already formed automatically"
    );
    Ok(())
}
