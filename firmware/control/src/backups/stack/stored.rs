//! Lists and reads stored stack backups, from any node.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use bramble_api_types::{
    escape_component,
    stack_backup::{StackBackup, StackBackupList, StackContents, StackImage, StackManifest},
    volume::SnapshotStatus,
};
use bramble_cluster::{BackupName, BackupTarget, Digest, NodeId};
use bramble_recovery::ReadError;
use bramble_storage::backup::{Inventory, MANIFEST_BYTES, StackFile};
use futures_util::FutureExt;
use serde::{Deserialize, Serialize};
use tokio::io::AsyncReadExt;
use tokio_util::io::StreamReader;

use super::{
    ROUTE,
    encryption::{ENCRYPTED_FORMAT, decrypt_image, image_file, parse_manifest, reading_keys},
};
use crate::{
    Control, ControlError,
    backups::{
        local, location,
        stored::{LIST_TIMEOUT, expected_nodes, is_at, parse_all, wanted_targets},
    },
    cluster_backup::OwnImage,
    peer::{self, Call, NodeAnswer},
    transfers::{Chunks, async_reader, streamed},
};

/// The part of a manifest that listings read.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Header {
    pub(super) format: u32,
    pub(super) contents: StackContents,
}

/// A node's repositories by location, or why they cannot be read.
pub type Inventories = BTreeMap<String, Result<Inventory<Header>, String>>;

/// One location, as each node sees it.
pub(super) type Views = BTreeMap<NodeId, Inventory<Header>>;

/// The complete backups, newest first. `only` restricts the list to one location, which no label
/// needs to name.
pub async fn list(
    control: &Arc<Control>,
    stack: Option<&str>,
    only: Option<BackupTarget>,
) -> StackBackupList {
    let (requested, mut warnings) = wanted_targets(control, only.as_ref()).await;
    let targets = escape_component(&serde_json::json!(requested).to_string());
    let call = Call::get(format!("{ROUTE}/local?targets={targets}"));
    let own = list_local(control, &requested).map(Ok).boxed();
    let expected = expected_nodes(control, only.as_ref());
    let answers = peer::ask_all(control, &call, own, LIST_TIMEOUT).await;
    let mut locations = BTreeMap::<String, Views>::new();
    for NodeAnswer { node, hostname: host, result: listed } in answers {
        if listed.is_err() && expected.contains(&node) {
            warnings.push(format!("node {host} did not list its backups"));
        }
        for (location, inventory) in listed.unwrap_or_default() {
            let is_at_target = |only: &BackupTarget| is_at(control, node, &location, only);
            match inventory {
                _ if !only.as_ref().is_none_or(is_at_target) => {}
                Ok(inventory) => locations.entry(location).or_default().extend([(node, inventory)]),
                Err(error) => warnings.push(format!("{host}: {error}")),
            }
        }
    }
    let mut ranked = Vec::new();
    let mut unreadable = BTreeMap::new();
    for (location, views) in &locations {
        let mut found = assemble(control, location, views, stack);
        warnings.extend(found.warnings);
        unreadable.extend(found.unreadable);
        // Within a directory, the sequence overrules a clock that went back. The same location on
        // another node has its own sequence.
        found.backups.sort_by_key(|backup| backup.contents.sequence);
        let mut latest = BTreeMap::<_, String>::new();
        for backup in found.backups {
            let time =
                latest.entry((backup.node.clone(), backup.contents.stack.clone())).or_default();
            *time = time.clone().max(backup.contents.created_at.clone());
            ranked.push((Reverse((time.clone(), backup.contents.sequence)), backup));
        }
    }
    ranked.sort_by(|one, other| one.0.cmp(&other.0));
    let backups = ranked.into_iter().map(|(_, backup)| backup).collect();
    StackBackupList { backups, warnings, unreadable }
}

/// This node's part of the list. Read-only clients can request it, so it has no labels.
pub async fn list_local(control: &Arc<Control>, requested: &BTreeSet<String>) -> Inventories {
    let mut all = local(control).inventories::<Header>(&parse_all(requested)).await;
    for header in
        all.values_mut().flatten().flat_map(|found| found.manifests.values_mut().flatten())
    {
        header.contents.volumes.iter_mut().for_each(|volume| volume.labels.clear());
    }
    all.into_iter()
        .map(|(location, found)| (location, found.map_err(|error| error.to_string())))
        .collect()
}

/// Reads a backup's manifest, which holds secrets.
pub async fn read_manifest(
    control: &Arc<Control>,
    backup: &StackBackup,
) -> Result<StackManifest, ControlError> {
    let file = StackFile::manifest(&backup.contents.name).ok_or_else(|| damaged(backup))?;
    let chunks = open(control, backup, &backup.node, &file).await?;
    let mut bytes = Vec::new();
    let read = StreamReader::new(chunks).take(MANIFEST_BYTES).read_to_end(&mut bytes).await;
    read.map_err(|error| ControlError::internal(&error))?;
    let keys = reading_keys(control);
    match bramble_threads::blocking(move || parse_manifest(&keys, &bytes)).await {
        Ok(manifest) => Ok(manifest),
        Err(ReadError::WrongKey) => Err(locked(backup)),
        Err(_) => Err(damaged(backup)),
    }
}

/// Opens an image for [`crate::cluster_backup::import_image`], which verifies it.
pub async fn open_image(
    control: &Arc<Control>,
    backup: &StackBackup,
    image: &StackImage,
) -> Result<(OwnImage, Chunks), ControlError> {
    let digest = image.digest.parse::<Digest>().map_err(|_| damaged(backup))?;
    let holder = backup.holders.get(&image.file).ok_or_else(|| damaged(backup))?;
    let mut keys = reading_keys(control).into_iter();
    let key = keys.find(|key| image_file(digest, Some(key)).to_string() == image.file);
    let file = image_file(digest, key.as_ref());
    if file.to_string() != image.file {
        return Err(locked(backup));
    }
    let chunks = decrypt_image(key, open(control, backup, holder, &file).await?);
    Ok((OwnImage { digest, names: image.names.clone(), holders: Vec::new() }, chunks))
}

/// The backups in one location. Its files may be spread over nodes, or shared by them.
pub(super) fn assemble(
    control: &Control,
    location: &str,
    views: &Views,
    stack: Option<&str>,
) -> StackBackupList {
    // Backups to two nodes within a second can have the same name.
    let mut manifests = BTreeMap::<_, BTreeMap<_, _>>::new();
    for (node, view) in views {
        for (file, header) in &view.manifests {
            let by_time = manifests.entry(file).or_default();
            if let Some(header) = header {
                by_time.entry(&header.contents.created_at).or_insert((*node, header));
            }
        }
    }
    let mut list = StackBackupList::default();
    for (file, _) in manifests.iter().filter(|(_, readable)| readable.is_empty()) {
        list.warnings.push(format!("the manifest {file} in {location} is damaged"));
    }
    for (node, Header { format, contents }) in
        manifests.into_values().flat_map(BTreeMap::into_values)
    {
        if stack.is_some_and(|stack| stack != contents.stack) {
            continue;
        }
        let holders = match *format {
            ..=ENCRYPTED_FORMAT => holders(contents, views, node),
            _ => Err("it was made by a newer release".to_owned()),
        };
        match holders {
            Ok(holders) => list.backups.push(StackBackup {
                contents: contents.clone(),
                location: location.to_owned(),
                node: node.to_string(),
                hostname: hostname(control, node),
                snapshots: snapshots(&holders, views),
                holders,
            }),
            Err(reason) => {
                let name = &contents.name;
                let error = repository_error(contents, views);
                list.unreadable.extend(error.map(|_| (name.clone(), contents.created_at.clone())));
                let reason = error.unwrap_or(&reason);
                list.warnings
                    .push(format!("backup {name} in {location} cannot be restored: {reason}"));
            }
        }
    }
    list
}

pub(super) fn hostname(control: &Control, node: NodeId) -> String {
    let map = control.node.network_map();
    map.nodes.get(&node).map_or_else(|| node.to_string(), |found| found.hostname.clone())
}

pub(super) fn file_path(file: &StackFile, target: &BackupTarget) -> String {
    format!("{ROUTE}/files/{file}?location={}", escape_component(&target.to_string()))
}

/// Why the repository of one of a backup's volumes cannot be read.
fn repository_error<'a>(contents: &StackContents, views: &'a Views) -> Option<&'a String> {
    contents.volumes.iter().find_map(|volume| {
        let series = BackupName::parse(&volume.file)?.volume?.to_string();
        views.values().find_map(|view| view.unreadable.get(&series))
    })
}

/// Whether a node runs a release without repositories, and has manifests of the stack that may name
/// snapshots. Its retention would let archives displace those.
pub(super) fn overlooks_snapshots(views: &Views, node: NodeId, stack: &str) -> bool {
    let Some(own) = views.get(&node).filter(|view| !view.sees_snapshots) else { return false };
    let is_archive = |file: &str| {
        views
            .values()
            .any(|view| view.files.contains_key(file) && !view.snapshots.contains_key(file))
    };
    let headers = own.manifests.values().flatten().filter(|header| header.contents.stack == stack);
    headers.flat_map(|header| &header.contents.volumes).any(|volume| !is_archive(&volume.file))
}

/// Prefers the manifest's node, because other targets may have the same images.
fn holders(
    contents: &StackContents,
    views: &Views,
    home: NodeId,
) -> Result<BTreeMap<String, String>, String> {
    let holders = contents.files().map(|(file, bytes)| {
        let mut nodes = views.get_key_value(&home).into_iter().chain(views);
        let holder = nodes.find(|(_, view)| view.files.get(file) == Some(&bytes));
        let (node, _) = holder.ok_or_else(|| format!("{file} is missing or truncated"))?;
        Ok((file.clone(), node.to_string()))
    });
    holders.collect()
}

fn snapshots(
    holders: &BTreeMap<String, String>,
    views: &Views,
) -> BTreeMap<String, SnapshotStatus> {
    let found = holders.iter().filter_map(|(file, holder)| {
        let view = views.get(&holder.parse::<NodeId>().ok()?)?;
        Some((file.clone(), view.snapshots.get(file)?.clone()))
    });
    found.collect()
}

async fn open(
    control: &Arc<Control>,
    backup: &StackBackup,
    holder: &str,
    file: &StackFile,
) -> Result<Chunks, ControlError> {
    let (node, target) = (peer::find_node(control, holder)?, location(&backup.location)?);
    if node == control.cluster.node {
        return Ok(streamed(local(control).open_stack_file(&target, file).await?));
    }
    let response = peer::open(control, node, &Call::get(file_path(file, &target))).await?;
    Ok(async_reader(peer::check(response).await?).into_inner())
}

fn locked(backup: &StackBackup) -> ControlError {
    ControlError::Conflict(format!(
        "backup {} is encrypted with a recovery key that this cluster does not have: run `bramble \
         protection unlock --key-file FILE`",
        backup.contents.name
    ))
}

fn damaged(backup: &StackBackup) -> ControlError {
    ControlError::BadRequest(format!("the manifest of backup {} is damaged", backup.contents.name))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// The answer of a release without repositories, in which a manifest names the file `db`.
    fn old_view(file: &str) -> Inventory<Header> {
        let contents = json!({ "Stack": "shop", "Volumes": [{ "File": "db" }] });
        let manifests = json!({ "first": { "Format": 1, "Contents": contents } });
        serde_json::from_value(json!({ "files": { file: 1 }, "manifests": manifests })).unwrap()
    }

    #[test]
    fn an_old_holder_overlooks_the_backups_that_are_not_archives_on_any_node() {
        let old = NodeId::from_random(1);
        let new = NodeId::from_random(2);
        let mut views = Views::from([(old, old_view("other"))]);
        assert!(overlooks_snapshots(&views, old, "shop"));
        assert!(!overlooks_snapshots(&views, old, "blog"));
        views.insert(new, old_view("db"));
        assert!(!overlooks_snapshots(&views, old, "shop"));
        let snapshots = [("db".to_owned(), SnapshotStatus::default())].into();
        views.insert(new, Inventory { snapshots, sees_snapshots: true, ..old_view("db") });
        assert!(overlooks_snapshots(&views, old, "shop"));
        assert!(!overlooks_snapshots(&views, new, "shop"));
    }
}
