//! Restores a volume of this node.
//!
//! [`replace`] also switches the services of an unavailable volume. Its dump can be loaded only once
//! they run, so while they wait for further volumes it takes a second restore, with `is_pending`.

use std::{io::Read, sync::Arc};

use bramble_api_types::{storage::ReplacedVolume, volume::ListedVolume};
use bramble_cluster::{BackupKind, BackupName, Command, NodeId, VolumeCommand, VolumeId};
use bramble_storage::backup::RestoreOptions;

use super::{cluster_access::file_path, local};
use crate::{
    Control, ControlError,
    peer::{self, Call},
    transfers::reader,
    volumes::{self, listing::recorded},
};

/// A request to restore a volume.
#[derive(Debug)]
pub struct Restore<R> {
    /// The volume's name.
    pub name: String,
    /// The data to restore.
    pub source: Source<R>,
    /// Whether containers that use the volume may be stopped and restarted.
    pub may_stop: bool,
    /// The unavailable volume that the restored one replaces.
    pub replaces: Option<VolumeId>,
    /// Whether to restore only if the volume still waits for its dump.
    pub is_pending: bool,
}

/// Where the data of a restore comes from.
#[derive(Debug)]
pub enum Source<R> {
    /// A stream from the client.
    Upload {
        /// A blocking reader.
        data: R,
        /// Whether it is input for the restore command, instead of an archive of files.
        is_dump: bool,
    },
    /// A stored backup.
    Stored {
        /// Its file name.
        backup: BackupName,
        /// Its directory, as the holder names it.
        location: String,
        /// The node that can read it; by default this one.
        holder: Option<NodeId>,
    },
}

/// Restores a volume, and returns its ID if it replaces another. It continues if the caller is dropped,
/// so that stopped containers are restarted.
pub async fn restore(
    control: Arc<Control>,
    request: Restore<impl Read + Send + 'static>,
) -> Result<Option<VolumeId>, ControlError> {
    let task = bramble_threads::spawn(async move { run(&control, request).await });
    task.await.map_err(|error| ControlError::internal(&error))?
}

/// Restores an unavailable volume on this node and switches its services to the result. With
/// `loads_dump` it also waits for them and loads a dump. It continues if the caller is dropped.
pub async fn replace(
    control: Arc<Control>,
    request: Restore<impl Read + Send + 'static>,
    loads_dump: bool,
) -> Result<ReplacedVolume, ControlError> {
    let task = bramble_threads::spawn(async move { switch(&control, request, loads_dump).await });
    task.await.map_err(|error| ControlError::internal(&error))?
}

async fn switch(
    control: &Arc<Control>,
    Restore { name, source, may_stop, replaces, .. }: Restore<impl Read + Send + 'static>,
    loads_dump: bool,
) -> Result<ReplacedVolume, ControlError> {
    let (backups, old) = (local(control), unavailable(control, replaces)?);
    let (mut input, is_dump, backup) = read(control, source).await?;
    if is_dump && old.services.is_empty() {
        return Err(ControlError::Conflict(format!(
            "the backup of volume {name} is a dump: deploy the service that loads it first"
        )));
    }
    let mut staged = None;
    if is_dump && loads_dump && !waits_for_another(control, &old) {
        let file = backups.stage_dump(input).await?;
        input = Box::new(file.try_clone().map_err(|error| ControlError::internal(&error))?);
        staged = Some(file);
    }
    let options = RestoreOptions { may_stop, replaces, backup };
    let is_new = match is_dump {
        true => backups.create_for_dump(&name, &options, input).await?,
        false => backups.restore_files(&name, &options, input).await?,
    };
    if is_new {
        volumes::emit(control, "create", &name);
    }
    let id = backups.wait_until_recorded(&name).await?;
    let unfinished = |step: &str, error: ControlError| ControlError::Refused {
        status: error.status(),
        message: format!("volume {name} was created, but {step}: {error}"),
    };
    let map = control.node.network_map();
    let original = replaces.filter(|old| *old != id).and_then(|old| map.volumes.get(&old));
    let original = original.filter(|it| it.node != control.cluster.node && !it.is_superseded);
    if original.is_some_and(|it| recorded(&map, it).is_available()) {
        return Err(ControlError::Conflict(format!(
            "volume {name} on {} returned during the restore, so its services did \
             not switch to the restored copy: compare them with `bramble volume ls`",
            old.hostname
        )));
    }
    let switched = control.cluster.change(Command::Volume(VolumeCommand::Use { id, replaces }));
    let step = "its services did not switch to it (see `bramble volume use`)";
    switched.await.map_err(|error| unfinished(step, error))?;
    let is_dump_pending = is_dump && staged.is_none();
    if let Some(file) = staged {
        let step = "the dump is not loaded, so restore it again";
        backups.load_dump(&name, file).await.map_err(|error| unfinished(step, error.into()))?;
    }
    Ok(ReplacedVolume { id: id.to_string(), is_dump_pending })
}

/// The volume to replace. Its node may have returned since the client listed it, with newer data.
fn unavailable(control: &Control, id: Option<VolumeId>) -> Result<ListedVolume, ControlError> {
    let required = || ControlError::BadRequest("missing required parameter: replaces".to_owned());
    let (id, map) = (id.ok_or_else(required)?, control.node.network_map());
    let missing = || ControlError::NotFound { kind: "volume", name: id.to_string() };
    let record = map.volumes.get(&id).ok_or_else(missing)?;
    let old = recorded(&map, record);
    if old.needs_restore(&[]) {
        return Ok(old);
    }
    Err(ControlError::Conflict(format!(
        "volume {} on {} is now {} and needs no replacement; nothing was changed",
        old.name, old.hostname, old.status
    )))
}

/// Whether the services of a volume also have another unavailable one on its node.
fn waits_for_another(control: &Control, old: &ListedVolume) -> bool {
    let map = control.node.network_map();
    map.volumes.values().map(|volume| recorded(&map, volume)).any(|other| {
        other.id != old.id
            && other.node == old.node
            && !other.is_available()
            && other.services.iter().any(|service| old.services.contains(service))
    })
}

async fn run(
    control: &Arc<Control>,
    Restore { name, source, may_stop, replaces, is_pending }: Restore<impl Read + Send + 'static>,
) -> Result<Option<VolumeId>, ControlError> {
    let backups = local(control);
    if is_pending && !backups.is_awaiting_dump(&name).await? {
        return Ok(None);
    }
    let (input, is_dump, backup) = read(control, source).await?;
    let options = RestoreOptions { may_stop, replaces, backup };
    let is_new = match (is_dump, replaces) {
        (true, None) => backups.restore_dump(&name, input).await.map(|()| false)?,
        (true, Some(_)) => backups.create_for_dump(&name, &options, input).await?,
        (false, _) => backups.restore_files(&name, &options, input).await?,
    };
    if is_new {
        volumes::emit(control, "create", &name);
    }
    if replaces.is_none() {
        return Ok(None);
    }
    Ok(Some(backups.wait_until_recorded(&name).await?))
}

/// The data of a source, whether it is a dump, and the stored backup that it is.
async fn read(
    control: &Arc<Control>,
    source: Source<impl Read + Send + 'static>,
) -> Result<(Box<dyn Read + Send>, bool, Option<BackupName>), ControlError> {
    match source {
        Source::Upload { data, is_dump } => {
            let input: Box<dyn Read + Send> = Box::new(data);
            Ok((input, is_dump, None))
        }
        Source::Stored { backup, location, holder } => {
            let input = open(control, &backup, &location, holder).await?;
            Ok((input, backup.kind == BackupKind::Dump, Some(backup)))
        }
    }
}

async fn open(
    control: &Arc<Control>,
    backup: &BackupName,
    location: &str,
    holder: Option<NodeId>,
) -> Result<Box<dyn Read + Send>, ControlError> {
    let Some(holder) = holder.filter(|node| *node != control.cluster.node) else {
        return Ok(local(control).open(&super::location(location)?, backup.clone()).await?);
    };
    let response = peer::open(control, holder, &Call::get(file_path(backup, location))).await?;
    Ok(Box::new(reader(peer::check(response).await?)))
}
