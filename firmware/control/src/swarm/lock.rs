//! Autolock: a manager needs the unlock key whenever it starts.

use std::time::{Duration, Instant};

use base64::{Engine, engine::general_purpose::STANDARD_NO_PAD};
use bramble_api_types::json::nullable;
use bramble_cluster::{Cluster, Command, UnlockKey, Version};
use hyper::StatusCode;
use serde::{Deserialize, Serialize};

use crate::{Control, ControlError, peer::ask_others, random::random};

/// The prefix of every unlock key.
const PREFIX: &str = "SWMKEY-1-";

/// The route of a manager's lock status.
pub const STATUS_PATH: &str = "/bramble/swarm/lock";
/// How long managers may take to store a new key.
const STORE_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The state of a manager's lock.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct LockStatus {
    /// The version of its state.
    version: Version,
    /// Whether its log is encrypted with the key of that version.
    is_kept: bool,
}

/// The unlock key in Docker's format.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Key {
    /// Empty if there is none.
    #[serde(deserialize_with = "nullable")]
    unlock_key: String,
}

/// The current unlock key.
pub fn key(control: &Control) -> Result<Key, ControlError> {
    let state = control.cluster.state();
    let cluster = state.cluster().ok_or(ControlError::Discovering)?;
    let unlock_key = cluster.unlock_key.as_ref().map(write).unwrap_or_default();
    Ok(Key { unlock_key })
}

/// Unlocks this manager.
pub async fn unlock(control: &Control, provided: &Key) -> Result<(), ControlError> {
    if !control.membership.is_locked() {
        return Err(ControlError::Conflict("swarm is not locked".to_owned()));
    }
    let key = read(&provided.unlock_key);
    let key = key.ok_or_else(|| ControlError::BadRequest("invalid key string".to_owned()))?;
    match control.membership.unlock(key).await? {
        true => Ok(()),
        false => {
            let message = "swarm could not be unlocked: invalid key provided".to_owned();
            Err(ControlError::Refused { status: StatusCode::UNAUTHORIZED, message })
        }
    }
}

/// Enables, disables or rotates the unlock key. Running managers stay unlocked.
pub async fn set(
    control: &Control,
    cluster: &Cluster,
    (is_enabled, is_new): (bool, bool),
) -> Result<(), ControlError> {
    let is_unchanged = is_enabled == cluster.unlock_key.is_some() && !(is_enabled && is_new);
    if is_unchanged {
        return Ok(());
    }
    let key = if is_enabled { Some(UnlockKey(random()?)) } else { None };
    let is_rotation = key.is_some() && cluster.unlock_key.is_some();
    control.cluster.change(Command::SetUnlockKey { key }).await?;
    // A user who gets a new key discards the previous one.
    if is_rotation { until_stored(control).await } else { Ok(()) }
}

/// The state of this manager's lock.
pub fn status(control: &Control) -> LockStatus {
    // Read the version first: the lock may be newer than it, but never older.
    let version = control.cluster.state().version();
    LockStatus { version, is_kept: control.membership.is_unlock_key_stored() }
}

/// Waits until a quorum of managers has stored the key.
async fn until_stored(control: &Control) -> Result<(), ControlError> {
    let (version, started) = (control.cluster.state().version(), Instant::now());
    while started.elapsed() < STORE_TIMEOUT {
        let voters = control.cluster.leadership.borrow().voters.clone();
        let others = ask_others::<LockStatus>(control, STATUS_PATH).await;
        let has_key = |status: &LockStatus| status.is_kept && status.version >= version;
        let mut count =
            usize::from(voters.contains(&control.cluster.node) && has_key(&status(control)));
        for answer in others {
            // Only a confirmation counts towards the quorum.
            count += usize::from(
                voters.contains(&answer.node) && answer.result.as_ref().is_ok_and(has_key),
            );
        }
        if count > voters.len() / 2 {
            return Ok(());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Err(ControlError::Unavailable(
        "too few managers have stored the new unlock key yet: `docker swarm unlock-key` shows it; \
         keep the previous key until all managers are reachable"
            .to_owned(),
    ))
}

fn write(key: &UnlockKey) -> String {
    format!("{PREFIX}{}", STANDARD_NO_PAD.encode(key.0))
}

/// Parses an unlock key in Docker's format.
pub fn read(text: &str) -> Option<UnlockKey> {
    let bytes = STANDARD_NO_PAD.decode(text.trim().strip_prefix(PREFIX)?).ok()?;
    bytes.try_into().ok().map(UnlockKey)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unlock_keys_use_the_docker_format() {
        let key = UnlockKey([7; 32]);
        let text = write(&key);
        assert_eq!(text, "SWMKEY-1-BwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwc");
        assert_eq!(read(&format!(" {text}\n")), Some(key));
        for wrong in ["", "SWMKEY-1-", "SWMKEY-1-BwcH", &text[1..], "BwcHBwcH"] {
            assert_eq!(read(wrong), None, "{wrong}");
        }
    }
}
