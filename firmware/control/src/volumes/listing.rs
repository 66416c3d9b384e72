//! Lists volumes together with their records in the catalog.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use bramble_api_types::{
    json::rfc3339,
    partial::Partial,
    replication::{Replication, ReplicationState},
    volume::{ListedBackup, ListedVolume, VolumeStatus},
};
use bramble_cluster::{NetworkMap, NodeId, ReplicationPhase, Timestamp, VolumeState};
use bramble_storage::backup::Search;

use super::{catalog, describe, status, users};
use crate::{
    Control, leader,
    peer::{self, Call},
};

/// How long a node spends measuring its volumes. The remaining ones are listed without a size.
const SIZE_TIMEOUT: Duration = Duration::from_secs(2);

/// The scope of a list.
#[derive(Debug, Clone, Copy, Default)]
pub struct Scope {
    /// Only this node, instead of all nodes.
    pub is_local: bool,
    /// Also bind mounts, and volumes that no node can show now.
    pub has_unlisted: bool,
}

/// Lists volumes by name and node, from any node.
pub async fn list(
    control: &Control,
    Scope { is_local, has_unlisted }: Scope,
) -> Partial<Vec<ListedVolume>> {
    let others = async {
        if is_local {
            Vec::new()
        } else {
            peer::ask_others::<Vec<ListedVolume>>(control, "/bramble/volumes").await
        }
    };
    let (mut all, others) = tokio::join!(local(control), others);
    let hostnames = peer::unanswered(&others);
    let mut unanswered = Vec::new();
    for answer in others {
        match answer.result {
            Ok(volumes) => all.extend(volumes),
            Err(_) => unanswered.push(answer.node.to_string()),
        }
    }
    if has_unlisted {
        let (map, listed) =
            (control.node.network_map(), BTreeSet::from_iter(all.iter().map(|it| it.id.clone())));
        let records =
            map.volumes.values().filter(|it| !is_local || it.node == control.cluster.node);
        let unlisted = records.filter(|it| !listed.contains(&it.copy.id.to_string()));
        // The map of this node may still have a volume that another has just deleted.
        let is_deleted = |it: &ListedVolume| {
            !unanswered.contains(&it.node)
                && it.replication.is_none()
                && it.status == VolumeStatus::Ready
                && it.services.is_empty()
                && !it.name.starts_with('/')
        };
        all.extend(unlisted.map(|record| recorded(&map, record)).filter(|it| !is_deleted(it)));
    }
    // Other nodes request the local list, and add the status themselves.
    if has_unlisted || !is_local {
        add_replication(control, &mut all).await;
    }
    all.sort_by(|one, other| (&one.name, &one.hostname).cmp(&(&other.name, &other.hostname)));
    Partial { value: all, unanswered: hostnames }
}

/// Replaces the recorded replication status with the leader's, if there is a leader.
async fn add_replication(control: &Control, volumes: &mut [ListedVolume]) {
    let mut records: Vec<_> = volumes.iter_mut().filter_map(|it| it.replication.as_mut()).collect();
    records.retain(|it| it.state != ReplicationState::Plain);
    if records.is_empty() {
        return;
    }
    let all =
        leader::run(control, Call::get(status::ROUTE), async { Ok(status::list(control).await) });
    let all: Vec<Replication> = all.await.unwrap_or_default();
    for record in records {
        if let Some(current) = all.iter().find(|it| it.id == record.id) {
            record.clone_from(current);
        }
    }
}

/// A volume as the catalog has it.
pub(crate) fn recorded(map: &NetworkMap, volume: &bramble_cluster::Volume) -> ListedVolume {
    let replication = volume.replication.as_ref();
    let is_ready = |node: NodeId| map.nodes.get(&node).is_some_and(|it| it.is_ready);
    let has_failed = |node: NodeId| {
        replication.and_then(|it| it.copies.get(&node)).is_some_and(|it| it.failure.is_some())
    };
    let nominee = replication.and_then(|it| it.nominee);
    let status = match map.nodes.get(&volume.node) {
        _ if volume.is_superseded => VolumeStatus::Superseded,
        _ if nominee.is_some_and(|node| is_ready(node) && !has_failed(node)) => {
            VolumeStatus::Moving
        }
        None => VolumeStatus::Lost,
        Some(node) if !node.is_ready => VolumeStatus::Unreachable,
        _ if volume.state == VolumeState::Missing => VolumeStatus::Missing,
        _ if volume.migration.is_some() => VolumeStatus::Moving,
        _ if volume.is_usable() => VolumeStatus::Ready,
        _ => match replication {
            Some(it) if it.needs_consent || has_failed(volume.node) => VolumeStatus::Unavailable,
            Some(it) if it.phase != ReplicationPhase::Active => VolumeStatus::Converting,
            Some(it) if it.handover.is_some() => VolumeStatus::Moving,
            Some(_) => VolumeStatus::Mounting,
            None => VolumeStatus::Creating,
        },
    };
    let has_status = replication.is_some() || !volume.replication_error.is_empty();
    let is_user = |name: &&String| volume.users.iter().any(|user| user.service == **name);
    let services: BTreeSet<String> = map.services.values().filter(is_user).cloned().collect();
    ListedVolume {
        name: volume.copy.name.clone(),
        node: volume.node.to_string(),
        hostname: volume.hostname.clone(),
        labels: volume.copy.labels.clone(),
        id: volume.copy.id.to_string(),
        status,
        services: services.into_iter().collect(),
        replication: has_status.then(|| status::recorded(volume, is_ready)),
        ..ListedVolume::default()
    }
}

/// The volumes of one node; `None` if it does not respond.
pub async fn of_node(control: &Control, node: NodeId) -> Option<Vec<ListedVolume>> {
    if node == control.cluster.node {
        return Some(local(control).await);
    }
    peer::query_one(control, node, "/bramble/volumes").await
}

async fn local(control: &Control) -> Vec<ListedVolume> {
    let (started, store) = (Instant::now(), control.engine.volumes());
    let mut users = users(control).await;
    let hostname = control.node.facts().description.hostname;
    let mut listed = Vec::new();
    for volume in store.list().await {
        let size = store.size_within(&volume, SIZE_TIMEOUT.saturating_sub(started.elapsed())).await;
        let backup = volume.backup.clone().map(|record| ListedBackup {
            made_at: match record.made_at == Timestamp::default() {
                true => String::new(),
                false => rfc3339(record.made_at),
            },
            file: record.file,
            bytes: record.bytes,
            error: record.error,
        });
        let record = catalog::record_of(control, &volume.name).await;
        let is_unused_copy = volume.is_unused_copy && record.is_none();
        let record = match record {
            Some(record) => recorded(&control.node.network_map(), &record),
            None => ListedVolume { status: VolumeStatus::Ready, ..ListedVolume::default() },
        };
        let search = if record.replication.is_some() { Search::Records } else { Search::Shallow };
        let holds_backups = control.backups.is_stored_in(&volume, search).await.unwrap_or(false);
        let described = describe(volume);
        listed.push(ListedVolume {
            node: control.cluster.node.to_string(),
            hostname: hostname.clone(),
            created_at: described.created_at,
            labels: described.labels.unwrap_or_default(),
            options: described.options.unwrap_or_default(),
            mountpoint: described.mountpoint.to_string_lossy().into_owned(),
            size,
            users: users.remove(&described.name).unwrap_or_default().into_iter().collect(),
            name: described.name,
            backup,
            is_unused_copy,
            holds_backups,
            ..record
        });
    }
    listed
}
