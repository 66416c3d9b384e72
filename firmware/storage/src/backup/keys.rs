//! The keys with which this node writes and reads backups.
//!
//! They come from the network map and never reach the node's disk. The node records only whether it
//! needs one, so that it writes nothing unencrypted between a boot and the leader's first map.

use std::sync::Arc;

use bramble_cluster::{BackupKeys, NetworkMap};
use bramble_snapshots::Keys;

use super::{
    context::Backups,
    error::{BackupError, Result},
    state::BackupState,
};

impl Backups {
    /// The passwords for writing. Fails if the cluster may have a key that this node lacks.
    pub(super) async fn keys(&self) -> Result<Keys> {
        if self.cluster.is_standalone() {
            return Ok(Keys::default());
        }
        let map = self.cluster.map();
        Ok(passwords(&self.state.known_keys(&map).await?))
    }

    /// The passwords for reading, as far as this node has them.
    pub(super) async fn reading_keys(&self) -> Keys {
        passwords(&self.cluster.map().backup_keys)
    }
}

impl BackupState {
    /// The keys in a map, unless it lacks them only because no leader has sent it.
    pub async fn known_keys(self: &Arc<Self>, map: &NetworkMap) -> Result<BackupKeys> {
        self.record_encryption(map).await;
        if !is_from_leader(map) && self.saved().needs_key {
            return Err(BackupError::Unavailable(
                "this node has not received the key for encrypted backups since it started: wait \
                 until it reaches a leader"
                    .to_owned(),
            ));
        }
        Ok(map.backup_keys.clone())
    }

    /// Records for the next boot whether the cluster encrypts its backups.
    pub async fn record_encryption(self: &Arc<Self>, map: &NetworkMap) {
        if is_from_leader(map) {
            self.update(|saved| saved.needs_key = map.backup_keys.current.is_some()).await;
        }
    }
}

/// Neither a node's initial map nor that of a cold start has a term.
const fn is_from_leader(map: &NetworkMap) -> bool {
    map.generation.term > 0
}

fn passwords(keys: &BackupKeys) -> Keys {
    Keys {
        current: keys.current.as_ref().map(|key| key.0.clone()),
        others: keys.others.iter().map(|key| key.0.clone()).collect(),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use bramble_cluster::{BackupKey, BackupKeys, Generation, NetworkMap};

    use super::BackupState;

    fn leader_map(key: Option<&str>) -> NetworkMap {
        let current = key.map(|text| BackupKey(text.to_owned()));
        NetworkMap {
            generation: Generation { term: 1, ..Generation::default() },
            backup_keys: BackupKeys { current, others: Vec::new() },
            ..NetworkMap::default()
        }
    }

    #[tokio::test]
    async fn a_node_that_boots_without_a_leader_backs_up_only_if_it_needs_no_key() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("backups.json");
        let boot = || BackupState::open(directory.path());
        let initial = NetworkMap::default();
        assert_eq!(boot().known_keys(&initial).await, Ok(BackupKeys::default()));

        let encrypting = leader_map(Some("sesame"));
        assert_eq!(boot().known_keys(&encrypting).await.unwrap(), encrypting.backup_keys);
        assert!(boot().known_keys(&initial).await.is_err());
        assert!(!fs::read_to_string(&file).unwrap().contains("sesame"));

        boot().record_encryption(&leader_map(None)).await;
        assert_eq!(boot().known_keys(&initial).await, Ok(BackupKeys::default()));

        fs::write(&file, "damaged").unwrap();
        assert!(boot().known_keys(&initial).await.is_err());
    }
}
