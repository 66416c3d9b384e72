//! The requests between a retiring node, its successor and the leader.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    sync::Arc,
};

use bramble_api_types::escape_component;
use bramble_cluster::{BackupTarget, Digest, Medium, NodeId};
use bramble_planner::protection::targets::TARGET_VOLUME;
pub use bramble_storage::backup::Contents;
use serde::{Deserialize, Serialize};

use crate::{
    Control, ControlError,
    backups::{self, location, stored},
    images::{
        edit::{self, Edit},
        ensure_local,
    },
    peer::{self, Call},
    transfers::reader,
};

/// The route of [`local`].
pub const ROUTE: &str = "/bramble/node/belongings";
/// The route of [`take_over`].
pub const TAKEOVER_ROUTE: &str = "/bramble/node/takeover";
/// The route on which a node lists the target `location`.
pub const CONTENTS_ROUTE: &str = "/bramble/backups/contents";
/// The route on which a node serves the entry `name` of the target `location`.
pub const ENTRY_ROUTE: &str = "/bramble/backups/entry";
/// How many subdirectories are tried for backups whose names the successor already has.
const ALTERNATIVES_MAX: usize = 20;

/// What a node has besides the objects in the cluster state.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Belongings {
    pub(super) containers: Vec<String>,
    pub(super) busy_volumes: BTreeSet<String>,
    pub(super) backups: BTreeSet<String>,
    pub(super) stores: BTreeSet<String>,
    pub(super) has_volumes: bool,
}

/// Something that a successor copies from a retiring node.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Takeover {
    /// An image.
    Image {
        /// Its digest.
        digest: String,
        /// The names that a user has given it.
        tags: Vec<String>,
    },
    /// The backups in a location.
    Backups {
        /// The ID of the retiring node.
        from: String,
        /// The location, as that node names it.
        location: String,
    },
}

/// The belongings of any node.
pub(super) async fn of(control: &Arc<Control>, node: NodeId) -> Result<Belongings, ControlError> {
    match node == control.cluster.node {
        true => Box::pin(local(control)).await,
        false => peer::call(control, node, &Call::get(ROUTE)).await,
    }
}

/// This node's belongings. Fails if a backup location cannot be read.
pub async fn local(control: &Arc<Control>) -> Result<Belongings, ControlError> {
    let mut belongings = Belongings {
        containers: control.engine.list().iter().map(|container| container.name.clone()).collect(),
        busy_volumes: control.engine.volume_users().into_keys().collect(),
        has_volumes: !control.engine.volumes().list().await.is_empty(),
        ..Belongings::default()
    };
    let (mut requested, _) = stored::wanted_targets(control, None).await;
    requested.insert(format!("{TARGET_VOLUME}:"));
    let list = stored::list_local(control, &requested).await;
    if let Some(warning) = list.warnings.first() {
        return Err(ControlError::Unavailable(format!("its backups are unknown: {warning}")));
    }
    let disks = control.node.network_map().disks.clone();
    let mut directories = BTreeMap::<String, BTreeSet<String>>::new();
    let stored_here = list.backups.iter().filter(|file| !matches!(file.medium, Medium::Share(_)));
    for text in BTreeSet::from_iter(stored_here.map(|file| &file.location)) {
        let target = location(text)?;
        let is_on_disk = match &target {
            BackupTarget::Directory(path) => disks.values().any(|disk| disk.overlaps(path)),
            BackupTarget::Volume { name, .. } => disks.contains_key(name),
        };
        // An adopted disk takes its backups along.
        if is_on_disk {
            continue;
        }
        belongings.backups.insert(text.clone());
        if let BackupTarget::Volume { name, directory, .. } = target {
            directories.entry(name).or_default().insert(directory);
        }
    }
    for (name, copied) in directories {
        if holds_only(control, &name, &copied).await? {
            belongings.stores.insert(name);
        }
    }
    Ok(belongings)
}

/// Whether a volume has no files besides the backups in the `copied` directories.
async fn holds_only(
    control: &Arc<Control>,
    volume: &str,
    copied: &BTreeSet<String>,
) -> Result<bool, ControlError> {
    let mut pending = vec![String::new()];
    while let Some(directory) = pending.pop() {
        let name = volume.to_owned();
        let target = BackupTarget::Volume { node: None, name, directory: directory.clone() };
        let Some(found) = contents(control, &target).await? else { return Ok(false) };
        if found.has_other_files || !(found.entries.is_empty() || copied.contains(&directory)) {
            return Ok(false);
        }
        for child in found.directories {
            let path = format!("{directory}/{child}").trim_start_matches('/').to_owned();
            if !copied.iter().any(|other| Path::new(other).starts_with(&path)) {
                return Ok(false);
            }
            pending.push(path);
        }
    }
    Ok(true)
}

/// What a target of this node holds; `None` if it does not exist.
pub async fn contents(
    control: &Arc<Control>,
    target: &BackupTarget,
) -> Result<Option<Contents>, ControlError> {
    Ok(backups::local(control).contents(target).await?)
}

/// Has `successor` copy something.
pub(super) async fn hand_over(
    control: &Arc<Control>,
    successor: NodeId,
    takeover: Takeover,
) -> Result<(), ControlError> {
    match successor == control.cluster.node {
        true => Box::pin(take_over(control, takeover)).await,
        false => peer::call(control, successor, &Call::post(TAKEOVER_ROUTE, &takeover)).await,
    }
}

/// Copies something to this node. Repeating it copies only what is missing.
pub async fn take_over(control: &Arc<Control>, takeover: Takeover) -> Result<(), ControlError> {
    // A new leader repeats the request while the copy for the previous one may still be running.
    static RUNNING: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());
    let control = Arc::clone(control);
    let task = bramble_threads::spawn(async move {
        let _running = RUNNING.lock().await;
        match takeover {
            Takeover::Image { digest, tags } => take_image(&control, &digest, tags).await,
            Takeover::Backups { from, location: text } => {
                take_backups(&control, peer::find_node(&control, &from)?, &text).await
            }
        }
    });
    task.await.map_err(|error| ControlError::internal(&error))?
}

/// The tags make it a user's image here too, which is never evicted.
async fn take_image(
    control: &Control,
    digest: &str,
    tags: Vec<String>,
) -> Result<(), ControlError> {
    if ensure_local(control, digest).await != digest.parse::<Digest>().ok() {
        let host = control.node.facts().description.hostname;
        return Err(ControlError::Unavailable(format!(
            "failed to copy image {digest}: see `bramble node logs {host}`"
        )));
    }
    for tag in tags {
        edit::apply_locally(control, &Edit::add_name(digest, tag)).await?;
    }
    Ok(())
}

async fn take_backups(
    control: &Arc<Control>,
    from: NodeId,
    text: &str,
) -> Result<(), ControlError> {
    let query = format!("location={}", escape_component(text));
    let listing = Call::get(format!("{CONTENTS_ROUTE}?{query}"));
    let source = peer::call::<Option<Contents>>(control, from, &listing).await?;
    let (name, base) = match location(text)? {
        BackupTarget::Volume { name, directory, .. } => (name, directory),
        // The directory belongs to the other node's file system.
        BackupTarget::Directory(_) => (TARGET_VOLUME.to_owned(), String::new()),
    };
    let storage = backups::local(control);
    // Two repositories of one volume cannot be merged, so the other node's goes into a subdirectory.
    for attempt in 0..ALTERNATIVES_MAX {
        let directory = match attempt {
            0 => base.clone(),
            _ => format!("{base}/retired-{attempt}").trim_start_matches('/').to_owned(),
        };
        let target = BackupTarget::Volume { node: None, name: name.clone(), directory };
        let present = storage.contents(&target).await?;
        // The volume has moved here if the other node no longer has it.
        let Some(source) = &source else {
            if present.is_some() {
                storage.adopt_target(&target).await?;
            }
            return Ok(());
        };
        let present = present.unwrap_or_default();
        let Some(missing) = source.missing_from(&present) else { continue };
        for (name, entry) in missing {
            let call = Call::get(format!("{ENTRY_ROUTE}?{query}&name={}", escape_component(name)));
            let body = peer::check(peer::open(control, from, &call).await?).await?;
            storage.receive_entry(&target, name.clone(), entry.bytes, reader(body)).await?;
        }
        return Ok(storage.adopt_target(&target).await?);
    }
    Err(ControlError::Conflict(format!("volume {name} has no free directory for more backups")))
}
