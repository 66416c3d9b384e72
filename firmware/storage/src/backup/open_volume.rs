//! Coordinates access to a volume's single files with its backups, restores and moves.

use std::{
    fs::File,
    io::{self, Read, Write},
    path::PathBuf,
    time::{Duration, Instant},
};

use bramble_cluster::{FILE_LABEL, shared_folder::SharedPath};
use bramble_containers::{LockedVolume, TemporaryMount};
use bramble_planner::volumes::edits::copy_obstacle;
use futures_util::FutureExt;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use super::{
    context::{Backups, on_thread, spawn_thread},
    error::{BackupError, Result, cannot},
    restore::Growth,
    source::Source,
    spool::{SpoolReader, has_space, spool, unnamed_file},
    trash::OpenItem,
};
use crate::{
    trash::{Trash, VOLUME_PREFIX},
    tree::path_of,
};

/// A change waits this long for a backup, or as long as its upload took.
const LOCK_TIMEOUT: Duration = Duration::from_secs(20);
/// The bytes transferred between two checks. A smaller file may use the disk's reserve, so that a
/// configuration can be corrected on a nearly full disk.
const CHECK_BYTES: usize = 2 << 20;

/// A mounted volume or bind mount of this node. All methods block.
#[derive(Debug)]
pub struct OpenVolume {
    pub(crate) path: PathBuf,
    backups: Backups,
    source: Source,
    runtime: Handle,
    opened_at: Instant,
    _visit: Option<TemporaryMount>,
}

/// A transfer that fails once `check` does.
struct Checked<T, F> {
    stream: T,
    check: F,
    unchecked_bytes: usize,
}

impl Backups {
    /// Mounts a volume or finds a tracked bind mount. An item of the trash opens as a read-only volume.
    pub async fn open_volume(&self, name: &str) -> Result<OpenVolume> {
        if let Some(key) = name.strip_prefix(VOLUME_PREFIX) {
            let OpenItem { item, visit } = self.open_item(key).await?;
            return Ok(OpenVolume {
                path: on_thread(move || item.files().map_err(cannot("read the entry"))).await?,
                backups: self.clone(),
                source: Source { name: name.to_owned(), ..Source::default() },
                runtime: Handle::current(),
                opened_at: Instant::now(),
                _visit: visit,
            });
        }
        let source = self.source(name).await?;
        self.require_present(&source).await?;
        let (path, _visit) = match &source.directory {
            Some(directory) if name.starts_with('/') => (directory.clone(), None),
            _ => {
                let visit = self.engine.supervisor().mount_volume(name).await;
                let visit = visit.map_err(cannot("mount the volume"))?;
                (visit.path(), Some(visit))
            }
        };
        let (runtime, opened_at) = (Handle::current(), Instant::now());
        Ok(OpenVolume { path, backups: self.clone(), source, runtime, opened_at, _visit })
    }
}

impl OpenVolume {
    /// The name of the file, if the volume holds a stack's single file.
    pub(crate) fn mounted_file(&self) -> Option<&String> {
        self.source.labels.get(FILE_LABEL)
    }

    pub(crate) fn is_shared_folder(&self) -> bool {
        SharedPath::parse(&self.source.name).is_some()
    }

    /// A directory whose hidden entries the daemon deletes at startup.
    pub(crate) fn scratch(&self) -> PathBuf {
        self.backups.engine.supervisor().layout().volumes()
    }

    pub(crate) fn name(&self) -> &str {
        &self.source.name
    }

    pub(crate) fn trash(&self) -> Trash {
        self.backups.trash()
    }

    /// Runs `change` while no container uses the volume, and then lets them start again.
    pub(crate) fn while_stopped<T>(
        &self,
        lock: LockedVolume,
        change: impl FnOnce() -> T,
    ) -> Result<T> {
        let engine = &self.backups.engine;
        let standalone = self.runtime.block_on(self.backups.stop_tasks(&lock))?;
        let stopped = self.runtime.block_on(async {
            for container in &standalone {
                self.backups.set_pending_start(&container.id.to_string(), true).await;
                let stopped = engine.stop(container.id, None, None).boxed().await;
                stopped.map_err(cannot(format!("stop container {}", container.name)))?;
            }
            Backups::wait_until_unused(&lock).await
        });
        let mut result = stopped.map(|()| change());
        drop(lock);
        for container in &standalone {
            if let Err(error) = self.runtime.block_on(engine.start(container.id).boxed()) {
                let error = cannot(format!("restart container {}", container.name))(error);
                result = result.and(Err(error));
            }
            self.runtime.block_on(self.backups.set_pending_start(&container.id.to_string(), false));
        }
        result
    }

    pub(crate) fn is_in_use(&self, lock: &LockedVolume) -> bool {
        !self.runtime.block_on(lock.users()).is_empty()
    }

    pub(crate) fn check_writable(&self) -> Result<()> {
        if self.source.name.starts_with(VOLUME_PREFIX) {
            return Err(BackupError::Invalid(
                "the files in the trash cannot be changed".to_owned(),
            ));
        }
        self.runtime
            .block_on(self.backups.cluster.check_writable(self.source.id, &self.source.name))
    }

    /// Takes the volume's lock, provided that no operation would discard a change made under it.
    pub(crate) fn lock(&self) -> Result<LockedVolume> {
        let deadline = Instant::now() + self.opened_at.elapsed().max(LOCK_TIMEOUT);
        loop {
            let held = self.runtime.block_on(self.backups.hold(&self.source));
            self.check_writable()?;
            if !matches!(held, Err(BackupError::Conflict(_))) || Instant::now() > deadline {
                return held;
            }
        }
    }

    pub(crate) fn mount_sources(&self, lock: &LockedVolume) -> Vec<PathBuf> {
        self.runtime.block_on(lock.mount_sources())
    }

    pub(crate) fn pause_users(&self, lock: &mut LockedVolume) -> Result<()> {
        self.runtime.block_on(lock.pause_users()).map_err(cannot("pause the volume's containers"))
    }

    /// Keeps the files from changing until the result is dropped. Those in the trash never change.
    pub(crate) fn pause(&self) -> Result<Option<LockedVolume>> {
        if self.source.name.starts_with(VOLUME_PREFIX) {
            return Ok(None);
        }
        let mut lock = self.runtime.block_on(self.backups.hold(&self.source))?;
        self.pause_users(&mut lock)?;
        Ok(Some(lock))
    }

    /// Runs `write` on its own thread, and then releases `lock`. A slow reader does not delay that,
    /// provided that the node has space to stage the output.
    pub(crate) fn spool(
        &self,
        lock: Option<LockedVolume>,
        write: impl FnOnce(&mut dyn Write) -> std::result::Result<(), String> + Send + 'static,
    ) -> Result<SpoolReader> {
        let (mut writer, reader) = spool(unnamed_file(&self.backups.scratch()).ok());
        spawn_thread(move || {
            let written = write(&mut writer);
            drop(lock);
            // The reader reports a failure.
            let _ = writer.close(written);
        })?;
        Ok(reader)
    }

    /// Wraps data that is written to `directory`. Reads wait for a replicated volume to grow, and
    /// fail before the disk is full.
    pub(crate) fn pace(&self, data: impl Read, directory: &File) -> impl Read {
        let stream = self.growth().pace(
            data,
            path_of(directory),
            self.runtime.clone(),
            CancellationToken::new(),
        );
        let stays = self.stays();
        let check = move || match has_space(directory) {
            true => stays(),
            false => Err(io::Error::new(io::ErrorKind::StorageFull, "the disk is almost full")),
        };
        Checked { stream, check, unchecked_bytes: 0 }
    }

    /// Wraps the destination of a download.
    pub(crate) fn watch(&self, stream: impl Write) -> impl Write {
        Checked { stream, check: self.stays(), unchecked_bytes: 0 }
    }

    fn growth(&self) -> Growth {
        Growth { backups: self.backups.clone(), volume: Some(self.source.id) }
    }

    /// A check that fails once the volume starts to leave this node, which open files would delay.
    pub(super) fn stays(&self) -> impl Fn() -> io::Result<()> {
        let cluster = &self.backups.cluster;
        let obstacle =
            || copy_obstacle(cluster.map().volumes.get(&self.source.id)?, cluster.node());
        let known = obstacle();
        move || match obstacle().filter(|reason| Some(reason) != known.as_ref()) {
            Some(reason) => Err(io::Error::new(io::ErrorKind::ResourceBusy, reason)),
            None => Ok(()),
        }
    }
}

impl<T, F: Fn() -> io::Result<()>> Checked<T, F> {
    fn count(&mut self, bytes: usize) -> io::Result<usize> {
        self.unchecked_bytes += bytes;
        if self.unchecked_bytes >= CHECK_BYTES {
            (self.check)()?;
            self.unchecked_bytes = 0;
        }
        Ok(bytes)
    }
}

impl<T: Read, F: Fn() -> io::Result<()>> Read for Checked<T, F> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.stream.read(buffer).and_then(|bytes| self.count(bytes))
    }
}

impl<T: Write, F: Fn() -> io::Result<()>> Write for Checked<T, F> {
    fn write(&mut self, buffer: &[u8]) -> io::Result<usize> {
        self.stream.write(buffer).and_then(|bytes| self.count(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.stream.flush()
    }
}

#[cfg(test)]
#[cfg(feature = "system-tests")]
mod tests;
