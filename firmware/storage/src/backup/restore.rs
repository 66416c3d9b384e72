//! A node's jobs in a restore. Each can be repeated, because its progress is in the staging directory.

mod checkpoint;
mod exchange;
mod growth;
mod input;
mod loader;
mod local;
mod sandbox;
mod stopped;

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use bramble_cluster::{
    BackupRule, BackupTarget, VolumeCopy, chain, has_shared_options,
    operation::{RestorePart, RestoreSource},
};
use bramble_containers::{
    HoldError, Layout, LockedVolume, Replacement, TemporaryMount, probe_volume,
};
use futures_util::FutureExt;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use self::exchange::Exchange;
pub use self::{
    checkpoint::{Checkpoint, CheckpointSpace},
    growth::Growth,
    input::RestoreInput,
    local::RestoredVolume,
    sandbox::Loader,
};
use super::{
    context::{Backups, on_thread},
    error::{BackupError, Result, cannot},
    holdings::carry_over,
};
use crate::{
    deletion::{Reason, delete_file},
    trash::Loan,
};

/// Marks a complete and verified backup in the staging directory.
const STAGED: &str = "staged";
/// The staged dump.
const DUMP: &str = "dump";

/// One volume of a restore, on its node.
#[derive(Debug)]
pub struct StagedVolume {
    backups: Backups,
    part: RestorePart,
    /// The host directory behind a bind mount or a volume with bind options.
    directory: Option<PathBuf>,
    replacement: Replacement,
    /// The key of the staging directory, if the restore is an operation.
    key: Option<String>,
    /// Keeps the disk of a volume with driver options mounted.
    _visit: Option<TemporaryMount>,
}

impl Backups {
    /// Finds the staging directory of a volume. See [`Replacement::of_volume`] for `key`.
    pub async fn staged_volume(
        &self,
        part: RestorePart,
        key: Option<String>,
    ) -> Result<StagedVolume> {
        let own_key = key.clone();
        let staged = self.staged_by(part, move |layout, name, path| {
            let found = match path {
                Some(path) => Replacement::of_path(layout, name, path, key.as_deref()),
                None => Replacement::of_volume(layout, name, key.as_deref()),
            };
            found.map_err(failed(&format!("restore {name}")))
        });
        Ok(StagedVolume { key: own_key, ..staged.boxed().await? })
    }

    /// `find` gets the volume's name, and its host path if it has one.
    async fn staged_by(
        &self,
        part: RestorePart,
        find: impl FnOnce(&Layout, &str, Option<&Path>) -> Result<Replacement> + Send + 'static,
    ) -> Result<StagedVolume> {
        let (name, supervisor) = (part.name.clone(), self.engine.supervisor());
        let (mut directory, mut visit) = (None, None);
        if name.starts_with('/') {
            directory = Some(self.bind_directory(&name));
        } else if let Some(volume) = self.engine.volumes().find(&name).await {
            let source = self.source(&name).await?;
            if has_shared_options(&volume.options) {
                return Err(is_share(&name));
            } else if source.is_file_system {
                visit =
                    Some(supervisor.mount_volume(&name).await.map_err(cannot("mount the volume"))?);
            }
            directory = source.directory;
        }
        let path = directory.clone().or_else(|| visit.as_ref().map(TemporaryMount::path));
        let layout = supervisor.layout().clone();
        let replacement = on_thread(move || find(&layout, &name, path.as_deref())).await?;
        Ok(StagedVolume {
            backups: self.clone(),
            part,
            directory,
            replacement,
            key: None,
            _visit: visit,
        })
    }

    /// A volume or bind mount as it is on this node's disk.
    pub async fn probe(&self, name: &str) -> Result<Option<VolumeCopy>> {
        let (map, node) = (self.cluster.map(), self.cluster.node());
        let (layout, name) = (self.engine.supervisor().layout().clone(), name.to_owned());
        on_thread(move || {
            let hostname = map.nodes.get(&node).map_or("", |known| &known.hostname);
            probe_volume(&layout, (node, hostname), &name).map_err(cannot("read the volume"))
        })
        .await
    }
}

impl StagedVolume {
    /// Follows the volume's size, if it is replicated.
    pub fn growth(&self) -> Growth {
        Growth { backups: self.backups.clone(), volume: self.part.existing }
    }

    /// Whether [`Self::stage`] has succeeded.
    pub async fn is_staged(&self) -> Result<bool> {
        self.on_disk("read the staged files", |staging| staging.has(STAGED)).await
    }

    /// Writes and verifies a backup beside the data, and returns warnings.
    pub async fn stage(&self, input: RestoreInput) -> Result<Vec<String>> {
        self.require_expected().await?;
        let exchange = self.exchange();
        let directory = self.replacement.file("");
        let grow = self.growth().waiter(directory, Handle::current(), CancellationToken::new());
        let action = format!("restore {}", self.part.name);
        let started = self.on_disk(&action, move |_| exchange.begin(grow)).await;
        started.map_err(|error| BackupError::Conflict(error.to_string()))?;
        let warnings = input.write(&self.part, &self.replacement, self.growth()).await?;
        let labels = self.part.labels.clone();
        self.on_disk("write the restored files", move |staging| {
            if fs::metadata(staging.target())
                .is_ok_and(|old| old.is_dir() != staging.files().is_dir())
            {
                let reason = "only one of the backup and the volume is a directory";
                return Err(io::Error::new(io::ErrorKind::InvalidInput, reason));
            }
            staging.set_lineage(&labels);
            staging.mark(STAGED)
        })
        .await?;
        Ok(warnings)
    }

    /// Stops the containers that still use the volume, and keeps new ones from starting while the
    /// result lives.
    pub async fn quiesce(&self) -> Result<LockedVolume> {
        if !self.is_staged().await? {
            let reason = "the staged files are missing: check that the volume's disk is mounted";
            return Err(BackupError::Conflict(reason.to_owned()));
        }
        let held = self.hold().await?;
        self.stop_users(&held).await?;
        Ok(held)
    }

    /// Puts the staged files in place.
    pub async fn switch(&self, held: LockedVolume) -> Result<()> {
        if !self.on_disk("read the staged files", Replacement::has_begun_switch).await? {
            self.require_expected().await?;
        }
        let exchange = self.exchange();
        self.on_disk("replace the volume's files", move |staging| {
            held.switch(staging)?;
            exchange.carry_excluded()
        })
        .await
    }

    /// Puts the previous files back.
    pub async fn undo(&self, held: LockedVolume) -> Result<()> {
        let exchange = self.exchange();
        self.on_disk("put back the previous files", move |staging| {
            exchange.return_excluded()?;
            held.undo(staging)
        })
        .await
    }

    /// The backup targets of this node that lie inside the volume, relative to it.
    async fn repositories(&self) -> Vec<PathBuf> {
        let (locations, mut inside) = (self.backups.state.saved().repositories.clone(), Vec::new());
        for target in locations.iter().filter_map(|location| BackupTarget::parse(location)) {
            inside.extend(match self.backups.resolved(&target).await {
                BackupTarget::Volume { name, directory, .. } => {
                    (name == self.part.name).then(|| directory.into())
                }
                BackupTarget::Directory(path) => self.directory.as_ref().and_then(|directory| {
                    Some(
                        self.backups.bind_directory(&path).strip_prefix(directory).ok()?.to_owned(),
                    )
                }),
            });
        }
        inside
    }

    /// Restarts the standalone containers, and deletes the staging directory. The files that a
    /// committed operation has replaced go to the trash, and the ID of their entry is returned.
    pub async fn clean(&self, is_committed: bool) -> Result<Option<String>> {
        // Without type erasure, the callers' futures exceed the compiler's recursion limit.
        let restarted = self.restart_users().boxed().await;
        let repositories = self.repositories().await;
        let exchange = self.exchange();
        let cleaned =
            self.on_disk("clean up", move |_| clean_up(&exchange, is_committed, &repositories));
        let entry = cleaned.await?;
        self.backups.engine.supervisor().recheck_volumes();
        if is_committed && self.part.existing.is_some() {
            self.backups.set_awaiting_dump(&self.part.name, false).await?;
            self.request_backup().boxed().await;
        }
        restarted.map(|()| entry)
    }

    fn exchange(&self) -> Exchange {
        Exchange {
            layout: self.backups.engine.supervisor().layout().clone(),
            part: self.part.clone(),
            key: self.key.clone(),
            staging: self.replacement.clone(),
        }
    }

    /// Makes a backup due if the data came from another volume, so that none of its own has it.
    /// Other restores do not, because each would expire a backup that the administrator may want to
    /// try next.
    async fn request_backup(&self) {
        let source = self.backups.source(&self.part.name).await.ok();
        let rule = source.and_then(|source| BackupRule::of(&source.labels).ok()?);
        // A new backup would expire the only backup of the overwritten data.
        if rule.is_none_or(|rule| rule.keep.count() < 2) {
            return;
        }
        let origin = match &self.part.source {
            RestoreSource::Offsite { volume, .. } => Some(*volume),
            source => source.backup_name().and_then(|name| name.volume),
        };
        if let Some((own, _)) = self.part.existing.zip(origin).filter(|(own, origin)| own != origin)
        {
            self.backups.state.update(|saved| drop(saved.history.remove(&own.to_string()))).await;
        }
    }

    async fn hold(&self) -> Result<LockedVolume> {
        let held = self
            .backups
            .engine
            .supervisor()
            .reserve_volume(&self.part.name, self.directory.clone());
        held.await.map_err(|error| match error {
            HoldError::Busy { .. } => BackupError::Unavailable(error.to_string()),
            HoldError::Volume(_) => error.into(),
        })
    }

    /// Fails if the restore would overwrite data other than the volume that it was planned for.
    async fn require_expected(&self) -> Result<()> {
        let (name, found) = (&self.part.name, self.backups.probe(&self.part.name).await?);
        if found.as_ref().is_some_and(|copy| copy.is_shared) {
            return Err(is_share(name));
        }
        let Some(id) = self.part.existing else {
            let entries = self.on_disk("read the volume", Replacement::mount_entries).await?;
            if found.is_none_or(|copy| copy.is_empty)
                || entries.is_some_and(|names| names.is_empty())
            {
                return Ok(());
            }
            return Err(BackupError::Conflict(format!(
                "the destination node already has a different volume {name}: move it away, choose \
                 another node with --node, or switch to it with `bramble volume use`"
            )));
        };
        let known = self.backups.cluster.map().volumes.get(&id).cloned();
        let is_same = |copy: VolumeCopy| {
            copy.id == id && (!copy.is_path() || known.is_none_or(|known| copy.holds(&known.copy)))
        };
        let reason =
            format!("volume {name} is missing or was replaced: check that its disk is mounted");
        if found.is_some_and(is_same) { Ok(()) } else { Err(BackupError::Conflict(reason)) }
    }

    async fn on_disk<T: Send + 'static>(
        &self,
        action: &str,
        work: impl FnOnce(&Replacement) -> io::Result<T> + Send + 'static,
    ) -> Result<T> {
        let (replacement, failed) = (self.replacement.clone(), failed(action));
        on_thread(move || work(&replacement).map_err(failed)).await
    }
}

/// The blocking part of [`StagedVolume::clean`].
fn clean_up(
    exchange: &Exchange,
    is_committed: bool,
    repositories: &[PathBuf],
) -> io::Result<Option<String>> {
    let staging = &exchange.staging;
    if !is_committed && staging.may_hold_previous()? {
        // An interrupted cleanup may have deleted the marker of the undo before that of the switch.
        if !staging.has(STAGED)? && !Loan::is_open(staging)? {
            return staging.discard().map(|()| None);
        }
        // A cluster that was recovered from an outdated log may not know of the switch.
        let path = staging.files();
        return Err(io::Error::other(format!("{} may hold the previous files", path.display())));
    }
    let mut entry = Ok(None);
    let _loan = if is_committed { None } else { exchange.take_back()? };
    if is_committed {
        // Whatever cannot be carried goes to the trash with the rest.
        entry = carry_own_files(staging, repositories).and(Ok(exchange.commit()?));
    } else if let Err(error) = exchange.fence() {
        tracing::warn!(%error, "failed to record the end of a restore in the trash");
    }
    // Remove the marker first, so that no late job mistakes the rest for a complete backup.
    delete_file(&staging.file(STAGED), Reason::Scratch)?;
    staging.discard().and(entry)
}

/// Moves the backups, checkpoints and trash among the replaced files to the restored ones.
fn carry_own_files(staging: &Replacement, repositories: &[PathBuf]) -> io::Result<()> {
    for directory in repositories {
        carry_over(&staging.previous(), staging.target(), directory)?;
    }
    if staging.may_hold_previous()? {
        // A checkpoint without a destination belongs to a bind mount that the restore removed.
        checkpoint::carry_checkpoints(&staging.previous(), staging.target())?;
    }
    Ok(())
}

fn failed(action: &str) -> impl FnOnce(io::Error) -> BackupError + use<> {
    let action = action.to_owned();
    move |error| {
        let message = format!("cannot {action}: {}", chain(&error));
        match error.kind() {
            io::ErrorKind::InvalidInput => BackupError::Invalid(message),
            _ => BackupError::Failed(message),
        }
    }
}

fn is_share(name: &str) -> BackupError {
    BackupError::Conflict(format!(
        "volume {name} is a network share or in memory and cannot be replaced atomically: restore \
         into a new volume and copy the files with `bramble volume cp`"
    ))
}

#[cfg(test)]
#[cfg(feature = "system-tests")]
mod tests;
