//! A node's jobs in an update: the copy of a volume that a rollback puts back.
//!
//! Each job can be repeated, because its progress is in the staging directory.

mod discard;
mod displaced;
mod retirement;
mod revert;
mod space;
mod spare;
mod store;

use std::{
    collections::BTreeSet,
    fs, io,
    path::{Component, Path, PathBuf},
    sync::Arc,
};

use bramble_cluster::{
    Mount, MountKind,
    operation::{RestorePart, RestoreSource},
};
use bramble_containers::{Backing, Replacement};
use bramble_durable::paced::lower_priority;
use futures_util::FutureExt;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

pub(super) use self::revert::carry_checkpoints;
pub use self::space::CheckpointSpace;
use self::store::{REVERTED, SEALED, Store};
use super::{StagedVolume, failed};
use crate::backup::{
    context::{Backups, on_thread},
    error::{BackupError, Result},
};

/// The checkpoint of one volume, on its node. It need not exist yet.
#[derive(Debug)]
pub struct Checkpoint {
    volume: StagedVolume,
    store: Arc<Store>,
}

impl Backups {
    /// Finds the checkpoint with this key. Writes nothing.
    pub async fn checkpoint(&self, part: RestorePart, key: String) -> Result<Checkpoint> {
        let excluded = match &part.source {
            RestoreSource::Checkpoint(excluded) => {
                Vec::from_iter(excluded.iter().map(PathBuf::from))
            }
            _ => return Err(BackupError::Invalid(format!("{} has no checkpoint", part.name))),
        };
        let is_inside =
            |path: &Path| path.components().all(|step| matches!(step, Component::Normal(_)));
        if let Some(path) = excluded.iter().find(|path| !is_inside(path)) {
            return Err(BackupError::Invalid(format!("invalid excluded path {path:?}")));
        }
        self.require_primary(&part).await?;
        let (name, layout) = (part.name.clone(), self.engine.supervisor().layout().clone());
        let (staging_key, is_copied) = (store::staging_key(&key), store::is_copied(&excluded));
        let volume = self.staged_by(part, move |layout, name, path| {
            let found = match path {
                Some(path) if !is_copied => Ok(Replacement::detached(layout, path, &staging_key)),
                Some(path) => Replacement::of_path(layout, name, path, Some(&staging_key))
                    .map_err(|error| store::unsuitable(name, error)),
                None => Replacement::of_volume(layout, name, Some(&staging_key)),
            };
            found.map_err(failed("open the checkpoint"))
        });
        let volume = volume.boxed().await?;
        let (staging, repositories) =
            (volume.replacement.clone(), volume.repositories().boxed().await);
        let labels = volume.part.labels.clone();
        let store = Arc::new(Store { layout, name, labels, key, staging, excluded, repositories });
        Ok(Checkpoint { volume, store })
    }

    /// During a failover, the job must be repeated on the next primary.
    async fn require_primary(&self, part: &RestorePart) -> Result<()> {
        if part.name.starts_with('/') {
            return Ok(());
        }
        let home = self.engine.supervisor().layout().volumes().join(&part.name);
        let backing = bramble_threads::blocking(move || Backing::of(&home)).await;
        if backing == Backing::Unmounted
            || (backing == Backing::Plain && self.replication_epoch(part).is_some())
        {
            let reason = format!("replicated volume {} is not mounted on this node", part.name);
            return Err(BackupError::Unavailable(reason));
        }
        Ok(())
    }

    fn replication_epoch(&self, part: &RestorePart) -> Option<u64> {
        Some(self.cluster.map().volumes.get(&part.existing?)?.replication.as_ref()?.epoch)
    }
}

impl Checkpoint {
    /// The required and available space. Fails if the volume could not be reverted. Writes nothing.
    pub async fn measure(&self) -> Result<CheckpointSpace> {
        self.volume.require_expected().await?;
        let size = self.volume.growth().sizes().map(|(usable, _)| usable);
        self.on_disk("make a checkpoint", move |store| store.measure(size)).await
    }

    /// Whether the volume's file system is practically out of space or inodes.
    pub async fn is_full(&self) -> Result<bool> {
        self.on_disk("measure the free space", Store::is_full).await
    }

    /// Copies the files while they are in use. Dropping the future ends the copy.
    pub async fn precopy(&self) -> Result<()> {
        if !self.store.is_copied() || self.has(SEALED).await? {
            return Ok(());
        }
        self.begin().await?;
        let (cancel, session) = (CancellationToken::new(), self.session());
        let (mut pace, _cancel) = (self.pace(cancel.clone()), cancel.drop_guard());
        self.on_disk("copy the files", move |store| {
            lower_priority();
            store.precopy(session.as_deref(), &mut pace)
        })
        .await
    }

    /// Completes the copy while nothing uses the volume. It never changes afterwards.
    pub async fn seal(&self) -> Result<()> {
        let mut sealed = Ok(());
        if !self.has(SEALED).await? {
            self.begin().await?;
            sealed = self.stop_and_seal().boxed().await;
        }
        for warning in self.resume().await? {
            tracing::warn!(volume = self.store.name, "{warning}");
        }
        sealed
    }

    /// The reasons to require confirmation before reverting, as clauses. Fails if the checkpoint is
    /// unusable.
    pub async fn inspect(&self) -> Result<Vec<String>> {
        if self.require_revertible().await? {
            return Ok(Vec::new());
        }
        let read = |store: &Store| Ok((store.concerns()?, store.record()?));
        let (mut concerns, mut record) = self.on_disk("read the checkpoint", read).await?;
        if self.store.is_copied() {
            record.writers.extend(self.writers(record.sealed_at).await);
        }
        concerns.extend(record.writers.iter().map(|writer| {
            format!(
                "container {writer} may have written to {} since the checkpoint",
                self.store.name
            )
        }));
        Ok(concerns)
    }

    /// Puts the checkpoint in place, and returns notes for the user. With `is_disposable`, the
    /// displaced files go to the trash now. Otherwise they are kept when the checkpoint is discarded.
    pub async fn revert(&self, is_disposable: bool) -> Result<Vec<String>> {
        if !self.store.is_copied() {
            return Ok(Vec::new());
        }
        if !self.has(REVERTED).await? {
            self.require_revertible().await?;
            let held = self.volume.hold().await?;
            self.on_disk("free the reserved space", Store::prepare_stop).await?;
            self.volume.stop_users(&held).boxed().await?;
            self.on_disk("put back the checkpoint", move |store| {
                let _held = held;
                store.revert()
            })
            .await?;
            self.volume.backups.engine.supervisor().recheck_volumes();
        }
        let mut notes = Vec::new();
        if is_disposable {
            let moved = self.on_disk("use the trash", Store::dispose);
            notes = match moved.await {
                Err(error @ BackupError::Unavailable(_)) => return Err(error),
                // The stack must start anyway. Discarding the checkpoint tries again.
                result => result.unwrap_or_else(|error| vec![format!("warning: {error}")]),
            };
        }
        Ok([notes, self.resume().await?].concat())
    }

    async fn begin(&self) -> Result<()> {
        self.volume.require_expected().await?;
        let is_adopted = self.volume.directory.is_some() && !self.store.name.starts_with('/');
        self.on_disk("make a checkpoint", move |store| {
            if is_adopted && store.is_copied() {
                store.record_location()?;
            }
            store.begin()
        })
        .await
    }

    async fn stop_and_seal(&self) -> Result<()> {
        let mut held = None;
        if self.store.is_copied() {
            let held = held.insert(self.volume.hold().await?);
            let writers = self.writers(u64::MAX).await;
            self.on_disk("record the containers", move |store| store.add_writers(writers)).await?;
            self.volume.stop_users(held).boxed().await?;
        }
        let (mut pace, session) = (self.pace(CancellationToken::new()), self.session());
        self.on_disk("complete the checkpoint", move |store| {
            let _held = held;
            store.seal(session.as_deref(), &mut pace)
        })
        .await
    }

    /// Restarts the containers that a job stopped. One that fails must not hold up the stack.
    async fn resume(&self) -> Result<Vec<String>> {
        if self.on_disk("read the checkpoint", Store::is_half_reverted).await? {
            return Ok(Vec::new());
        }
        let restarted = self.volume.restart_users().boxed().await;
        self.volume.forget_users().await?;
        Ok(Vec::from_iter(restarted.err().map(|error| format!("warning: {error}"))))
    }

    /// Returns whether a revert has begun.
    async fn require_revertible(&self) -> Result<bool> {
        if !self.has(SEALED).await? {
            return Err(BackupError::Conflict(
                "the checkpoint is missing: the volume was moved or converted, or its disk is not \
                 mounted"
                    .to_owned(),
            ));
        }
        let has_started =
            self.on_disk("read the checkpoint", |store| store.staging.has_begun_switch()).await?;
        if !has_started {
            self.volume.require_expected().await?;
            self.on_disk("use the checkpoint", Store::require_suitable).await?;
        }
        Ok(has_started)
    }

    /// The standalone containers with write access that run, or have run since a Unix time in ms.
    async fn writers(&self, since: u64) -> BTreeSet<String> {
        let StagedVolume { backups, part, directory, .. } = &self.volume;
        let users = backups.engine.supervisor().volume_users(&part.name, directory.clone()).await;
        let overlaps = |mount: &Mount| match (&mount.kind, directory) {
            (MountKind::Volume { name, .. }, _) => *name == part.name,
            (MountKind::Bind { source, .. }, Some(directory)) if source != "/" => {
                let source = backups.bind_directory(source);
                source.starts_with(directory) || directory.starts_with(source)
            }
            _ => false,
        };
        let mut containers = backups.engine.list();
        containers.retain(|container| {
            let mut mounts = container.effective_spec().mounts;
            mounts.retain(overlaps);
            let has_run = container.is_running()
                || container.state.finished_at.is_some_and(|at| at.as_millis() > since);
            // A user without a matching mount reaches the files under another name.
            (mounts.is_empty() && users.contains(&container.state.run))
                || (has_run && mounts.iter().any(|mount| !mount.is_read_only))
        });
        containers.iter().map(|container| container.name.clone()).collect()
    }

    /// Changes with a reboot or failover, which can keep a write and lose its ctime.
    fn session(&self) -> Option<String> {
        let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
        let epoch = self.volume.backups.replication_epoch(&self.volume.part);
        Some(format!("{} {boot}", epoch.unwrap_or_default()))
    }

    fn pace(&self, cancel: CancellationToken) -> impl FnMut(u64) -> io::Result<()> + use<> {
        let directory = self.store.staging.file("");
        let grow =
            self.volume.growth().waiter(directory.clone(), Handle::current(), cancel.clone());
        let images =
            crate::free_space::OlderImages::of(&self.volume.backups.engine.runtime().images);
        let mut pace = crate::free_space::pace(directory, images, grow);
        move |bytes| match cancel.is_cancelled() {
            true => Err(io::Error::other("cancelled")),
            false => pace(bytes),
        }
    }

    async fn has(&self, marker: &'static str) -> Result<bool> {
        self.on_disk("read the checkpoint", move |store| store.staging.has(marker)).await
    }

    async fn on_disk<T: Send + 'static>(
        &self,
        action: &str,
        work: impl FnOnce(&Store) -> io::Result<T> + Send + 'static,
    ) -> Result<T> {
        let (store, StagedVolume { backups, part, .. }) = (Arc::clone(&self.store), &self.volume);
        let error = match on_thread(move || Ok(work(&store))).await? {
            Ok(value) => return Ok(value),
            Err(error) => error,
        };
        backups.require_primary(part).await?;
        // A fenced primary fails its writes before it is unmounted.
        let is_fenced = backups.replication_epoch(part).is_some()
            && [rustix::io::Errno::IO.kind(), io::ErrorKind::ReadOnlyFilesystem]
                .contains(&error.kind());
        let error = failed(action)(error);
        Err(if is_fenced { BackupError::Unavailable(error.to_string()) } else { error })
    }
}

#[cfg(test)]
#[cfg(feature = "system-tests")]
mod tests;
