//! Autolock: `docker swarm unlock-key` and `unlock`. The cluster's owner is asked for a key whenever a manager
//! starts.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use axum::{
    Json,
    body::Body,
    extract::State,
    http::{HeaderMap, StatusCode},
};
use base64::{Engine, engine::general_purpose::STANDARD_NO_PAD};
use bramble_api_types::json::nullable;
use bramble_cluster::{Cluster, Command, UnlockKey, Version};
use serde::{Deserialize, Serialize};

use crate::{api::Api, body, error::ApiError, others::ask_all, random::random};

/// What every unlock key begins with.
const PREFIX: &str = "SWMKEY-1-";

/// Where a manager says with which key its log is locked.
pub(super) const KEPT: &str = "/bramble/swarm/lock";
/// How long managers have to write down another key, each a small file.
const PATIENCE: Duration = Duration::from_secs(10);
/// Between two questions to them.
const ASK_AGAIN: Duration = Duration::from_millis(50);

/// What a manager says of its lock.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Kept {
    /// Up to which change it knows the cluster.
    version: Version,
    /// Whether its log is locked with the key of then.
    is_kept: bool,
}

/// The unlock key, as people keep it.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Key {
    /// Empty if there is none.
    #[serde(deserialize_with = "nullable")]
    unlock_key: String,
}

/// `GET /swarm/unlockkey`
pub(super) async fn show(State(api): State<Arc<Api>>) -> Result<Json<Key>, ApiError> {
    let state = api.cluster.state();
    let cluster = state.cluster().ok_or(ApiError::Seeking)?;
    let unlock_key = cluster.unlock_key.as_ref().map(write).unwrap_or_default();
    Ok(Json(Key { unlock_key }))
}

/// `POST /swarm/unlock`
pub(super) async fn unlock(
    State(api): State<Arc<Api>>,
    headers: HeaderMap,
    body: Body,
) -> Result<StatusCode, ApiError> {
    if !api.membership.is_locked() {
        return Err(ApiError::Conflict("swarm is not locked".to_owned()));
    }
    let asked: Key = body::read(body::json(&headers, body).await?)?;
    let key = read(&asked.unlock_key);
    let key = key.ok_or_else(|| ApiError::BadRequest("invalid key string".to_owned()))?;
    match api.membership.unlock(key).await? {
        true => Ok(StatusCode::OK),
        false => {
            let message = "swarm could not be unlocked: invalid key provided".to_owned();
            Err(ApiError::Refused { status: StatusCode::UNAUTHORIZED, message })
        }
    }
}

/// Has managers ask for a key when they start, or for none. Those that run go on.
pub(super) async fn set(
    api: &Api,
    cluster: &Cluster,
    (is_wanted, is_new): (bool, bool),
) -> Result<(), ApiError> {
    let has_right_one = is_wanted == cluster.unlock_key.is_some() && !(is_wanted && is_new);
    if has_right_one {
        return Ok(());
    }
    let key = if is_wanted { Some(UnlockKey(random()?)) } else { None };
    let is_another = key.is_some() && cluster.unlock_key.is_some();
    api.cluster.change(Command::SetUnlockKey { key }).await?;
    // Whoever has another key throws the former one away.
    if is_another { until_kept(api).await } else { Ok(()) }
}

/// `GET /bramble/swarm/lock`
pub(super) async fn kept(State(api): State<Arc<Api>>) -> Json<Kept> {
    Json(own(&api))
}

fn own(api: &Api) -> Kept {
    // The version first: what is known later may be more, and is never less.
    let version = api.cluster.state().version();
    Kept { version, is_kept: api.membership.has_its_lock() }
}

/// Waits until so many managers have written the key down that they are a quorum, whatever happens to all.
async fn until_kept(api: &Api) -> Result<(), ApiError> {
    let (version, began) = (api.cluster.state().version(), Instant::now());
    while began.elapsed() < PATIENCE {
        let voters = api.cluster.leadership.borrow().voters.clone();
        let others = ask_all::<Kept>(api, KEPT).await;
        let told = others.into_iter().chain([(api.cluster.node, own(api))]);
        let has_key = |it: &Kept| it.is_kept && it.version >= version;
        let count = told.filter(|(node, it)| voters.contains(node) && has_key(it)).count();
        if count > voters.len() / 2 {
            return Ok(());
        }
        tokio::time::sleep(ASK_AGAIN).await;
    }
    Err(ApiError::Unavailable(
        "too few managers have stored the new unlock key yet: `docker swarm unlock-key` shows it; \
         keep the previous key until all managers are reachable"
            .to_owned(),
    ))
}

/// Refuses what a manager cannot answer before it is unlocked. In Docker's words.
pub(crate) fn check(api: &Api) -> Result<(), ApiError> {
    match api.membership.is_locked() {
        false => Ok(()),
        true => Err(ApiError::Unavailable(
            "Swarm is encrypted and needs to be unlocked before it can be used. Please use \"docker \
             swarm unlock\" to unlock it."
                .to_owned(),
        )),
    }
}

fn write(key: &UnlockKey) -> String {
    format!("{PREFIX}{}", STANDARD_NO_PAD.encode(key.0))
}

fn read(text: &str) -> Option<UnlockKey> {
    let bytes = STANDARD_NO_PAD.decode(text.trim().strip_prefix(PREFIX)?).ok()?;
    bytes.try_into().ok().map(UnlockKey)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_written_as_dockers_are() {
        let key = UnlockKey([7; 32]);
        let text = write(&key);
        assert_eq!(text, "SWMKEY-1-BwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwc");
        assert_eq!(read(&format!(" {text}\n")), Some(key));
        for wrong in ["", "SWMKEY-1-", "SWMKEY-1-BwcH", &text[1..], "BwcHBwcH"] {
            assert_eq!(read(wrong), None, "{wrong}");
        }
    }
}
