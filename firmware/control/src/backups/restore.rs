//! Restores a volume of this node.
//!
//! A dump for a lost volume takes two restores: one with `replaces` creates the volume, and one with
//! `is_pending` loads the dump once its service has switched.

use std::{io::Read, sync::Arc};

use bramble_cluster::{BackupKind, BackupName, NodeId, VolumeId};
use bramble_storage::backup::RestoreOptions;

use super::{cluster_access::file_path, local};
use crate::{
    Control, ControlError,
    peer::{self, Call},
    transfers::reader,
    volumes,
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

async fn run(
    control: &Arc<Control>,
    Restore { name, source, may_stop, replaces, is_pending }: Restore<impl Read + Send + 'static>,
) -> Result<Option<VolumeId>, ControlError> {
    let backups = local(control);
    if is_pending && !backups.is_awaiting_dump(&name).await? {
        return Ok(None);
    }
    let (input, is_dump, backup): (Box<dyn Read + Send>, _, _) = match source {
        Source::Upload { data, is_dump } => (Box::new(data), is_dump, None),
        Source::Stored { backup, location, holder } => {
            let input = open(control, &backup, &location, holder).await?;
            (input, backup.kind == BackupKind::Dump, Some(backup))
        }
    };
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
