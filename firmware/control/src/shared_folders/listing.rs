//! Describes the shared folders, and the places that can store one.

use std::cmp::Reverse;

use bramble_api_types::shared_folders::{
    SharedFolderList, SharedFolderStatus, StoragePlace, StoragePlaceKind,
};
use bramble_cluster::{
    ClusterState, Node, NodeState,
    shared_folder::{STANDARD_SHARED_FOLDERS, SharedFolder},
};
use bramble_planner::{
    backup::{protection::target_of, space::FreeSpace},
    shared_folders::{applications, outage, place_of},
};

use super::{moving, sharing};
use crate::Control;

/// Blocks, because it reads the files of the installed applications.
pub fn list(control: &Control) -> SharedFolderList {
    let state = control.cluster.state();
    let standard =
        STANDARD_SHARED_FOLDERS.into_iter().map(|name| match state.shared_folder(name) {
            Some(shared) => describe(&state, &shared),
            None => SharedFolderStatus { name: name.to_owned(), ..SharedFolderStatus::default() },
        });
    let added =
        state.shared_folders().filter(|shared| !STANDARD_SHARED_FOLDERS.contains(&shared.name));
    let mut added = Vec::from_iter(added.map(|shared| describe(&state, &shared)));
    added.sort_by_key(|shared| shared.name.to_ascii_lowercase());
    let shared_folders = Vec::from_iter(standard.chain(added));
    SharedFolderList {
        places: places(&state, &shared_folders),
        shared_folders,
        private: moving::offers(control),
        is_sharing: sharing::is_enabled(&state),
    }
}

fn describe(state: &ClusterState, shared: &SharedFolder<'_>) -> SharedFolderStatus {
    let disk = state.disk_at(&shared.path);
    let share = disk.filter(|(_, disk)| disk.is_share());
    let reader =
        share.and_then(|(name, disk)| ready_nodes(state).find(|node| node.has_mounted(name, disk)));
    let node = shared.volume.map(|volume| &volume.hostname);
    SharedFolderStatus {
        name: shared.name.to_owned(),
        place: place_of(state, shared),
        path: shared.path.clone(),
        node: node
            .or_else(|| reader.map(|node| &node.description.hostname))
            .cloned()
            .unwrap_or_default(),
        stack: shared.holder.spec.application().to_owned(),
        is_on_share: share.is_some(),
        has_backups: shared.volume.is_some_and(|volume| target_of(state, volume).is_some()),
        outage: outage(state, shared).unwrap_or_default(),
        applications: applications(state, shared),
        address: sharing::address(state, shared).unwrap_or_default(),
    }
}

/// A place that has shared folders comes first, so that applications can mount them together. Disks
/// and shares come before the nodes' cards.
fn places(state: &ClusterState, existing: &[SharedFolderStatus]) -> Vec<StoragePlace> {
    let mut places = Vec::new();
    for (name, disk) in state.disks().iter().filter(|(_, disk)| !disk.is_read_only) {
        let Some(node) = ready_nodes(state).find(|node| node.has_mounted(name, disk)) else {
            continue;
        };
        let kind = if disk.is_share() { StoragePlaceKind::Share } else { StoragePlaceKind::Disk };
        let free = FreeSpace::of(node).disks.get(name).map(|gibibytes| gibibytes << 30);
        places.push(StoragePlace { name: name.clone(), kind, free });
    }
    // A disk hides a node of the same name.
    for node in
        ready_nodes(state).filter(|node| !state.disks().contains_key(&node.description.hostname))
    {
        let name = node.description.hostname.clone();
        let free = FreeSpace::of(node).data.map(|gibibytes| gibibytes << 30);
        places.push(StoragePlace { name, kind: StoragePlaceKind::Node, free });
    }
    places.sort_by_key(|place| {
        let is_unused = existing.iter().all(|shared| shared.place != place.name);
        (is_unused, place.kind == StoragePlaceKind::Node, Reverse(place.free), place.name.clone())
    });
    places
}

fn ready_nodes(state: &ClusterState) -> impl Iterator<Item = &Node> {
    let nodes = state.task_nodes().map(|node| &**node);
    nodes.filter(|node| !node.has_left && node.has_disk() && node.status.state == NodeState::Ready)
}
