//! The changes that a node makes to its own trash. A job continues if its sender is lost.

use std::{io, sync::Arc};

use bramble_api_types::trash::TrashRestored;
use bramble_cluster::operation::{RestorePart, RestoreSource};
use futures_util::FutureExt;
use serde::{Deserialize, Serialize};

use crate::{Control, ControlError, backups, peer::NodeRequest, volumes::files::VolumeFile};

/// `GET` lists a node's items, and `POST` runs a [`Job`].
pub const ROUTE: &str = "/bramble/trash-items";

/// A change to the item with a key.
#[derive(Debug, Serialize, Deserialize)]
pub enum Job {
    /// Delete it.
    Delete(String),
    /// Merge its files into a volume.
    RestoreFiles {
        /// The item.
        key: String,
        /// The file or directory that was changed.
        file: VolumeFile,
    },
    /// Replace the files of a volume, on a node that is in no cluster.
    RestoreVolume {
        /// The item.
        key: String,
        /// The volume's name.
        name: String,
    },
}

impl NodeRequest for Job {
    const ROUTE: &'static str = ROUTE;
    type Output = TrashRestored;

    async fn run(self, control: &Arc<Control>) -> Result<Self::Output, ControlError> {
        let control = Arc::clone(control);
        let task = bramble_threads::spawn(async move { self.act(&control).boxed().await });
        task.await.map_err(|error| ControlError::internal(&error))?
    }
}

impl Job {
    async fn act(self, control: &Arc<Control>) -> Result<TrashRestored, ControlError> {
        let backups = backups::local(control);
        let mut result = TrashRestored::default();
        match self {
            Self::Delete(key) => result.warnings.extend(backups.delete_from_trash(&key).await?),
            Self::RestoreFiles { key, file } => {
                let name = &file.volume;
                if !name.starts_with('/') && control.engine.volumes().find(name).await.is_none() {
                    let host = control.node.facts().description.hostname.clone();
                    return Err(ControlError::Conflict(format!(
                        "volume {name} was removed: run `bramble volume create {name} --node \
                         {host}` first, or download the files with `bramble trash cat`"
                    )));
                }
                let restored = file.run(control, "restore", move |files, path| {
                    files.restore_from_trash(&key, path)
                });
                let restored = restored.await?;
                result.trash = restored.trash;
                result.warnings = restored.warnings;
            }
            Self::RestoreVolume { key, name } => {
                let source = RestoreSource::Trash { key, holder: control.cluster.node };
                let part = RestorePart { name, source, ..RestorePart::default() };
                let restored = backups.restore_alone(part, Box::new(io::empty()), true, false);
                result.trash = restored.boxed().await?.trash;
            }
        }
        Ok(result)
    }
}
