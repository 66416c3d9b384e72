//! Reads one stack from an off-site backup of the whole cluster.

use bramble_api_types::{json::rfc3339, stack_restore::StackRestore};
use bramble_cluster::{ClusterState, OffsiteRepository, Timestamp, Volume};
use bramble_planner::backup::offsite::{Backup, backups, descends_from, select};
use bramble_recovery::decode_state;
use bramble_storage::backup::offsite::Restic;
use tokio::io::AsyncRead;

use super::{
    history::DefaultBackup,
    jobs::Remote,
    manifest::{IMAGE_FILE, Manifest, STATE_FILE},
};
use crate::{
    Control, ControlError,
    backups::stack::definition,
    cluster_backup::OwnImage,
    operations::restore::{RestoreSource, VolumeToRestore},
};

/// An open backup that has the stack.
pub(crate) struct OffsiteStack {
    /// Names the backup and its time.
    pub(crate) origin: String,
    /// The cluster's objects at that time.
    pub(crate) state: ClusterState,
    pub(crate) repository: OffsiteRepository,
    created_at: Timestamp,
    stack: String,
    restic: Restic,
    manifest: Manifest,
    /// The other backups that the administrator may have meant.
    warnings: Vec<String>,
}

impl OffsiteStack {
    /// Opens the requested backup, or else the newest one from before the stack's removal.
    pub(crate) async fn open(
        control: &Control,
        stack: &str,
        request: &StackRestore,
    ) -> Result<Self, ControlError> {
        let remote = Remote::new(control, request.repository.clone())?;
        let restic = remote.open(control).await?;
        let all = backups(&restic.snapshots().await?);
        let id = request.backup.as_deref().unwrap_or_default();
        let cluster = &select(&all, id, &remote.cluster).map_err(ControlError::Missing)?.cluster;
        let own = Vec::from_iter(
            all.iter().filter(|backup| backup.cluster == *cluster && backup.id.starts_with(id)),
        );
        for backup in own {
            let (manifest, state) = read(&restic, backup).await?;
            if state.services_of(stack).next().is_some() {
                let warnings = if id.is_empty() {
                    let names = Vec::from_iter(
                        volumes_of(&state, stack).iter().map(|volume| volume.copy.name.clone()),
                    );
                    let default =
                        DefaultBackup { restic: &restic, all: &all, backup, manifest: &manifest };
                    Box::pin(default.require_suitable(&control.cluster.state(), &names)).await?
                } else {
                    Vec::new()
                };
                let origin =
                    format!("off-site backup {:.8} of {}", backup.id, rfc3339(backup.created_at));
                let stack = stack.to_owned();
                return Ok(Self {
                    origin,
                    state,
                    repository: remote.repository,
                    created_at: backup.created_at,
                    stack,
                    restic,
                    manifest,
                    warnings,
                });
            }
        }
        Err(ControlError::Missing(format!(
            "found no off-site backup with stack {stack}: choose one from `bramble offsite ls` with --backup"
        )))
    }

    /// The stack's volumes, and the backup's warnings about them. Fails if one could not be saved.
    pub(crate) fn volumes(&self) -> Result<(Vec<VolumeToRestore>, Vec<String>), ControlError> {
        let mut volumes = Vec::new();
        let mut warnings = self.warnings.clone();
        for volume in volumes_of(&self.state, &self.stack) {
            let name = &volume.copy.name;
            let warning = self.manifest.warning_about(volume);
            warnings.extend(warning.cloned());
            let entries =
                self.manifest.volumes.iter().filter(|saved| descends_from(volume, saved.id));
            let saved = entries.max_by_key(|saved| saved.id == volume.copy.id);
            warnings
                .extend(saved.and_then(|saved| self.manifest.age_notice(saved, self.created_at)));
            match (saved, warning) {
                (Some(saved), _) => volumes.push(VolumeToRestore {
                    name: name.clone(),
                    saved: Some(volume.copy.id),
                    labels: volume.copy.labels.clone(),
                    source: RestoreSource::Offsite {
                        snapshot: saved.snapshot.clone(),
                        volume: saved.id,
                        form: saved.form,
                    },
                    ..VolumeToRestore::default()
                }),
                (None, Some(warning)) => {
                    return Err(ControlError::Conflict(format!(
                        "{} is incomplete ({warning}): choose another with --backup, or restore single volumes with `bramble offsite restore`",
                        self.origin
                    )));
                }
                // The administrator excluded it.
                (None, None) => {}
            }
        }
        Ok((volumes, warnings))
    }

    /// The stack's images that no registry has, each with its snapshot.
    pub(crate) fn images(&self) -> Vec<(OwnImage, String)> {
        let used = definition::images(&self.state, &self.stack);
        let saved = self.manifest.images.iter().filter(|saved| used.contains(&saved.image.digest));
        saved.map(|saved| (saved.image.clone(), saved.snapshot.clone())).collect()
    }

    pub(crate) async fn open_image(
        &self,
        snapshot: &str,
    ) -> Result<impl AsyncRead + Send + Unpin + use<>, ControlError> {
        Ok(self.restic.download(snapshot, IMAGE_FILE).await?)
    }
}

async fn read(restic: &Restic, backup: &Backup) -> Result<(Manifest, ClusterState), ControlError> {
    let manifest = Manifest::read(restic, &backup.id).await?;
    let state = decode_state(&restic.read(&manifest.state, STATE_FILE).await?)?.into_view();
    Ok((manifest, state))
}

fn volumes_of<'a>(state: &'a ClusterState, stack: &str) -> Vec<&'a Volume> {
    let is_used = |volume: &&Volume| {
        state.services_using(volume).iter().any(|service| service.spec.stack() == Some(stack))
    };
    state.volumes().all().values().map(AsRef::as_ref).filter(is_used).collect()
}
