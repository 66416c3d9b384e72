//! `/bramble/accesses`: the computers that are no boards and may use this API.

pub(crate) mod token;

use std::{sync::Arc, time::Duration};

use axum::{
    Json,
    body::Body,
    extract::{Path, State},
    http::{HeaderMap, Method, StatusCode},
    routing::{delete, get, post},
};
use bramble_api_types::{
    access::{Bundle, NewAccess},
    json::{InvalidField, rfc3339},
};
use bramble_cluster::{Access, AccessId, Command, Digest, Version};
use bramble_peering::{
    access::{Credentials, pem},
    authority::Authority,
};
use serde_json::{Value, json};

use self::token::token_digest;
use crate::{
    api::Api,
    body,
    error::ApiError,
    leader,
    random::random,
    routes::{Answerer, Right, Routes},
};

/// The longest that an access may last: ten years.
const DAYS_MAX: u32 = 3_653;

pub(crate) fn routes() -> Routes {
    Routes::answered_by(Answerer::Leader)
        .read("/bramble/accesses", get(list))
        .change("/bramble/accesses", post(add))
        .change("/bramble/accesses/{name}", delete(withdraw))
}

/// Gives an access to the cluster, from whichever board.
pub(crate) async fn issue(
    api: &Api,
    name: &str,
    is_read_only: bool,
    days: u32,
) -> Result<Bundle, ApiError> {
    let wanted = NewAccess { name: name.to_owned(), is_read_only, days };
    let body = serde_json::to_vec(&wanted).map_err(|error| ApiError::internal(&error))?;
    let path = "/bramble/accesses";
    match leader::ask(api, Right::Change, Method::POST, path, Body::from(body)).await? {
        Some(answer) => serde_json::from_slice(&answer).map_err(|error| ApiError::internal(&error)),
        None => give(api, wanted).await,
    }
}

/// The same on the leader, which has the authority's key.
async fn give(api: &Api, wanted: NewAccess) -> Result<Bundle, ApiError> {
    let NewAccess { name, is_read_only, days } = wanted;
    if !(1..=DAYS_MAX).contains(&days) {
        let reason = format!("a client credential must be valid for 1 to {DAYS_MAX} days");
        return Err(InvalidField::new("days", reason).into());
    }
    let state = api.cluster.state();
    let cluster = state.cluster().ok_or(ApiError::Seeking)?;
    let now = (api.cluster.now)();
    let mut access = Access {
        id: AccessId::from_random(u128::from_le_bytes(random()?)),
        version: Version::default(),
        name,
        created_at: now,
        expires_at: now + Duration::from_secs(u64::from(days) * 86_400),
        is_read_only,
        key: Digest::default(),
        token: None,
    };
    bramble_cluster::validate::name("name", &access.name)?;
    let credentials = Authority::load(&cluster.authority)
        .and_then(|authority| authority.issue(cluster.id, &access, now));
    let Credentials { certificate, private_key, key } =
        credentials.map_err(|error| ApiError::internal(&error))?;
    let token = hex::encode(random::<32>()?);
    (access.key, access.token) = (key, Some(token_digest(&token)));
    api.cluster.change(Command::AddAccess(Box::new(access))).await?;
    Ok(Bundle { ca: pem(&cluster.authority.certificate), certificate, key: private_key, token })
}

async fn add(
    State(api): State<Arc<Api>>,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<Bundle>, ApiError> {
    let NewAccess { name, is_read_only, days } = body::read(body::json(&headers, body).await?)?;
    issue(&api, &name, is_read_only, days).await.map(Json)
}

async fn list(State(api): State<Arc<Api>>) -> Json<Value> {
    let now = (api.cluster.now)();
    let state = api.cluster.state();
    let accesses = state.accesses().values().map(|access| {
        json!({
            "id": access.id.to_string(),
            "name": access.name,
            "is_read_only": access.is_read_only,
            "created_at": rfc3339(access.created_at),
            "expires_at": rfc3339(access.expires_at),
            "has_expired": access.has_expired(now),
        })
    });
    Json(accesses.collect())
}

async fn withdraw(
    State(api): State<Arc<Api>>,
    Path(name): Path<String>,
) -> Result<StatusCode, ApiError> {
    let state = api.cluster.state();
    let access = state.access_by_name(&name).map(|access| access.id);
    let by_id = || name.parse().ok().filter(|id| state.accesses().contains_key(id));
    let Some(id) = access.or_else(by_id) else {
        return Err(ApiError::NotFound { kind: "client credential", name });
    };
    api.cluster.change(Command::RemoveAccess { id }).await?;
    Ok(StatusCode::NO_CONTENT)
}

#[cfg(test)]
mod tests;
