//! `/bramble/backups/files`: stored backups.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use axum::{
    Json,
    body::Body,
    extract::{Path, State},
    http::Method,
};
use bramble_api_types::{
    json::rfc3339,
    volume::{BackupFile, BackupList, FinishedBackup},
};
use bramble_cluster::{BackupName, BackupTarget, NodeId};
use bramble_control::{Control, ControlError, peer::others};
use bramble_storage::backup::{Deposit, StoredBackup, series_of, targets};
use futures_util::future::join_all;
use tokio::time::timeout;

use super::cluster_access::{ask_leader, backups, escape};
use crate::{
    error::ApiError,
    forward,
    parameters::{Parameters, parameter},
    transfers::{reader_with_timeout, streamed},
};

const LIST_TIMEOUT: Duration = Duration::from_secs(30);
const LIST_BYTES: usize = 16 << 20;
/// A dump command may write nothing for a long time.
const RECEIVE_TIMEOUT: Duration = Duration::from_secs(1_800);

/// `GET /bramble/backups/files`: the backups on all nodes, oldest first. `location` restricts the
/// list to one place, which no label needs to name.
pub(super) async fn list(
    State(control): State<Arc<Control>>,
    parameters: Parameters,
) -> Result<Json<BackupList>, ApiError> {
    let only = parameter(&parameters, "location").map(location).transpose()?;
    let mut all = BackupList::default();
    let wanted = match &only {
        Some(only) => Ok(BTreeSet::from([only.to_string()])),
        None => ask_leader(&control, "/bramble/backups/targets", targets).await,
    };
    let wanted = wanted.unwrap_or_else(|error| {
        all.warnings.push(format!("cannot read the configured backup targets: {error}"));
        BTreeSet::new()
    });
    let unreachable = parse_all(&wanted).into_iter().filter_map(|target| {
        Some(format!("cannot list {target}: {}", backups(&control).remote_node(&target).err()?))
    });
    all.warnings.extend(unreachable);
    let remote =
        join_all(others(&control).into_iter().map(|node| of_node(&control, node, &wanted)));
    let (own, remote) = tokio::join!(of_this_node(&control, &wanted), remote);
    for list in [own].into_iter().chain(remote) {
        all.backups.extend(list.backups);
        all.warnings.extend(list.warnings);
    }
    if let Some(only) = only {
        let is_there = |file: &BackupFile| {
            let nodes = [None, Some(&*file.hostname), Some(&*file.node)];
            location(&file.location).is_ok_and(|at| nodes.iter().any(|it| at.on_node(*it) == only))
        };
        all.backups.retain(is_there);
    }
    // Several nodes see the same files on a share.
    let key =
        |it: &BackupFile| (it.created_at.clone(), it.file.clone(), it.location.clone(), it.bytes);
    all.backups.sort_by_cached_key(key);
    all.backups.dedup_by_key(|file| key(file));
    Ok(Json(all))
}

/// `GET /bramble/backups/local?targets=JSON`: this node's part of the list.
pub(super) async fn list_local(
    State(control): State<Arc<Control>>,
    parameters: Parameters,
) -> Result<Json<BackupList>, ApiError> {
    let wanted = serde_json::from_str(parameter(&parameters, "targets").unwrap_or("[]"));
    let wanted =
        wanted.map_err(|error| ControlError::BadRequest(format!("invalid targets: {error}")))?;
    Ok(Json(of_this_node(&control, &wanted).await))
}

/// `GET /bramble/backups/files/{file}?location=`
pub(super) async fn download(
    State(control): State<Arc<Control>>,
    Path(file): Path<String>,
    parameters: Parameters,
) -> Result<Body, ApiError> {
    let target = location(required(&parameters, "location")?)?;
    Ok(streamed(backups(&control).open(&target, file_name(&file)?).await?))
}

/// `PUT /bramble/backups/files/{file}?location=&keep=`: a backup from another node.
pub(super) async fn receive(
    State(control): State<Arc<Control>>,
    Path(file): Path<String>,
    parameters: Parameters,
    body: Body,
) -> Result<Json<FinishedBackup>, ApiError> {
    let stored =
        store(&control, required(&parameters, "location")?, &file, &parameters, body).await?;
    Ok(Json(FinishedBackup { file: stored.name.to_string(), bytes: stored.bytes }))
}

/// `PUT /bramble/volumes/{name}/backups`: a backup from a node of the previous release.
pub(super) async fn receive_legacy(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
    parameters: Parameters,
    body: Body,
) -> Result<Json<u64>, ApiError> {
    let target = format!("{name}:{}", parameter(&parameters, "folder").unwrap_or_default());
    let stored =
        store(&control, &target, required(&parameters, "file")?, &parameters, body).await?;
    Ok(Json(stored.bytes))
}

pub(super) fn required<'a>(
    parameters: &'a Parameters,
    name: &str,
) -> Result<&'a str, ControlError> {
    let missing = || ControlError::BadRequest(format!("missing required parameter: {name}"));
    parameter(parameters, name).ok_or_else(missing)
}

pub(super) fn file_name(file: &str) -> Result<BackupName, ControlError> {
    let invalid = || ControlError::BadRequest(format!("`{file}` is not the file name of a backup"));
    BackupName::parse(file).ok_or_else(invalid)
}

pub(super) fn location(text: &str) -> Result<BackupTarget, ControlError> {
    BackupTarget::parse(text).ok_or_else(|| {
        let expected = "expected /DIRECTORY or [NODE/]VOLUME:[DIRECTORY]";
        ControlError::BadRequest(format!("invalid backup location `{text}`: {expected}"))
    })
}

async fn store(
    control: &Arc<Control>,
    target: &str,
    file: &str,
    parameters: &Parameters,
    body: Body,
) -> Result<StoredBackup, ControlError> {
    let keep = required(parameters, "keep")?.parse().ok().filter(|keep| *keep > 0);
    let keep =
        keep.ok_or_else(|| ControlError::BadRequest("keep must be at least 1".to_owned()))?;
    let deposit = Deposit { target: location(target)?, name: file_name(file)?, keep };
    Ok(backups(control).store(deposit, reader_with_timeout(body, RECEIVE_TIMEOUT)).await?)
}

fn parse_all(targets: &BTreeSet<String>) -> Vec<BackupTarget> {
    targets.iter().filter_map(|target| BackupTarget::parse(target)).collect()
}

async fn of_this_node(control: &Arc<Control>, wanted: &BTreeSet<String>) -> BackupList {
    let (mut list, hostname) = (BackupList::default(), control.node.facts().description.hostname);
    let map = control.node.network_map();
    let owners = map.volumes.values().map(|it| (series_of(it.node, &it.copy), it.copy.id));
    let owners: BTreeMap<_, _> = owners.collect();
    let owner = |series| owners.get(&series).unwrap_or(&series).to_string();
    for (location, listed) in backups(control).list(&parse_all(wanted)).await {
        let describe = |StoredBackup { name, bytes }| BackupFile {
            file: name.to_string(),
            volume_id: name.volume.map(owner).unwrap_or_default(),
            created_at: rfc3339(name.taken_at),
            bytes,
            location: location.clone(),
            node: control.cluster.node.to_string(),
            hostname: hostname.clone(),
        };
        match listed {
            Ok(stored) => list.backups.extend(stored.into_iter().map(describe)),
            Err(error) => list.warnings.push(format!("{hostname}: {error}")),
        }
    }
    list
}

async fn of_node(control: &Control, node: NodeId, wanted: &BTreeSet<String>) -> BackupList {
    let asked = timeout(LIST_TIMEOUT, async {
        let targets = escape(&serde_json::to_string(wanted).ok()?);
        let path = format!("/bramble/backups/local?targets={targets}");
        let response = forward::send(control, node, Method::GET, &path).await.ok();
        let body = response.filter(|it| it.status().is_success())?.into_body();
        serde_json::from_slice(&axum::body::to_bytes(body, LIST_BYTES).await.ok()?).ok()
    });
    asked.await.ok().flatten().unwrap_or_else(|| {
        let map = control.node.network_map();
        let name = map.boards.get(&node).map_or_else(|| node.to_string(), |it| it.hostname.clone());
        let warnings = vec![format!("node {name} did not list its backups")];
        BackupList { warnings, ..BackupList::default() }
    })
}
