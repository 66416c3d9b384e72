//! The values of stacks that read-only credentials must not see.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::{Arc, Mutex, PoisonError},
};

use bramble_api_types::stack::StackSpec;
use bramble_catalog::ID_LABEL;
use bramble_cluster::{ClusterState, STACK_LABEL, Stack};
use serde::{Deserialize, Serialize, de::IgnoredAny};

/// The confidential values of a cluster. Nodes exchange it as JSON.
#[derive(Debug, Serialize, Deserialize)]
pub struct Confidential {
    /// Every stack that has services.
    pub(crate) stacks: BTreeMap<String, StackValues>,
    /// Whether it has the passwords of every task.
    pub(crate) is_complete: bool,
}

/// The confidential values of one stack.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct StackValues {
    /// The passwords of all stored revisions, also in their form for URLs.
    pub(crate) passwords: BTreeSet<String>,
    /// The configs that a `configs` key declares, as opposed to mounted files. `None` for a stack
    /// of `docker stack deploy`, which has no mounted files.
    declared_configs: Option<BTreeSet<String>>,
    /// Whether a service came from a store.
    is_application: bool,
    /// Whether the current revision has the record that names an application's passwords.
    has_record: bool,
}

/// The values of each stored stack, because reading them parses every revision.
#[derive(Default)]
pub(crate) struct Cache(Mutex<BTreeMap<String, CacheEntry>>);

struct CacheEntry {
    stack: Arc<Stack>,
    values: StackValues,
}

impl Confidential {
    /// Reads them from a state. Blocks.
    pub(crate) fn read(state: &ClusterState, cache: &Cache) -> Self {
        let mut stacks: BTreeMap<String, StackValues> = BTreeMap::new();
        for service in state.services().values() {
            let Some(name) = service.spec.stack() else { continue };
            let values = stacks.entry(name.to_owned()).or_insert_with(|| cache.get(state, name));
            values.is_application |= service.spec.labels.contains_key(ID_LABEL);
        }
        cache.evict_removed(state);
        // The tasks of a removed stack outlive its revisions.
        let has_orphans = state.tasks().values().any(|task| {
            let stack = task.spec.container.labels.get(STACK_LABEL);
            stack.is_some_and(|name| !stacks.contains_key(name))
                && state.service(task.service).is_none()
        });
        let is_complete = !has_orphans && stacks.values().all(StackValues::has_all_passwords);
        Self { stacks, is_complete }
    }

    /// The passwords of all stacks.
    pub(crate) fn passwords(&self) -> impl Iterator<Item = &String> {
        self.stacks.values().flat_map(|stack| &stack.passwords)
    }
}

impl StackValues {
    pub(crate) const fn has_all_passwords(&self) -> bool {
        self.has_record || !self.is_application
    }

    pub(crate) fn shows_config(&self, name: &str) -> bool {
        self.declared_configs.as_ref().is_none_or(|declared| declared.contains(name))
    }

    fn read(stack: &Stack) -> Self {
        let mut values = Self::default();
        let mut declared = BTreeSet::new();
        for revision in &stack.revisions {
            // A revision that was too large to store is empty.
            let spec: StackSpec = serde_json::from_slice(&revision.content).unwrap_or_default();
            values.has_record = bramble_catalog::origin(&spec.sources).is_some();
            for password in bramble_catalog::passwords(&spec.sources).into_values() {
                values.passwords.insert(percent_encode(&password));
                values.passwords.insert(password);
            }
            let has_sources = !spec.sources.compose.is_empty() || !spec.sources.files.is_empty();
            if !has_sources || !names_mounted_files(&revision.content) {
                // Any config may be a mounted file.
                declared.clear();
                continue;
            }
            declared.extend(spec.configs.into_iter().map(|config| config.name));
            for mounted in spec.tree.entries.values().filter_map(|entry| entry.config.as_ref()) {
                declared.remove(mounted);
            }
        }
        Self { declared_configs: Some(declared), ..values }
    }
}

impl Cache {
    fn get(&self, state: &ClusterState, name: &str) -> StackValues {
        let Some(stack) = state.stacks().get(name) else { return StackValues::default() };
        let mut entries = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        // Every change replaces the `Arc`.
        if let Some(entry) = entries.get(name).filter(|entry| Arc::ptr_eq(&entry.stack, stack)) {
            return entry.values.clone();
        }
        let values = StackValues::read(stack);
        let entry = CacheEntry { stack: Arc::clone(stack), values: values.clone() };
        entries.insert(name.to_owned(), entry);
        values
    }

    fn evict_removed(&self, state: &ClusterState) {
        let mut entries = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        entries.retain(|name, _| state.stacks().contains_key(name));
    }
}

impl fmt::Debug for StackValues {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("StackValues").finish_non_exhaustive()
    }
}

impl fmt::Debug for Cache {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Cache").finish_non_exhaustive()
    }
}

/// Whether a stored revision says which of its configs are mounted files. Early releases did not.
fn names_mounted_files(content: &[u8]) -> bool {
    let keys = serde_json::from_slice::<BTreeMap<String, IgnoredAny>>(content);
    keys.is_ok_and(|keys| keys.contains_key("Tree"))
}

/// Sorts passwords so that none is replaced before another that contains it.
pub(crate) fn longest_first<'a>(passwords: impl Iterator<Item = &'a String>) -> Vec<&'a str> {
    let mut sorted: Vec<&str> = passwords.map(String::as_str).collect();
    sorted.sort_by_key(|password| Reverse(password.len()));
    sorted
}

/// A password as the catalogue writes it into a URL.
fn percent_encode(password: &str) -> String {
    let mut encoded = String::new();
    for byte in password.bytes() {
        if byte.is_ascii_alphanumeric() || b"-._".contains(&byte) {
            encoded.push(char::from(byte));
        } else {
            encoded.push('%');
            encoded.push_str(&hex::encode_upper([byte]));
        }
    }
    encoded
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_revision_with_a_tree_names_its_mounted_files() {
        assert!(names_mounted_files(&serde_json::to_vec(&StackSpec::default()).unwrap()));
        assert!(!names_mounted_files(br#"{"Configs": [], "Sources": {"Compose": "services:"}}"#));
    }
}
