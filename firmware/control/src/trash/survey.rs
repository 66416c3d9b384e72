//! Asks every node for its items, and groups them into entries.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use bramble_api_types::{
    json::rfc3339,
    trash::{TrashCause, TrashEntry, TrashItem, describe_unlisted},
};
use bramble_cluster::{ClusterState, NodeId, STACK_LABEL};
use bramble_planner::trash::{displaced_volumes, operation_of};
use bramble_storage::{
    backup::NodeTrash,
    trash::{Place, Record, VOLUME_PREFIX},
};
use futures_util::FutureExt;
use hyper::StatusCode;

use super::jobs;
use crate::{
    Control, ControlError, backups, lookup,
    peer::{self, Call, NodeAnswer},
};

const TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct Survey {
    /// Newest first.
    pub(super) entries: Vec<Entry>,
    /// Why there may be more.
    pub(super) warnings: Vec<String>,
}

pub(super) struct Entry {
    pub(super) id: String,
    /// Never empty.
    pub(super) items: Vec<Item>,
}

pub(super) struct Item {
    pub(super) node: NodeId,
    hostname: String,
    pub(super) record: Record,
}

impl Survey {
    /// Does not wait for the sizes of new items.
    pub(super) async fn take(control: &Arc<Control>) -> Self {
        Self::ask(control, false, TIMEOUT).await
    }

    pub(super) async fn with_sizes(control: &Arc<Control>) -> Self {
        Self::ask(control, true, TIMEOUT).await
    }

    pub(super) async fn ask(control: &Arc<Control>, measures: bool, limit: Duration) -> Self {
        let call = Call::get(format!("{}?sizes={measures}", jobs::ROUTE));
        let own = async { Ok(backups::local(control).list_trash(measures).await?) }.boxed();
        let answers = peer::ask_all(control, &call, own, limit).await;
        let mut items = BTreeMap::<String, Vec<Item>>::new();
        let mut warnings = Vec::new();
        for NodeAnswer { node, hostname, result } in answers {
            let NodeTrash { records, errors } = match result {
                Ok(trash) => trash,
                // An earlier release has no trash.
                Err(error) if error.status() == StatusCode::NOT_FOUND => continue,
                Err(error) => NodeTrash { records: Vec::new(), errors: vec![error.to_string()] },
            };
            let warn = |error| format!("the trash of {hostname} may have more: {error}");
            warnings.extend(errors.iter().map(warn));
            for mut record in records {
                name_found_volume(control, &mut record);
                let entry = items.entry(record.entry().to_owned()).or_default();
                entry.push(Item { node, hostname: hostname.clone(), record });
            }
        }
        for volume in control.node.network_map().volumes.values() {
            if volume.replication.is_some() && !volume.is_usable() {
                let name = &volume.copy.name;
                warnings.push(format!("volume {name} is not mounted, and may have entries too"));
            }
        }
        let mut entries = Vec::from_iter(items.into_iter().map(|(id, mut items)| {
            items.sort_by(|one, other| one.record.key.cmp(&other.record.key));
            Entry { id, items }
        }));
        entries.sort_by_key(|entry| Reverse(entry.record().created_at));
        Self { entries, warnings }
    }

    pub(super) fn find(&self, id: &str) -> Result<&Entry, ControlError> {
        let matching = self.entries.iter().filter(|entry| lookup::has_prefix(&entry.id, id));
        let matching = Vec::from_iter(matching);
        if matching.is_empty() && !self.warnings.is_empty() {
            let message = describe_unlisted(&format!("entry {id}"), &self.warnings);
            return Err(ControlError::Unavailable(message));
        }
        lookup::only("trash entry", id, matching)
    }
}

/// Names a volume that a repair has found with its ID, but without its name.
fn name_found_volume(control: &Control, record: &mut Record) {
    let map = control.node.network_map();
    if let Some(volume) = record.found_id.and_then(|id| map.volumes.get(&id)) {
        record.volume.clone_from(&volume.copy.name);
    }
}

impl Entry {
    /// The record of the first item. All items agree on how the entry was created.
    pub(super) fn record(&self) -> &Record {
        &self.items[0].record
    }

    /// The volumes that its operation has displaced, and that no node has reported.
    pub(super) fn missing(&self, state: &ClusterState) -> Vec<String> {
        let expected = operation_of(state, &self.id).into_iter().flat_map(displaced_volumes);
        let mut missing = Vec::from_iter(expected.cloned());
        for item in self.distinct_items() {
            if let Some(index) = missing.iter().position(|name| *name == item.record.volume) {
                missing.remove(index);
            }
        }
        missing
    }

    /// A cancelled conversion of a replicated volume leaves a second copy of its items.
    pub(super) fn distinct_items(&self) -> impl Iterator<Item = &Item> {
        self.items
            .chunk_by(|one, other| one.record.key == other.record.key)
            .map(|copies| &copies[0])
    }

    pub(super) fn describe(&self, state: &ClusterState) -> TrashEntry {
        let operation = operation_of(state, &self.id);
        let is_update = operation.is_some_and(|operation| operation.kind() == "update");
        let missing = self.missing(state);
        let bytes: Option<u64> = self.items.iter().map(|item| item.record.bytes).sum();
        let expiry = self.items.iter().filter_map(|item| item.record.expires_at()).min();
        let mut applications = BTreeSet::new();
        if let Some(operation) = operation {
            applications.extend(operation.stacks.iter().chain(&operation.services).cloned());
        }
        if applications.is_empty() {
            applications.extend(self.items.iter().flat_map(|item| item.applications(state)));
        }
        TrashEntry {
            id: self.id.clone(),
            applications: Vec::from_iter(applications),
            cause: if is_update { TrashCause::FailedUpdate } else { self.record().cause },
            created_at: rfc3339(self.record().created_at),
            expires_at: expiry.map(rfc3339).unwrap_or_default(),
            bytes: bytes.filter(|_| missing.is_empty()),
            stack: operation.and_then(|operation| operation.displaced.as_ref()?.stack.clone()),
            items: self.distinct_items().map(Item::describe).collect(),
            missing,
        }
    }
}

impl Item {
    fn describe(&self) -> TrashItem {
        let Record { key, volume, path, bytes, place, .. } = self.record.clone();
        TrashItem {
            name: format!("{VOLUME_PREFIX}{key}"),
            volume,
            path,
            node_id: self.node.to_string(),
            hostname: self.hostname.clone(),
            bytes,
            kept_in: if let Place::Kept { name, .. } = place { Some(name) } else { None },
        }
    }

    fn applications(&self, state: &ClusterState) -> Vec<String> {
        let volumes = state.volumes();
        let name = &self.record.volume;
        let volume = volumes.local(name, self.node).or_else(|| volumes.named(name).next());
        let labels = volume.map_or(&self.record.labels, |volume| &volume.copy.labels);
        let users = volume.into_iter().flat_map(|volume| state.services_using(volume));
        let names = users.map(|user| user.spec.stack().unwrap_or(&user.spec.name).to_owned());
        names.chain(labels.get(STACK_LABEL).cloned()).collect()
    }
}
