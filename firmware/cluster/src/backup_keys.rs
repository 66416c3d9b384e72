//! The recovery keys of volume and stack backups. Nodes receive them in the network map, so that
//! they can back up without a leader.

use std::{fmt, sync::Arc};

use serde::{Deserialize, Serialize};

use crate::{ClusterBackup, ClusterState, Rejection};

/// Bounds the network map, and the keys that a node tries on a repository.
const KEYS_MAX: usize = 64;

/// The canonical text of a recovery key. `Debug` does not show it.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct BackupKey(pub String);

/// The keys that a cluster knows. None is ever forgotten, because a backup may need it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupKeys {
    /// The key of new backups; `None` if they are not encrypted.
    pub current: Option<BackupKey>,
    /// The keys that are only used for reading, newest first.
    pub others: Vec<BackupKey>,
}

impl BackupKeys {
    /// All keys, the current one first.
    pub fn all(&self) -> impl Iterator<Item = &BackupKey> {
        self.current.iter().chain(&self.others)
    }

    pub(crate) fn set_current(&mut self, key: Option<&BackupKey>) -> Result<(), Rejection> {
        key.map_or(Ok(()), |key| self.add(key))?;
        self.others = self.all().filter(|known| Some(*known) != key).cloned().collect();
        self.current = key.cloned();
        Ok(())
    }

    pub(crate) fn add(&mut self, key: &BackupKey) -> Result<(), Rejection> {
        if self.contains(key) {
            return Ok(());
        }
        if self.all().count() >= KEYS_MAX {
            return Err(Rejection::over_limit("recovery keys", KEYS_MAX));
        }
        self.others.insert(0, key.clone());
        Ok(())
    }

    /// These keys and those of a cluster backup, whose current key applies if there is none here.
    pub(crate) fn merged(&self, restored: &Self) -> Self {
        let current = self.current.as_ref().or(restored.current.as_ref()).cloned();
        let added = restored.all().filter(|key| !self.contains(key));
        let others = self.all().chain(added).filter(|key| Some(*key) != current.as_ref());
        let others = others.cloned().collect();
        Self { current, others }
    }

    fn contains(&self, key: &BackupKey) -> bool {
        self.all().any(|known| known == key)
    }
}

impl ClusterState {
    /// The keys of volume and stack backups.
    pub fn backup_keys(&self) -> &BackupKeys {
        static NONE: BackupKeys = BackupKeys { current: None, others: Vec::new() };
        self.protection().map_or(&NONE, |protection| &protection.keys)
    }
}

impl ClusterBackup {
    /// Adds the keys, which [`ClusterState::backup`] leaves out because the API returns its result.
    pub fn set_backup_keys(&mut self, keys: BackupKeys) {
        Arc::make_mut(self.content.protection.get_or_insert_default()).keys = keys;
    }
}

impl fmt::Debug for BackupKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("BackupKey(..)")
    }
}

#[cfg(test)]
mod tests {
    use super::{BackupKey, BackupKeys};
    use crate::{NetworkMap, NetworkMapChange, format};

    fn key(text: &str) -> BackupKey {
        BackupKey(text.to_owned())
    }

    #[test]
    fn every_key_stays_known_once_and_only_the_chosen_one_encrypts() {
        let mut keys = BackupKeys::default();
        keys.add(&key("old")).unwrap();
        assert_eq!(keys.current, None);
        for text in ["first", "second", "first", "first"] {
            keys.set_current(Some(&key(text))).unwrap();
            keys.add(&key(text)).unwrap();
            assert_eq!(keys.current, Some(key(text)));
        }
        keys.set_current(None).unwrap();
        let others = ["first", "second", "old"].map(key).to_vec();
        assert_eq!(keys, BackupKeys { current: None, others });
        assert!(!format!("{keys:?}").contains("first"));
    }

    #[test]
    fn a_change_of_the_keys_reaches_the_nodes() {
        let before = NetworkMap::default();
        let backup_keys = BackupKeys { current: Some(key("new")), others: vec![key("old")] };
        let after = NetworkMap { backup_keys, ..NetworkMap::default() };
        let sent = format::encode(&after.change_from(Some(&before)));
        let change: NetworkMapChange = format::decode(&sent).unwrap();
        assert_eq!(before.changed(&change), Some(after));
    }
}
