//! Restores one volume from its snapshot. The files are staged and appear all at once.

use std::{
    fs::{self, File},
    io,
    path::Path,
};

use bramble_cluster::VolumeId;
use rustix::fs::{CWD, RenameFlags, renameat_with};
use serde::{Deserialize, Serialize};
use tokio_util::io::SyncIoBridge;

use super::{
    DUMP_FILE, Form, SavedVolume, container::ResticSetup, extract, restic::Restic, wait_for_map,
};
use crate::backup::{
    context::{Backups, on_thread},
    error::{BackupError, Result, cannot},
    restore::RestoreOptions,
};

/// What to do with a saved volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestoreMode {
    /// Create a volume in place of the lost one. For a dump, it is empty.
    Create,
    /// Load the dump if the volume still waits for it.
    LoadDump,
    /// Replace the data of the existing volume.
    Overwrite,
    /// Use the path that was restored with its parent directory.
    Adopt,
}

impl Backups {
    /// Restores a volume on this node. The caller must not cancel this, or stopped containers stay
    /// stopped.
    pub async fn restore_offsite(
        &self,
        setup: &ResticSetup,
        volume: &SavedVolume,
        mode: RestoreMode,
        lost: VolumeId,
    ) -> Result<()> {
        let (name, is_new) = (&volume.name, mode == RestoreMode::Create);
        wait_for_map(|| !is_new || self.cluster.map().volumes.contains_key(&lost)).await;
        let replaces = is_new.then_some(lost);
        let options = RestoreOptions { may_stop: !is_new, replaces, backup: None };
        match (mode, volume.form) {
            (RestoreMode::Adopt, _) => Ok(()),
            (RestoreMode::LoadDump, _) if !self.is_awaiting_dump(name).await? => Ok(()),
            (_, Form::File) => self.restore_single_file(setup, volume).await,
            (_, Form::Dump) => {
                let restic = Restic::start(setup, Vec::new()).await?;
                let dump = SyncIoBridge::new(restic.download(&volume.snapshot, DUMP_FILE).await?);
                match is_new {
                    true => self.create_for_dump(name, &options, dump).await.map(drop),
                    false => self.restore_dump(name, dump).await,
                }
            }
            (_, Form::Directory) => {
                let (setup, volume) = (setup.clone(), volume.clone());
                let runtime = tokio::runtime::Handle::current();
                let fill = move |parent: &Path, directory: &str| {
                    let staging = parent.join(directory);
                    runtime.block_on(Box::pin(extract(&setup, &volume, &staging))).map(log)
                };
                self.replace_files(name, &options, fill).await.map(drop)
            }
        }
    }

    async fn restore_single_file(&self, setup: &ResticSetup, volume: &SavedVolume) -> Result<()> {
        let SavedVolume { id, name, .. } = volume;
        let is_known = self.cluster.map().volumes.values().any(|it| it.copy.name == *name);
        if !is_known || !name.starts_with('/') {
            return Err(BackupError::NotFound(format!("{name} is not a tracked bind mount")));
        }
        let target = self.bind_directory(name);
        let _held = self.engine.keeper().reserve_volume(name, Some(target.clone())).await?;
        if target.exists() {
            return Err(BackupError::Conflict(format!(
                "the file exists: remove it, or keep it with `bramble volume use {name}`"
            )));
        }
        let staging = target.with_file_name(format!(".bramble-restore-{id}"));
        let (created, staged) = (staging.clone(), staging.join(id.to_string()));
        let create = move || bramble_durable::create_dir_all(&created);
        on_thread(move || create().map_err(cannot("stage the file"))).await?;
        let extracted = extract(setup, volume, &staging).await.map(log);
        on_thread(move || {
            let commit = |()| publish(&staged, &target).map_err(cannot("write the file"));
            let committed = extracted.and_then(commit);
            // If this fails, the next attempt uses the same directory.
            let _ = fs::remove_dir_all(staging);
            committed
        })
        .await
    }
}

fn log(warnings: Vec<String>) {
    for warning in warnings {
        tracing::warn!(warning, "failed to restore a file's metadata");
    }
}

fn publish(staged: &Path, target: &Path) -> io::Result<()> {
    File::open(staged)?.sync_all()?;
    renameat_with(CWD, staged, CWD, target, RenameFlags::NOREPLACE)?;
    target.parent().map_or(Ok(()), bramble_durable::sync_directory)
}
