//! Makes one backup: state, images, volumes, the manifest, and then retention.

use std::{sync::Arc, time::Duration};

use bramble_cluster::{ClusterState, NodeId, NodeState, Offsite, OffsiteSettings};
use bramble_planner::backup::offsite::{
    Backup, Finished, backups, contents, descends_from, expired,
};
use bramble_storage::backup::offsite::Restic;
use tokio_util::io::StreamReader;

use super::{
    jobs::{Remote, SaveJob},
    manifest::{IMAGE_FILE, MANIFEST_FILE, Manifest, STATE_FILE, SavedImage},
};
use crate::{Control, ControlError, cluster_backup};

/// A backup in progress.
struct Draft<'a> {
    control: &'a Arc<Control>,
    remote: Remote,
    restic: Restic,
    /// The entries of the previous backup whose snapshots still exist.
    previous: Result<Manifest, ControlError>,
    manifest: Manifest,
    added_bytes: u64,
}

pub(super) async fn back_up(
    control: &Arc<Control>,
    offsite: &Offsite,
) -> Result<Finished, ControlError> {
    let remote = Remote::new(control, Some(offsite.settings.repository.clone()))?;
    let restic = remote.open(control).await?;
    if offsite.report.history.failures > 0 {
        restic.remove_stale_locks().await?;
    }
    let before = restic.snapshots().await?;
    let older = backups(&before);
    let last = older.iter().find(|it| it.cluster == remote.cluster);
    let mut previous = match last {
        Some(last) => Manifest::read(&restic, &last.id).await,
        None => Ok(Manifest::default()),
    };
    if let Ok(previous) = &mut previous {
        let exists = |id: &str| before.iter().any(|it| it.id.starts_with(id));
        previous.images.retain(|it| exists(&it.snapshot));
        previous.volumes.retain(|volume| volume.snapshots().all(exists));
    }
    let manifest = Manifest::default();
    let mut draft = Draft { control, remote, restic, previous, manifest, added_bytes: 0 };

    let exported = cluster_backup::export_state(control).await?;
    let (state, created_at) = (control.cluster.state(), (control.cluster.now)());
    draft.save_state(exported).await?;
    draft.keep_unavailable_images(&state);
    draft.save_volumes(&state, &offsite.settings).await?;

    draft.manifest.format = draft.manifest.required_format();
    let Draft { remote, restic, manifest, added_bytes, .. } = draft;
    let backup = Backup {
        cluster: remote.cluster,
        sequence: older.first().map_or(0, |it| it.sequence).saturating_add(1),
        created_at,
        volumes: manifest.volumes.len() as u64,
        uses: manifest.snapshots(),
        ..Backup::default()
    };
    let bytes = serde_json::to_vec_pretty(&manifest).map_err(|it| ControlError::internal(&it))?;
    let id = restic.save_file(MANIFEST_FILE, bytes, &backup.tags()).await?.snapshot_id;

    let [manifests, data] = expired(&before, &backup, &offsite.settings);
    let deleted = async {
        restic.forget(&manifests, false).await?;
        restic.forget(&data, true).await
    };
    let mut warnings = manifest.warnings;
    warnings.extend(deleted.await.err().map(|it| format!("old backups were not deleted: {it}")));
    Ok(Finished { id, added_bytes, warnings })
}

impl Draft<'_> {
    /// Saves the state and the images that no registry has.
    async fn save_state(&mut self, state: Vec<u8>) -> Result<(), ControlError> {
        let saved = self.restic.save_stream(STATE_FILE, &state[..]).await?;
        self.manifest.state = saved.snapshot_id;
        self.added_bytes += saved.data_added;
        for image in cluster_backup::own_images(self.control, &state).await? {
            let known = self.previous.as_ref().ok().and_then(|previous| {
                previous
                    .images
                    .iter()
                    .find(|it| (it.image.digest, &it.image.names) == (image.digest, &image.names))
            });
            if let Some(known) = known {
                self.manifest.images.push(SavedImage { image, snapshot: known.snapshot.clone() });
                continue;
            }
            match cluster_backup::export_image(self.control, &image).await {
                Ok(archive) => {
                    let saved =
                        self.restic.save_stream(IMAGE_FILE, StreamReader::new(archive)).await?;
                    self.added_bytes += saved.data_added;
                    self.manifest.images.push(SavedImage { image, snapshot: saved.snapshot_id });
                }
                // A node that is down must not keep the other nodes' data from being saved.
                Err(error) => self.manifest.warnings.push(format!("an image is missing: {error}")),
            }
        }
        Ok(())
    }

    /// Keeps the previous backup's images whose nodes are all down.
    fn keep_unavailable_images(&mut self, state: &ClusterState) {
        let is_ready =
            |id: &NodeId| state.member(*id).is_some_and(|it| it.status.state == NodeState::Ready);
        for saved in self.previous.iter_mut().flat_map(|it| it.images.drain(..)) {
            let digest = saved.image.digest;
            if state.images().get(&digest).is_some_and(|it| !it.holders.iter().any(is_ready))
                && !self.manifest.images.iter().any(|it| it.image.digest == digest)
            {
                self.manifest.images.push(saved);
            }
        }
    }

    async fn save_volumes(
        &mut self,
        state: &ClusterState,
        settings: &OffsiteSettings,
    ) -> Result<(), ControlError> {
        let contents = contents(state, &settings.exclude);
        for volume in contents.unavailable {
            // Without the previous manifest, retention could delete the volume's last copy.
            let previous = self.previous.as_ref().map_err(Clone::clone)?;
            let earlier = previous.volumes.iter().find(|it| descends_from(volume, it.id));
            let effect = earlier.map_or("is missing", |_| "has the data of an earlier backup");
            let (name, host) = (&volume.copy.name, &volume.hostname);
            self.manifest
                .warnings
                .push(format!("volume {name} on {host} was unavailable and {effect}"));
            let earlier =
                earlier.filter(|new| self.manifest.volumes.iter().all(|it| it.id != new.id));
            self.manifest.volumes.extend(earlier.cloned());
        }
        let max_pause = Duration::from_secs(settings.max_pause_seconds);
        for group in contents.groups {
            let job = SaveJob {
                remote: self.remote.clone(),
                volumes: group.volumes.iter().map(ToString::to_string).collect(),
                max_pause,
            };
            let saved = job.run_on(self.control, group.node).await.map_err(|error| {
                let volumes = group.volumes.iter().filter_map(|id| state.volumes().get(*id));
                let names: Vec<_> = volumes.map(|it| it.copy.name.as_str()).collect();
                ControlError::Unavailable(format!("cannot save {}: {error}", names.join(", ")))
            })?;
            self.added_bytes += saved.added_bytes;
            self.manifest.volumes.extend(saved.volumes);
        }
        Ok(())
    }
}
