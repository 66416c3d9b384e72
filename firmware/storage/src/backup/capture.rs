//! Reading a consistent copy of a volume, for a repository or a download.

use bramble_cluster::{BACKUP_COMMAND_LABEL, BACKUP_EXCLUDE_LABEL, BackupKind, VolumeId};
use bramble_images::{Compression, Compressor, Files};

use super::{
    context::{Backups, spawn_thread},
    error::{BackupError, Result, cannot},
    source::Source,
    spool::{SpoolReader, SpoolWriter, spool, unnamed_file},
};

/// A backup in progress. The application resumes once the volume has been read, even if `data`
/// has not, provided that the node has space to stage it.
#[derive(Debug)]
pub struct Capture {
    /// What it contains.
    pub kind: BackupKind,
    /// The series of backups that it belongs to.
    pub series: VolumeId,
    /// Its bytes.
    pub data: SpoolReader,
}

impl Backups {
    /// Starts a backup for download: a dump if a label names a command, unless `files_only`.
    pub async fn export(
        &self,
        name: &str,
        files_only: bool,
        compression: Compression,
    ) -> Result<Capture> {
        match files_only {
            true => self.capture_files(&self.source(name).await?, compression).await,
            false => self.capture(&self.current_source(name).await?, compression).await,
        }
    }

    pub(super) async fn capture(
        &self,
        source: &Source,
        compression: Compression,
    ) -> Result<Capture> {
        let Some(command) = source.command(BACKUP_COMMAND_LABEL) else {
            return self.capture_files(source, compression).await;
        };
        let dump = self.start_dump(source, command).await?;
        let data = self.produce(compression, move |output| dump.write(output))?;
        Ok(Capture { kind: BackupKind::Dump, series: source.series, data })
    }

    async fn capture_files(&self, source: &Source, compression: Compression) -> Result<Capture> {
        let series = self.require_present(source).await?;
        let mut held = self.hold(source).await?;
        if held.path().is_file() {
            return Err(BackupError::Conflict(format!(
                "a bind mount of a single file cannot be backed up: mount its directory, or list \
                 it in {BACKUP_EXCLUDE_LABEL}"
            )));
        }
        held.pause_users().await.map_err(cannot("pause the volume's containers"))?;
        let data = self.produce(compression, move |output| {
            let packed = Files::of_volume(&held.path()).and_then(|files| files.pack("/.", output));
            drop(held);
            packed.map_err(cannot("archive the volume"))
        })?;
        Ok(Capture { kind: BackupKind::Files, series, data })
    }

    fn produce(
        &self,
        compression: Compression,
        write: impl FnOnce(&mut Compressor<&mut SpoolWriter>) -> Result<()> + Send + 'static,
    ) -> Result<SpoolReader> {
        let (mut writer, reader) = spool(unnamed_file(&self.scratch()).ok());
        spawn_thread(move || {
            let mut output = Compressor::new(&mut writer, compression);
            let written = write(&mut output)
                .and_then(|()| output.finish().map(drop).map_err(cannot("write the backup")));
            writer.close(written.map_err(|error| error.to_string()));
        })?;
        Ok(reader)
    }
}
