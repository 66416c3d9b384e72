//! Restoring a volume's files, into an existing volume or a new one.

use std::{
    fs,
    io::{self, Read},
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use bramble_cluster::{BackupName, Labels, VolumeId, chain};
use bramble_containers::{HeldVolume, Replacement};
use bramble_images::{Files, FilesError, TarError, Unpacking};
use bramble_planner::backup::Lineage;
use tokio::time::{sleep, timeout};

use super::{
    context::{Backups, on_thread},
    dump,
    error::{BackupError, Result, cannot},
    stopped::{StoppedContainers, require_unused},
};

const REGISTER_TIMEOUT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(25);

/// How to restore a volume.
#[derive(Debug, Clone, Default)]
pub struct RestoreOptions {
    /// Whether containers that use the volume may be stopped and restarted.
    pub may_stop: bool,
    /// The unavailable volume that the restored one stands in for, and takes its labels from.
    pub replaces: Option<VolumeId>,
    /// The stored backup that the input is.
    pub backup: Option<BackupName>,
}

/// Where the files go.
struct Destination {
    directory: Option<PathBuf>,
    labels: Labels,
    is_new: bool,
}

impl Backups {
    /// Replaces all files of a volume with those of an archive. Returns whether the volume is new.
    /// The caller must not cancel this, or stopped containers stay stopped.
    pub async fn restore_files(
        &self,
        name: &str,
        options: &RestoreOptions,
        input: impl Read + Send + 'static,
    ) -> Result<bool> {
        let unpack = move |parent: &Path, directory: &str| {
            let whole = Unpacking { is_whole: true, ..Unpacking::default() };
            let unpacked =
                Files::of_volume(parent).and_then(|it| it.unpack(directory, input, whole));
            unpacked.map(drop).map_err(not_unpacked)
        };
        self.replace_files(name, options, unpack).await
    }

    /// [`Self::restore_files`] with the files that `fill` writes. It gets the parent and the name of
    /// the staging directory, and may block.
    pub(super) async fn replace_files(
        &self,
        name: &str,
        options: &RestoreOptions,
        fill: impl FnOnce(&Path, &str) -> Result<()> + Send + 'static,
    ) -> Result<bool> {
        let Destination { directory, labels, is_new } = self.destination(name, options).await?;
        let held = self.engine.keeper().reserve_volume(name, directory).await?;
        if !options.may_stop {
            require_unused(self, &held).await?;
        }
        let staged = on_thread(move || {
            let replacement = begin(&held, labels)?;
            let (parent, directory) = replacement.place();
            fill(parent, directory)?;
            replacement.sync().map_err(cannot("write the restored files"))?;
            Ok((held, replacement))
        });
        let (held, replacement) = staged.await?;
        let mut containers = StoppedContainers::default();
        let stopped = containers.stop(self, &held).await;
        let committed = on_thread(move || {
            let commit =
                |()| held.commit(&replacement).map_err(cannot("replace the volume's files"));
            let committed = stopped.and_then(commit);
            // In this order: the next restore may use the same staging directory.
            drop(replacement);
            drop(held);
            committed
        });
        let committed = committed.await;
        containers.restart(self).await;
        committed?;
        self.set_awaiting_dump(name, false).await?;
        Ok(is_new)
    }

    /// Verifies a dump and creates the empty volume on which its service can start and load it.
    /// Returns whether the volume is new.
    pub async fn create_for_dump(
        &self,
        name: &str,
        options: &RestoreOptions,
        input: impl Read + Send + 'static,
    ) -> Result<bool> {
        let Destination { directory, labels, is_new } = self.destination(name, options).await?;
        on_thread(move || dump::verify(input)).await?;
        if is_new {
            let held = self.engine.keeper().reserve_volume(name, directory).await?;
            self.state.update(|saved| saved.awaiting_dump.extend([name.to_owned()])).await;
            on_thread(move || {
                if has_files(&held.path()) {
                    return Err(occupied(held.name()));
                }
                held.commit(&begin(&held, labels)?).map_err(cannot("create the volume"))
            })
            .await?;
            self.set_awaiting_dump(name, true).await?;
        }
        Ok(is_new)
    }

    /// Waits until the cluster has recorded a restored volume or bind as usable.
    pub async fn wait_until_recorded(&self, name: &str) -> Result<VolumeId> {
        // The reconciler watches this directory, but not the sources of bind mounts.
        let watched = fs::File::open(self.engine.keeper().layout().volumes());
        let times =
            fs::FileTimes::new().set_accessed(SystemTime::now()).set_modified(SystemTime::now());
        watched.and_then(|it| it.set_times(times)).map_err(cannot("announce the volume"))?;
        let recorded = timeout(REGISTER_TIMEOUT, async {
            loop {
                if let Ok(source) = self.source(name).await
                    && self.cluster.map().volumes.get(&source.id).is_some_and(|it| it.is_usable())
                {
                    return source.id;
                }
                sleep(POLL_INTERVAL).await;
            }
        });
        recorded.await.map_err(|_| {
            BackupError::Unavailable(format!(
                "volume {name} was created, but the cluster has not recorded it yet: once `bramble \
                 volume ls` shows it, run `bramble volume use {name}`"
            ))
        })
    }

    async fn destination(&self, name: &str, options: &RestoreOptions) -> Result<Destination> {
        let map = self.cluster.map();
        let replaced = options.replaces.map(|id| {
            let volume = map.volumes.get(&id).filter(|volume| volume.copy.name == name);
            volume.ok_or_else(|| BackupError::NotFound(format!("no volume {name} has the id {id}")))
        });
        let mut labels = replaced.transpose()?.map(|it| it.copy.labels.clone()).unwrap_or_default();
        Lineage::extend(&mut labels, options.replaces, options.backup.as_ref());
        if name.starts_with('/') && options.replaces.is_some() {
            let directory = self.bind_directory(name);
            if has_files(&directory) {
                return Err(occupied(name));
            }
            return Ok(Destination { directory: Some(directory), labels, is_new: true });
        }
        let source = match self.source(name).await {
            Err(BackupError::NotFound(_)) if !name.starts_with('/') => {
                return Ok(Destination { directory: None, labels, is_new: true });
            }
            source => source?,
        };
        let known = map.volumes.get(&source.id);
        // A missing volume may have lost only its data directory.
        let is_same = options.replaces == Some(source.id);
        // The other exception is what an earlier attempt left before it could switch the services.
        if let Some(replaced) = options.replaces.filter(|_| !is_same)
            && !(Lineage::of(&source.labels).includes(replaced)
                && known.is_none_or(|volume| volume.users.is_empty() && !volume.is_superseded))
        {
            return Err(occupied(name));
        }
        if known.is_some_and(|volume| volume.migration.is_some()) {
            return Err(BackupError::Conflict(format!("volume {name} is being moved")));
        }
        if source.is_file_system {
            return Err(BackupError::Conflict(format!(
                "volume {name} is a disk or network share and cannot be replaced atomically: \
                 restore into a new volume and copy the files with `bramble volume cp`"
            )));
        }
        let mut labels = source.labels;
        Lineage::extend(&mut labels, None, options.backup.as_ref());
        Ok(Destination { directory: source.directory, labels, is_new: is_same })
    }
}

fn has_files(directory: &Path) -> bool {
    fs::read_dir(directory).is_ok_and(|mut entries| entries.next().is_some())
}

fn occupied(name: &str) -> BackupError {
    BackupError::Conflict(format!(
        "the destination node already has a different volume {name}: choose another node with \
         --node, or switch to that volume with `bramble volume use`"
    ))
}

fn begin(held: &HeldVolume, labels: Labels) -> Result<Replacement> {
    held.begin_replacement(labels).map_err(|error| {
        let message = format!("cannot restore {}: {}", held.name(), chain(&error));
        match error.kind() {
            io::ErrorKind::InvalidInput => BackupError::Invalid(message),
            _ => BackupError::Failed(message),
        }
    })
}

fn not_unpacked(error: FilesError) -> BackupError {
    let reason = match &error {
        FilesError::Io { source, .. } | FilesError::Archive(TarError::Read(source)) => {
            match (source.raw_os_error(), source.kind()) {
                (Some(_), _) | (_, io::ErrorKind::StorageFull) => {
                    return cannot("unpack the backup, so nothing was changed")(error);
                }
                (_, io::ErrorKind::UnexpectedEof) => "it is truncated".to_owned(),
                _ => format!("it is truncated or corrupt ({})", chain(source)),
            }
        }
        FilesError::Archive(error) => chain(error),
        error => chain(error),
    };
    BackupError::Invalid(format!("invalid backup: {reason}; nothing was changed"))
}
