//! The restore of one volume by its own node, for when there is no application to coordinate or no
//! cluster that could. It changes the data with one rename, so it needs no undo.

use std::{io::Read, slice, time::Duration};

use bramble_cluster::{
    BACKUP_COMMAND_LABEL, BACKUP_RESTORE_LABEL, VolumeId,
    operation::{RestorePart, RestoreSource},
};
use bramble_containers::LockedVolume;
use bramble_planner::backup::Lineage;
use futures_util::FutureExt;
use tokio::time::{sleep, timeout};

use super::{Loader, RestoreInput, StagedVolume, exchange::StagedItem};
use crate::backup::{
    context::Backups,
    error::{BackupError, Result},
    state::Activity,
};

const REGISTER_TIMEOUT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(25);

/// The result of [`Backups::restore_alone`].
#[derive(Debug)]
pub struct RestoredVolume {
    /// Whether the volume was created.
    pub is_new: bool,
    /// The entry of the trash with its previous files.
    pub trash: Option<String>,
}

impl StagedVolume {
    /// Switches from inside the trash, because a restart deletes this staging directory. Returns the
    /// ID of the entry.
    async fn switch_into_trash(&mut self, held: LockedVolume) -> Result<Option<String>> {
        if self.part.existing.is_none() {
            return self.switch(held).await.map(|()| None);
        }
        let exchange = self.exchange();
        let staged = self.on_disk("use the trash", move |_| exchange.stage_in_trash());
        let StagedItem { mut item, lock: _lock } = staged.await?;
        let entry = item.record.entry().to_owned();
        self.replacement = self.replacement.with_files(item.data());
        let switched = self.switch(held).await;
        if switched.is_err() {
            self.on_disk("delete the staged files", move |staging| {
                let has_previous = staging.has_begun_switch()? && staging.is_switched()?;
                if has_previous { Ok(()) } else { item.delete() }
            })
            .await?;
        } else if let Err(error) =
            self.on_disk("use the trash", move |_| item.confirm_switch()).await
        {
            tracing::warn!(entry, %error, "failed to update an item in the trash");
        }
        switched.map(|()| Some(entry))
    }
}

impl Backups {
    /// Restores a volume. Of `part`, it needs the name, the source and
    /// the volume to replace. The caller must not cancel this, or stopped containers stay stopped.
    pub async fn restore_alone(
        &self,
        part: RestorePart,
        input: Box<dyn Read + Send>,
        may_stop: bool,
        starts_empty: bool,
    ) -> Result<RestoredVolume> {
        let part = self.complete(part).await?;
        let loader = match part.source.is_dump() {
            true => Some(self.standalone_loader(&part.name).await?),
            false => None,
        };
        let input = match part.source {
            RestoreSource::Trash { .. } => RestoreInput::Nothing,
            _ => RestoreInput::Stream(input),
        };
        let mut volume = self.staged_volume(part, None).await?;
        // Restores of one volume share a staging directory, so they take turns until it is deleted.
        let _guard = self
            .state
            .exclusive(
                VolumeId::derive(self.cluster.node(), &volume.part.name, u64::MAX),
                Activity::Store,
            )
            .await;
        let held = volume.hold().await?;
        if !may_stop && loader.is_none() {
            volume.require_unused().await?;
        }
        let restored = async {
            for warning in volume.stage(input).await? {
                tracing::warn!(volume = volume.part.name, "{warning}");
            }
            volume.stop_users(&held).await?;
            if let Some(loader) = loader {
                let all = slice::from_ref(&volume);
                volume.growth().retry(|| Box::pin(volume.load(&loader, all, starts_empty))).await?;
            }
            volume.switch_into_trash(held).await
        };
        let restored = restored.boxed().await;
        if let Err(error) = volume.clean(restored.is_ok()).await {
            tracing::warn!(volume = volume.part.name, %error, "failed to clean up after a restore");
        }
        restored.map(|trash| RestoredVolume { is_new: volume.part.existing.is_none(), trash })
    }

    /// Waits until the cluster has recorded a restored volume or bind as usable.
    pub async fn wait_until_recorded(&self, name: &str) -> Result<VolumeId> {
        let recorded = timeout(REGISTER_TIMEOUT, async {
            loop {
                if let Ok(source) = self.source(name).await
                    && self
                        .cluster
                        .map()
                        .volumes
                        .get(&source.id)
                        .is_some_and(|known| known.is_usable())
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

    async fn complete(&self, mut part: RestorePart) -> Result<RestorePart> {
        let (map, name) = (self.cluster.map(), &part.name);
        if let Some(id) = part.replaces {
            let lost = map.volumes.get(&id).filter(|volume| volume.copy.name == *name);
            let missing = || BackupError::NotFound(format!("no volume {name} has the id {id}"));
            part.labels.clone_from(&lost.ok_or_else(missing)?.copy.labels);
        } else if name.starts_with('/') {
            self.source(name).await?;
        }
        if let Some(found) = self.probe(name).await? {
            let known = map.volumes.get(&found.id);
            if known.is_some_and(|volume| volume.migration.is_some()) {
                return Err(BackupError::Conflict(format!("volume {name} is being moved")));
            }
            // An earlier attempt may have ended before it could switch the services.
            let is_leftover = |lost| {
                Lineage::of(&found.labels).includes(lost)
                    && known.is_none_or(|volume| volume.users.is_empty() && !volume.is_superseded)
            };
            if part.replaces.is_none_or(is_leftover) {
                (part.existing, part.labels) = (Some(found.id), found.labels);
            }
        }
        Lineage::extend(&mut part.labels, part.replaces, part.source.backup_name().as_ref());
        Ok(part)
    }

    /// A copy of the standalone container that writes to a volume.
    async fn standalone_loader(&self, name: &str) -> Result<Loader> {
        let refuse = || {
            BackupError::Conflict(format!(
                "cannot restore a dump into volume {name}: deploy the service that loads it, with \
                 the label {BACKUP_RESTORE_LABEL}, or use `bramble stack restore`"
            ))
        };
        let source = self.source(name).await.map_err(|_| refuse())?;
        let restore = source.command(BACKUP_RESTORE_LABEL).ok_or_else(refuse)?;
        let mut containers = self.engine.list();
        containers.sort_by_key(|container| !container.is_running());
        let mut loaders = containers.iter().map(|container| Loader {
            spec: container.effective_spec(),
            image: container.image,
            files: Vec::new(),
            names: vec![container.name.clone()],
            restore: restore.to_owned(),
            probe: source.command(BACKUP_COMMAND_LABEL).map(str::to_owned),
        });
        loaders.find(|loader| loader.writes_to(name)).ok_or_else(refuse)
    }
}
