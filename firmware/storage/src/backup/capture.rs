//! Reading a consistent copy of a volume, for a repository or a download.

use std::{
    io::{self, Write},
    path::Path,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bramble_cluster::{BACKUP_COMMAND_LABEL, BackupKind, VolumeId};
use bramble_images::{Compression, Compressor, Files};
use tokio::{sync::oneshot, time::timeout};

use super::{
    context::{Backups, spawn_thread},
    dump::DUMP_TIMEOUT,
    error::{BackupError, Result, cannot},
    moment::DISK_TIMEOUT,
    spool::{SpoolReader, spool, unnamed_file},
};

/// A backup in progress. The application resumes once the volume has been read, even if `data`
/// has not, provided that the node has space to stage it.
#[derive(Debug)]
pub struct Capture {
    /// The kind of backup.
    pub kind: BackupKind,
    /// The series of backups that it belongs to.
    pub series: VolumeId,
    /// Its bytes.
    pub data: SpoolReader,
}

/// The thread that writes a backup. Dropping this fails the backup, so one whose containers resumed
/// early is never stored.
pub(super) struct Producer {
    has_written: Arc<AtomicBool>,
    outcome: oneshot::Receiver<Result<()>>,
}

/// Reports each write to a [`Producer`], and fails without one.
struct Watched<W> {
    output: W,
    has_written: Weak<AtomicBool>,
}

impl Backups {
    /// Starts a backup for download: a dump if one stands for the volume and its service runs,
    /// unless `files_only`.
    pub async fn export(
        &self,
        name: &str,
        files_only: bool,
        compression: Compression,
    ) -> Result<Capture> {
        let source = match files_only {
            true => self.source(name).await?,
            false => self.unlocked_source(name).await?,
        };
        if let Some(command) = source.command(BACKUP_COMMAND_LABEL).filter(|_| !files_only)
            && self.container(&source).await.is_some()
        {
            let dump = self.start_dump(&source, command, DUMP_TIMEOUT).await?;
            let (data, producer) = self.produce(compression, move |output| dump.write(output))?;
            bramble_threads::spawn(producer.finished(None));
            return Ok(Capture { kind: BackupKind::Dump, series: source.series, data });
        }
        let series = self.require_present(&source).await?;
        let mut held = self.hold(&source).await?;
        held.pause_users().await.map_err(cannot("pause the volume's containers"))?;
        let path = held.path();
        let (data, producer) = self.produce(compression, move |output| archive(&path, output))?;
        bramble_threads::spawn(async move {
            // The reader gets the error.
            let _ = producer.finished(Some(DISK_TIMEOUT)).await;
            drop(held);
        });
        Ok(Capture { kind: BackupKind::Files, series, data })
    }

    pub(super) fn produce(
        &self,
        compression: Compression,
        write: impl FnOnce(&mut dyn Write) -> Result<()> + Send + 'static,
    ) -> Result<(SpoolReader, Producer)> {
        let (mut writer, reader) = spool(unnamed_file(&self.scratch()).ok());
        let (finished, outcome) = oneshot::channel();
        let producer = Producer { has_written: Arc::default(), outcome };
        let has_written = Arc::downgrade(&producer.has_written);
        spawn_thread(move || {
            let mut output = Compressor::new(&mut writer, compression);
            let written = write(&mut Watched { output: &mut output, has_written });
            let written = written
                .and_then(|()| output.finish().map(drop).map_err(cannot("write the backup")));
            let closed = writer.close(written.map_err(|error| error.to_string()));
            let _ = finished.send(closed.map_err(BackupError::Failed));
        })?;
        Ok((reader, producer))
    }
}

impl Producer {
    /// Waits until the source has been read. Fails if nothing arrives within one `silence`.
    pub(super) async fn finished(mut self, silence: Option<Duration>) -> Result<()> {
        loop {
            if let Ok(outcome) = timeout(silence.unwrap_or(Duration::MAX), &mut self.outcome).await
            {
                return outcome.map_err(cannot("finish the backup"))?;
            }
            if !self.has_written.swap(false, Ordering::Relaxed) {
                return Err(BackupError::Failed("a volume's disk does not respond".to_owned()));
            }
        }
    }
}

impl<W: Write> Write for Watched<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let cancelled = || io::Error::other("the backup was cancelled");
        self.has_written.upgrade().ok_or_else(cancelled)?.store(true, Ordering::Relaxed);
        self.output.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.output.flush()
    }
}

/// Archives a directory as `./` and its contents, or a single file as one entry. Blocks.
pub(super) fn archive(path: &Path, output: impl Write) -> Result<()> {
    let path = path.canonicalize().map_err(cannot("open the volume"))?;
    let (root, entry) = match path.parent().zip(path.file_name()).filter(|_| path.is_file()) {
        Some((directory, file)) => (directory, format!("/{}", file.to_string_lossy())),
        None => (&*path, "/.".to_owned()),
    };
    let packed = Files::of_volume(root).and_then(|files| files.pack(&entry, output));
    packed.map_err(cannot("archive the volume"))
}
