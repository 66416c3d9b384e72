//! Lists, downloads and restores single files of a backup.

use std::sync::Arc;

use bramble_api_types::files::{Existing, PageRequest};
use bramble_cluster::{BackupKind, NodeId, OffsiteRepository};
use bramble_storage::{
    backup::BackupError,
    files::{FileError, SavedFiles, VolumeFiles, VolumePath},
};
use futures_util::{StreamExt, stream};
use hyper::StatusCode;
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;

use super::{file_name, local, location, offsite, stored};
use crate::{
    Control, ControlError,
    peer::{self, Call},
    transfers::{Chunks, async_reader, on_thread},
    volumes::files::{self, VolumeFile},
};

/// The route of [`FileJob::run`].
pub const ROUTE: &str = "/bramble/backups/file-jobs";

/// A request for one path of a backup.
#[derive(Debug, Serialize, Deserialize)]
pub struct FileJob {
    /// The ID of the volume's node.
    pub node: String,
    /// The path in the backup.
    pub file: VolumeFile,
    /// The backup.
    pub backup: Backup,
    /// The action to perform.
    pub action: Action,
}

/// Selects a backup.
#[derive(Debug, Serialize, Deserialize)]
pub enum Backup {
    /// A file on a target.
    Stored {
        /// Its name.
        file: String,
        /// Its directory.
        location: String,
        /// A node that can read it.
        holder: String,
    },
    /// An off-site backup.
    Offsite {
        /// A prefix of its ID; empty for the newest.
        id: String,
        /// Added by the leader for the volume's node. No response contains it.
        repository: Option<Box<OffsiteRepository>>,
    },
}

/// The action of a [`FileJob`]. Except for a download, its output is JSON.
#[derive(Debug, Serialize, Deserialize)]
pub enum Action {
    /// Lists a directory.
    List(PageRequest),
    /// Streams a file, or a directory as a tar archive.
    Download,
    /// Copies to this path in the volume.
    Restore(String, Existing),
}

impl FileJob {
    /// Starts the job. Off-site jobs go through the leader, because workers store no credentials.
    pub async fn start(self, control: &Arc<Control>) -> Result<Chunks, ControlError> {
        match (&self.backup, (control.cluster.leader)()) {
            (Backup::Offsite { .. }, Some(leader)) if leader != control.cluster.node => {
                self.send(control, leader).await
            }
            _ => Box::pin(self.run(control)).await,
        }
    }

    /// Runs the job on this node or, for a restore, on the volume's.
    pub async fn run(mut self, control: &Arc<Control>) -> Result<Chunks, ControlError> {
        let node = peer::find_node(control, &self.node)?;
        if let Backup::Offsite { repository: repository @ None, .. } = &mut self.backup {
            *repository = Some(Box::new(offsite::files::repository(control)?));
        }
        if matches!(self.action, Action::Restore(..)) && node != control.cluster.node {
            return self.send(control, node).await;
        }
        let Self { file, backup, action, .. } = self;
        let verb =
            if matches!(action, Action::Restore(..)) { "restore" } else { "read the backup of" };
        let failed = |error| match error {
            FileError::Missing => {
                ControlError::Missing(format!("no such file in this backup: {}", file.path))
            }
            error => file.error(verb, error),
        };
        let path = VolumePath::parse(&file.path).map_err(failed)?;
        let saved = match backup {
            Backup::Stored { file, .. } if file_name(&file)?.kind == BackupKind::Dump => {
                return Err(failed(SavedFiles::DUMP));
            }
            Backup::Stored { file, location, holder } => {
                open_stored(control, file, location, &holder)?
            }
            Backup::Offsite { id, repository } => {
                let repository = *repository.unwrap_or_default();
                Box::pin(offsite::files::open(control, repository, &id, (node, &file.volume)))
                    .await?
            }
        };
        match action {
            Action::List(page) => {
                json(&on_thread(move || saved.list(&path, &page)).await?.map_err(failed)?)
            }
            Action::Download => {
                Ok(files::stream(on_thread(move || saved.download(&path)).await?.map_err(failed)?))
            }
            Action::Restore(to, existing) => {
                let volume = local(control).open_volume(&file.volume).await?;
                let restore = move || {
                    VolumeFiles::open(volume)?.restore(
                        &saved,
                        &path,
                        &VolumePath::parse(&to)?,
                        existing,
                    )
                };
                json(&on_thread(restore).await?.map_err(failed)?)
            }
        }
    }

    async fn send(&self, control: &Control, node: NodeId) -> Result<Chunks, ControlError> {
        let response = peer::open(control, node, &Call::post(ROUTE, self)).await?;
        Ok(async_reader(peer::check(response).await?).into_inner())
    }
}

fn open_stored(
    control: &Arc<Control>,
    file: String,
    directory: String,
    holder: &str,
) -> Result<SavedFiles, ControlError> {
    location(&directory)?;
    let holder = peer::find_node(control, holder)?;
    let (control, runtime) = (Arc::clone(control), Handle::current());
    Ok(SavedFiles::Archive(Box::new(move |part| {
        let opened = runtime.block_on(stored::open_part(&control, &file, &directory, holder, part));
        opened.map_err(|error| match error.status() {
            StatusCode::NOT_FOUND => BackupError::NotFound(error.to_string()).into(),
            StatusCode::CONFLICT => BackupError::Conflict(error.to_string()).into(),
            StatusCode::INTERNAL_SERVER_ERROR => BackupError::Failed(error.to_string()).into(),
            _ => BackupError::Unavailable(error.to_string()).into(),
        })
    })))
}

fn json(value: &impl Serialize) -> Result<Chunks, ControlError> {
    let bytes = serde_json::to_vec(value).map_err(|error| ControlError::internal(&error))?;
    Ok(stream::iter([Ok(bytes.into())]).boxed())
}
