//! Lists and opens stored backups.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::Read,
    sync::Arc,
    time::Duration,
};

use bramble_api_types::{
    escape_component,
    json::rfc3339,
    volume::{BackupFile, BackupList, UnreadableRepository},
};
use bramble_cluster::{BackupName, BackupTarget, NodeId};
use bramble_storage::backup::{Part, StoredBackup, series_of, targets};
use futures_util::FutureExt;
use tokio::time::timeout;

use super::{framing, local, location, read_or_default};
use crate::{
    Control, ControlError,
    peer::{self, Call, others},
    transfers::reader,
};

pub(super) const LIST_TIMEOUT: Duration = Duration::from_secs(30);

/// The backups that can be reached now, oldest first.
pub(crate) async fn reachable(control: &Arc<Control>) -> Vec<BackupFile> {
    distinct(search(control, None, LIST_TIMEOUT).await).backups
}

/// Sorts a list and merges the files that several nodes see on a share.
pub(super) fn distinct(mut list: BackupList) -> BackupList {
    let key = |file: &BackupFile| {
        (file.created_at.clone(), file.file.clone(), file.location.clone(), file.bytes)
    };
    list.backups.sort_by_cached_key(key);
    list.backups.dedup_by_key(|file| key(file));
    list
}

/// The backups that each node lists within `limit`.
pub(crate) async fn search(
    control: &Arc<Control>,
    only: Option<BackupTarget>,
    limit: Duration,
) -> BackupList {
    let requested = timeout(limit, wanted_targets(control, only.as_ref())).await;
    let (requested, warnings) = requested.unwrap_or_else(|_| {
        (BTreeSet::new(), vec!["no leader listed the configured backup targets".to_owned()])
    });
    let mut all = BackupList { warnings, ..BackupList::default() };
    let encoded = escape_component(&serde_json::json!(requested).to_string());
    let call = Call::get(format!("/bramble/backups/local?targets={encoded}"));
    let own = list_local(control, &requested).map(Ok).boxed();
    let expected = expected_nodes(control, only.as_ref());
    let mut answers = peer::ask_all(control, &call, own, limit).await;
    // This node comes first, so that it reads the files on a share itself.
    answers.sort_by_key(|answer| answer.node != control.cluster.node);
    for answer in answers {
        if let Ok(list) = answer.result {
            all.backups.extend(list.backups);
            all.warnings.extend(list.warnings);
            all.unreadable.extend(list.unreadable);
        } else if expected.contains(&answer.node) {
            all.warnings.push(format!("node {} did not list its backups", answer.hostname));
        }
    }
    if let Some(only) = only {
        let is_requested = |node: &str, location: &str| {
            node.parse().is_ok_and(|node| is_at(control, node, location, &only))
        };
        all.backups.retain(|file| is_requested(&file.node, &file.location));
        all.unreadable.retain(|repository| is_requested(&repository.node, &repository.location));
    }
    all
}

/// The nodes without whose answer a list is incomplete. A node that is down can have backups in a
/// location that no label names. If `only` names a node, [`wanted_targets`] warns about it.
pub(super) fn expected_nodes(control: &Control, only: Option<&BackupTarget>) -> Vec<NodeId> {
    let mut nodes = match matches!(only, Some(BackupTarget::Volume { node: Some(_), .. })) {
        true => others(control),
        false => Vec::from_iter(control.node.network_map().nodes.keys().copied()),
    };
    nodes.push(control.cluster.node);
    nodes
}

/// Whether `target` means a location on a node, by any of the node's names or by none.
pub(super) fn is_at(
    control: &Control,
    node: NodeId,
    directory: &str,
    target: &BackupTarget,
) -> bool {
    let (map, id) = (control.node.network_map(), node.to_string());
    let own = (node == control.cluster.node).then(|| control.node.facts().description.hostname);
    let names = map.nodes.get(&node).into_iter().flat_map(|it| it.names()).map(Some);
    let mut names = names.chain([None, Some(&*id), own.as_deref()]);
    location(directory).is_ok_and(|at| names.any(|name| at.on_node(name) == *target))
}

/// The locations to search, and a warning for each that cannot be reached.
pub(crate) async fn wanted_targets(
    control: &Arc<Control>,
    only: Option<&BackupTarget>,
) -> (BTreeSet<String>, Vec<String>) {
    let mut warnings = Vec::new();
    let requested = match only {
        Some(only) => Ok(BTreeSet::from([only.to_string()])),
        None => read_or_default(control, "/bramble/backups/targets", targets).await,
    };
    let requested = requested.unwrap_or_else(|error| {
        warnings.push(format!("cannot read the configured backup targets: {error}"));
        BTreeSet::new()
    });
    let unreachable = parse_all(&requested).into_iter().filter_map(|target| {
        Some(format!("cannot list {target}: {}", local(control).remote_node(&target).err()?))
    });
    warnings.extend(unreachable);
    (requested, warnings)
}

/// Opens a stored backup on any node. Reads block.
pub(crate) async fn open(
    control: &Arc<Control>,
    file: &str,
    location: &str,
    holder: NodeId,
) -> Result<Box<dyn Read + Send>, ControlError> {
    open_part(control, file, location, holder, Part::default()).await
}

/// [`open`] for a reader that needs only a part. It may get more.
pub(crate) async fn open_part(
    control: &Arc<Control>,
    file: &str,
    location: &str,
    holder: NodeId,
    part: Part,
) -> Result<Box<dyn Read + Send>, ControlError> {
    let backup = super::file_name(file)?;
    if holder == control.cluster.node {
        return Ok(local(control).open(&super::location(location)?, backup, part).await?);
    }
    let part = escape_component(&serde_json::json!(part).to_string());
    let call = Call::get(format!("{}&part={part}", file_path(&backup, location)));
    let response = peer::open(control, holder, &call).await?;
    let is_framed = response.headers().contains_key(framing::HEADER);
    let body = reader(peer::check(response).await?);
    if is_framed { Ok(Box::new(framing::Decoder::new(body))) } else { Ok(Box::new(body)) }
}

pub(super) fn file_path(name: &BackupName, location: &str) -> String {
    format!("/bramble/backups/files/{name}?location={}", escape_component(location))
}

pub(super) fn parse_all(targets: &BTreeSet<String>) -> Vec<BackupTarget> {
    targets.iter().filter_map(|target| BackupTarget::parse(target)).collect()
}

/// This node's backups in the `requested` locations and in all that it has written to.
pub async fn list_local(control: &Arc<Control>, requested: &BTreeSet<String>) -> BackupList {
    let (mut list, hostname) = (BackupList::default(), control.node.facts().description.hostname);
    let map = control.node.network_map();
    let owners = map.volumes.values().map(|it| (series_of(it.node, &it.copy), it.copy.id));
    let owners: BTreeMap<_, _> = owners.collect();
    let owner = |series| owners.get(&series).unwrap_or(&series).to_string();
    for (location, listed) in local(control).list(&parse_all(requested)).await {
        let Some(target) = BackupTarget::parse(&location) else { continue };
        let medium = local(control).target_medium(&target).await;
        let mut listed = match listed {
            Ok(listed) => listed,
            Err(error) => {
                list.warnings.push(format!("{hostname}: {error}"));
                continue;
            }
        };
        for (series, error) in &listed.unreadable {
            list.warnings.push(format!("{hostname}: in {location}, {error}"));
            list.unreadable.push(UnreadableRepository {
                volume_id: owner(*series),
                location: location.clone(),
                node: control.cluster.node.to_string(),
            });
        }
        let describe = |StoredBackup { name, bytes }| BackupFile {
            file: name.to_string(),
            volume_id: name.volume.map(owner).unwrap_or_default(),
            created_at: rfc3339(name.taken_at),
            bytes,
            location: location.clone(),
            node: control.cluster.node.to_string(),
            hostname: hostname.clone(),
            medium: medium.clone(),
            snapshot: listed.snapshots.remove(&name.to_string()),
            is_rolled_back: false,
            is_orphaned: name.volume.is_some_and(|series| {
                let volume = owners.get(&series).and_then(|id| map.volumes.get(id));
                volume.is_none_or(|volume| volume.is_superseded)
            }),
        };
        list.backups.extend(listed.backups.into_iter().map(describe));
    }
    list
}
