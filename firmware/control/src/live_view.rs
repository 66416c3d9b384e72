//! A snapshot of the live view, and its difference from an earlier one.

pub mod viewers;

use std::{collections::BTreeMap, sync::Arc};

use serde_json::json;

/// Every object by its kind and ID, as JSON.
#[derive(Debug, Default)]
pub struct View {
    /// The cluster's time, in milliseconds.
    pub at: u64,
    pub(crate) objects: BTreeMap<String, Arc<str>>,
}

impl View {
    /// A line without changes.
    pub(crate) fn heartbeat(&self) -> String {
        format!("{}\n", json!({"at": self.at, "put": {}, "gone": []}))
    }

    /// The changes since an earlier snapshot, as a line of JSON; `None` if there are none.
    pub fn since(&self, before: &Self) -> Option<String> {
        let changed =
            self.objects.iter().filter(|(key, text)| before.objects.get(*key) != Some(text));
        let put: Vec<_> = changed.map(|(key, text)| format!("{}:{text}", json!(key))).collect();
        let removed = before.objects.keys().filter(|key| !self.objects.contains_key(*key));
        let removed: Vec<_> = removed.collect();
        let is_same = put.is_empty() && removed.is_empty();
        (!is_same).then(|| {
            let (at, put, removed) = (self.at, put.join(","), json!(removed));
            format!("{{\"at\":{at},\"put\":{{{put}}},\"gone\":{removed}}}\n")
        })
    }
}
