//! The work that a node does on the files of shared folders.

use std::{path::Path, sync::Arc};

use bramble_api_types::files::PageRequest;
use bramble_cluster::shared_folder::SharedPath;
use bramble_containers::create_host_path;
use bramble_images::Compression;
use bramble_storage::files::Owners;
use serde::{Deserialize, Serialize};

use crate::{
    Control, ControlError,
    peer::{self, NodeRequest},
    transfers::{on_thread, reader},
    volumes::files::VolumeFile,
};

/// More than the number of shared folders, so a full page has an entry that is none of them.
const LISTED_ENTRIES: usize = 100;

/// A request to the node that has the files.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Job {
    /// Creates a directory in a shared folder, or the shared folder itself.
    Create {
        /// Its real path.
        path: String,
    },
    /// Returns the names of the first entries of a directory.
    List(VolumeFile),
    /// Merges the contents of a directory into a shared folder. Overwritten files go to the trash.
    Copy {
        /// The directory.
        from: VolumeFile,
        /// The real path of the destination.
        to: String,
    },
}

impl NodeRequest for Job {
    const ROUTE: &'static str = "/bramble/node-shared-folders";
    type Output = Vec<String>;

    async fn run(self, control: &Arc<Control>) -> Result<Vec<String>, ControlError> {
        match self {
            Self::Create { path } => create(control, path).await.map(|_| Vec::new()),
            Self::List(directory) => {
                let request = PageRequest { limit: LISTED_ENTRIES, ..PageRequest::default() };
                let page =
                    directory.run(control, "list", move |files, path| files.list(path, &request));
                Ok(page.await?.entries.into_iter().map(|entry| entry.name).collect())
            }
            Self::Copy { from, to } => {
                let destination = create(control, to).await?;
                let contents = VolumeFile { path: format!("{}/.", from.path), ..from };
                let archive = contents.copy_out(control, None, false, Compression::None).await?;
                let archive = reader(peer::stream_body(archive.chunks));
                Ok(destination.copy_in(control, archive, Owners::Keep).await?.warnings)
            }
        }
    }
}

/// Returns the directory as a path in its shared folder's volume.
async fn create(control: &Control, path: String) -> Result<VolumeFile, ControlError> {
    let shared =
        SharedPath::parse(&path).filter(|shared| shared.name.is_some() && !shared.is_alias());
    let shared = shared
        .ok_or_else(|| ControlError::BadRequest(format!("{path} is not in a shared folder")))?;
    let created = VolumeFile { volume: shared.volume_name(), path: format!("/{}", shared.inside) };
    let layout = control.engine.supervisor().layout().clone();
    let result = on_thread(move || {
        let created = create_host_path(&layout, Path::new(&path));
        created.map_err(|error| ControlError::Conflict(format!("failed to create {path}: {error}")))
    });
    result.await?.map(|()| created)
}
