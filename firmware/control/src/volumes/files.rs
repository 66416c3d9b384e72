//! Reads and changes the files in the local node's volumes.

use std::{
    fmt,
    io::{ErrorKind, Read},
    sync::Arc,
};

use bramble_api_types::{files::SavedFile, volume::FileInVolume};
use bramble_cluster::{Labels, chain};
use bramble_images::{Compression, Compressor, FilesError, TarError};
use bramble_storage::files::{Download, FileError, Owners, VolumeFiles, VolumePath};
use hyper::StatusCode;
use serde::{Deserialize, Serialize};

use super::create_local;
use crate::{
    Control, ControlError, backups,
    transfers::{Chunks, on_thread, written},
};

const S_IFMT: u32 = 0o170_000;
const S_IFDIR: u32 = 0o040_000;

/// A path in a volume, as a request names it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct VolumeFile {
    /// The volume's name, or the path of a bind mount.
    pub volume: String,
    /// The path in it.
    pub path: String,
}

/// The archive of a path in a volume.
pub struct FileArchive {
    /// Its bytes.
    pub chunks: Chunks,
    /// For a database: the suffixes of the journals in it.
    pub journals: Option<Vec<&'static str>>,
}

impl fmt::Debug for FileArchive {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("FileArchive").finish_non_exhaustive()
    }
}

impl VolumeFile {
    /// Runs an operation on its own thread. `verb` names it in errors.
    pub async fn run<T: Send + 'static>(
        &self,
        control: &Arc<Control>,
        verb: &str,
        operation: impl FnOnce(VolumeFiles, &VolumePath) -> Result<T, FileError> + Send + 'static,
    ) -> Result<T, ControlError> {
        let path = VolumePath::parse(&self.path).map_err(|error| self.error(verb, error))?;
        let volume = backups::local(control).open_volume(&self.volume).await?;
        let result = on_thread(move || operation(VolumeFiles::open(volume)?, &path)).await?;
        result.map_err(|error| self.error(verb, error))
    }

    /// Describes it for `volume cp`.
    pub async fn stat(&self, control: &Arc<Control>) -> Result<FileInVolume, ControlError> {
        let path = self.path.clone();
        let info = self.run(control, "read", move |files, _| files.stat_path(&path)).await?;
        Ok(FileInVolume {
            name: info.name,
            size: info.size,
            is_directory: info.mode & S_IFMT == S_IFDIR,
        })
    }

    /// Archives it, optionally under a new name. Containers are paused only to add journals.
    pub async fn copy_out(
        &self,
        control: &Arc<Control>,
        new_name: Option<String>,
        adds_journals: bool,
        compression: Compression,
    ) -> Result<FileArchive, ControlError> {
        let path = self.path.clone();
        let opened = self.run(control, "read", move |files, _| match adds_journals {
            true => files.archive_with_journals(path, new_name),
            false => files.archive(path, new_name),
        });
        let archive = opened.await?;
        let journals = archive.journals.clone();
        let chunks = written(move |output| {
            let mut output = Compressor::new(output, compression);
            archive.write(&mut output)?;
            output.finish().map(drop).map_err(FileError::Io)
        });
        Ok(FileArchive { chunks, journals })
    }

    /// Merges an archive into it. A missing volume is created.
    pub async fn copy_in(
        &self,
        control: &Arc<Control>,
        archive: impl Read + Send + 'static,
        owners: Owners,
    ) -> Result<SavedFile, ControlError> {
        let name = &self.volume;
        if !name.starts_with('/') && control.engine.volumes().find(name).await.is_none() {
            super::primary::check_name(control, name)?;
            create_local(control, name, Labels::new(), Labels::new()).await?;
        }
        self.run(control, "copy to", move |files, path| files.extract(path, archive, owners)).await
    }

    pub(crate) fn error(&self, verb: &str, error: FileError) -> ControlError {
        let Self { volume, path } = self;
        let message = format!("cannot {verb} {path:.300} in volume {volume}: {}", chain(&error));
        let status = match error {
            FileError::Backup(error) => return error.into(),
            FileError::Missing | FileError::Archive(FilesError::Missing { .. }) => {
                return ControlError::Missing(format!("no such file in volume {volume}: {path}"));
            }
            FileError::Conflict(_) => StatusCode::CONFLICT,
            FileError::Changed(_) => StatusCode::PRECONDITION_FAILED,
            FileError::TooLarge => StatusCode::PAYLOAD_TOO_LARGE,
            FileError::Io(source)
            | FileError::Archive(
                FilesError::Io { source, .. } | FilesError::Archive(TarError::Read(source)),
            ) => match source.kind() {
                ErrorKind::StorageFull | ErrorKind::QuotaExceeded => {
                    StatusCode::INSUFFICIENT_STORAGE
                }
                ErrorKind::ResourceBusy => StatusCode::CONFLICT,
                _ if source.raw_os_error().is_some() => StatusCode::INTERNAL_SERVER_ERROR,
                _ => StatusCode::BAD_REQUEST,
            },
            FileError::Invalid(_) | FileError::Archive(_) => StatusCode::BAD_REQUEST,
        };
        ControlError::Refused { status, message }
    }
}

/// Streams a download.
pub fn stream(download: Download) -> Chunks {
    written(move |mut output| download.write(&mut output))
}
