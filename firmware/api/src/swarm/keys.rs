//! `bramble cluster key --rotate`: everything that a board which was removed, lost or stolen may still know is
//! replaced at once, while all goes on.

use std::sync::Arc;

use axum::{
    body::Body,
    extract::State,
    http::{HeaderMap, StatusCode},
};
use bramble_api_types::json::InvalidField;
use bramble_cluster::{BoardKey, ClusterSpec, Command, JoinSecrets};
use serde::Deserialize;

use super::authority;
use crate::{api::Api, body, error::ApiError, random::random};

/// The cluster's next key, 64 hexadecimal digits, as `bramble.toml` has it.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct NextKey {
    key: String,
}

/// `POST /bramble/keys`
pub(super) async fn replace(
    State(api): State<Arc<Api>>,
    headers: HeaderMap,
    body: Body,
) -> Result<StatusCode, ApiError> {
    let asked: NextKey = body::read(body::json(&headers, body).await?)?;
    let mut key = [0; 32];
    hex::decode_to_slice(&asked.key, &mut key)
        .map_err(|_| InvalidField::new("Key", "expected 64 hexadecimal digits"))?;
    // First what may be refused: a board that is away may need the authorities before.
    authority::replace(&api).await?;
    let state = api.cluster.state();
    let cluster = state.cluster().ok_or(ApiError::Seeking)?;
    let spec = ClusterSpec { key: Some(BoardKey(key)), ..cluster.spec.clone() };
    api.cluster.change(Command::UpdateCluster { version: cluster.version, spec }).await?;
    let secrets = JoinSecrets { worker: random()?, manager: random()? };
    api.cluster.change(Command::RotateJoinSecrets { secrets }).await?;
    Ok(StatusCode::OK)
}
