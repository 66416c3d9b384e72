//! Map deltas, which update nodes without resending everything.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// The difference between two maps.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delta<K: Ord, V> {
    /// Added and changed entries.
    pub put: BTreeMap<K, V>,
    /// Removed keys.
    #[serde(rename = "gone")]
    pub removed: BTreeSet<K>,
}

impl<K: Ord, V> Default for Delta<K, V> {
    fn default() -> Self {
        Self { put: BTreeMap::new(), removed: BTreeSet::new() }
    }
}

impl<K: Ord + Clone, V: Clone + PartialEq> Delta<K, V> {
    /// Computes the delta between two maps.
    pub fn between(before: &BTreeMap<K, V>, after: &BTreeMap<K, V>) -> Self {
        let put = after.iter().filter(|(key, value)| before.get(key) != Some(value));
        let removed = before.keys().filter(|key| !after.contains_key(key));
        Self {
            put: put.map(|(key, value)| (key.clone(), value.clone())).collect(),
            removed: removed.cloned().collect(),
        }
    }

    /// Applies the delta in place.
    pub fn apply(&self, list: &mut BTreeMap<K, V>) {
        list.retain(|key, _| !self.removed.contains(key));
        list.extend(self.put.iter().map(|(key, value)| (key.clone(), value.clone())));
    }
}
