//! Deletes a checkpoint, after handing the files that it displaced to the administrator.

use std::{ffi::OsStr, fs, io, os::unix::ffi::OsStrExt, path::PathBuf, sync::Arc};

use bramble_cluster::{
    has_shared_options,
    operation::{RestorePart, RestoreSource},
};
use bramble_containers::Replacement;
use bramble_durable::if_exists;
use futures_util::FutureExt;

use super::{
    Checkpoint,
    store::{BEGUN, SEALED, Store, staging_key},
};
use crate::{
    backup::{
        context::{Backups, on_thread},
        error::{BackupError, Result},
        restore::{StagedVolume, failed},
    },
    deletion::{Reason, delete_file},
};

/// Holds the directory of a volume with bind options, which outlives the volume.
const LOCATION: &str = "location";

impl Backups {
    /// Deletes a checkpoint, and returns notes for the user. With `keeps_displaced`, the files that
    /// a revert displaced first become a volume or directory of their own.
    pub async fn discard_checkpoint(
        &self,
        part: RestorePart,
        key: String,
        keeps_displaced: bool,
    ) -> Result<Vec<String>> {
        // A volume that was removed or converted no longer leads to its checkpoint.
        let (layout, own_key) = (self.engine.supervisor().layout().clone(), staging_key(&key));
        let own = Store {
            staging: Replacement::detached(&layout, &layout.volumes().join(&part.name), &own_key),
            layout,
            name: part.name.clone(),
            key: key.clone(),
            labels: part.labels.clone(),
            excluded: match &part.source {
                RestoreSource::Checkpoint(excluded) => excluded.iter().map(PathBuf::from).collect(),
                _ => Vec::new(),
            },
            repositories: Vec::new(),
        };
        let stores = on_thread(move || {
            let adopted = own.at_recorded_location().map_err(failed("find the checkpoint"))?;
            Ok(Vec::from_iter(adopted.into_iter().chain([own])))
        });
        let mut notes = Vec::new();
        for store in stores.await? {
            let (backups, part, replacement) = (self.clone(), part.clone(), store.staging.clone());
            let volume = StagedVolume {
                backups,
                part,
                directory: None,
                replacement,
                key: None,
                _visit: None,
            };
            let checkpoint = Checkpoint { volume, store: Arc::new(store) };
            notes.extend(checkpoint.discard(keeps_displaced).boxed().await?);
        }
        let (map, found) = (self.cluster.map(), self.engine.volumes().find(&part.name).await);
        let is_known = part.existing.is_some_and(|id| map.volumes.contains_key(&id));
        if found.is_none_or(|volume| !has_shared_options(&volume.options)) {
            match self.checkpoint(part, key).boxed().await {
                Ok(checkpoint) => notes.extend(checkpoint.discard(keeps_displaced).boxed().await?),
                // Either no checkpoint can exist there, or it is deleted with the volume's image.
                Err(BackupError::Invalid(_)) => {}
                Err(BackupError::Unavailable(_)) if !is_known => {}
                Err(error) => return Err(error),
            }
        }
        self.engine.supervisor().recheck_volumes();
        Ok(notes)
    }
}

impl Checkpoint {
    async fn discard(&self, keeps_displaced: bool) -> Result<Vec<String>> {
        let mut notes = self.resume().await?;
        let discard = move |store: &Store| store.discard(keeps_displaced);
        notes.extend(self.on_disk("delete the checkpoint", discard).await?);
        Ok(notes)
    }
}

impl Store {
    pub(super) fn record_location(&self) -> io::Result<()> {
        let target = self.staging.target();
        let own = Replacement::detached(&self.layout, target, &staging_key(&self.key));
        bramble_durable::create_dir_all(&own.file(""))?;
        bramble_durable::write(&own.file(LOCATION), target.as_os_str().as_bytes())
    }

    pub(super) fn discard(&self, keeps_displaced: bool) -> io::Result<Vec<String>> {
        let (Some(_lock), staging) = (if_exists(self.lock())?, &self.staging) else {
            return Ok(Vec::new());
        };
        if self.is_half_reverted()? {
            let path = staging.file("");
            let reason = format!("a rollback is unfinished, and {} holds data", path.display());
            return Err(io::Error::other(reason));
        }
        let notes = self.set_aside(keeps_displaced)?;
        if self.is_unused()? {
            // This node may have been down when the administrator discarded the spares.
            self.delete_spares()?;
        }
        // Remove the marker first, so that no later job trusts a partly deleted checkpoint.
        delete_file(&staging.file(BEGUN), Reason::Scratch)?;
        delete_file(&staging.file(SEALED), Reason::Scratch)?;
        staging.discard()?;
        Ok(notes)
    }

    fn at_recorded_location(&self) -> io::Result<Option<Self>> {
        let Some(bytes) = if_exists(fs::read(self.staging.file(LOCATION)))? else {
            return Ok(None);
        };
        let (path, key) = (PathBuf::from(OsStr::from_bytes(&bytes)), staging_key(&self.key));
        let staging = Replacement::of_path(&self.layout, &self.name, &path, Some(&key))?;
        Ok(Some(Self { staging, ..self.clone() }))
    }
}
