//! Copies files into and out of the local node's volumes.

use std::io::Read;

use bramble_api_types::volume::FileInVolume;
use bramble_cluster::Labels;
use bramble_containers::VisitedVolume;
use bramble_images::{Compression, Compressor, Files, FilesError, Unpacking};

use super::{create_local, find};
use crate::{
    Control, ControlError,
    transfers::{Chunks, on_thread, written},
};

const S_IFMT: u32 = 0o170_000;
const S_IFDIR: u32 = 0o040_000;

/// Describes a file or directory in a volume.
pub async fn stat(
    control: &Control,
    name: &str,
    path: String,
) -> Result<FileInVolume, ControlError> {
    let mount = mount(control, name).await?;
    let info = on_thread(move || Files::of_volume(&mount.path())?.look(&path)).await?;
    let info = info.map_err(|error| files_error(name, &error))?;
    Ok(FileInVolume {
        name: info.name,
        size: info.size,
        is_directory: info.mode & S_IFMT == S_IFDIR,
    })
}

/// Archives one file or directory, optionally under a new name. Containers are not paused.
pub async fn copy_out(
    control: &Control,
    name: &str,
    path: String,
    new_name: Option<String>,
    compression: Compression,
) -> Result<Chunks, ControlError> {
    let mount = mount(control, name).await?;
    let (directory, checked) = (mount.path(), path.clone());
    let info = on_thread(move || Files::of_volume(&directory)?.look(&checked)).await?;
    info.map_err(|error| files_error(name, &error))?;
    Ok(written(move |output| {
        let mut output = Compressor::new(output, compression);
        let files = Files::of_volume(&mount.path())?;
        match new_name {
            Some(name) => files.pack_as(&path, &name, &mut output)?,
            None => files.pack(&path, &mut output)?,
        }
        output.finish().map(drop).map_err(FilesError::Write)
    }))
}

/// Unpacks an archive into a directory, even while the volume is in use. A missing volume is created.
pub async fn copy_in(
    control: &Control,
    name: &str,
    path: String,
    archive: impl Read + Send + 'static,
) -> Result<(), ControlError> {
    if control.engine.volumes().find(name).await.is_none() {
        create_local(control, name, Labels::new(), Labels::new()).await?;
    }
    let mount = mount(control, name).await?;
    let unpacked = on_thread(move || {
        Files::of_volume(&mount.path())?.unpack(&path, archive, Unpacking::default())
    });
    unpacked.await?.map_err(|error| files_error(name, &error))
}

/// Mounts a volume until the result is dropped.
async fn mount(control: &Control, name: &str) -> Result<VisitedVolume, ControlError> {
    find(control, name).await?;
    control.engine.keeper().visit_volume(name).await.map_err(|error| ControlError::internal(&error))
}

fn files_error(volume: &str, error: &FilesError) -> ControlError {
    match error {
        FilesError::Missing { path } => {
            ControlError::Missing(format!("no such file in volume {volume}: {path}"))
        }
        FilesError::Io { .. } | FilesError::Write(_) => ControlError::internal(error),
        _ => ControlError::invalid(error),
    }
}
