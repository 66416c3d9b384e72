//! Makes one backup: images, volumes, state, the manifest, and then retention.

mod volumes;

use std::{sync::Arc, time::Duration};

use bramble_cluster::{ClusterState, NodeId, NodeState, Offsite, OffsiteSettings};
use bramble_planner::backup::offsite::{
    Backup, Finished, Snapshot, backups, contents, expired, is_retry,
};
use bramble_storage::backup::offsite::Restic;
use tokio_util::io::StreamReader;

use super::{
    jobs::Remote,
    manifest::{IMAGE_FILE, MANIFEST_FILE, Manifest, STATE_FILE, SavedImage},
};
use crate::{Control, ControlError, cluster_backup};

/// How long a backup waits for restores and rollbacks.
const OPERATION_TIMEOUT: Duration = Duration::from_secs(300);

/// A backup in progress.
struct Draft<'a> {
    control: &'a Arc<Control>,
    remote: Remote,
    restic: Restic,
    /// The entries of the previous backup whose snapshots still exist.
    previous: Result<Manifest, ControlError>,
    manifest: Manifest,
    added_bytes: u64,
    /// Whether to save only the applications that the previous backup left out.
    is_retry: bool,
    has_new_data: bool,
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
        // Earlier releases recorded no times.
        let created_at = last.map(|last| last.created_at).unwrap_or_default();
        for volume in &previous.volumes {
            previous.saved_at.entry(volume.id.to_string()).or_insert(created_at);
        }
    }
    let manifest = Manifest::default();
    let is_retry = is_retry_due(control, offsite);
    let mut draft = Draft {
        control,
        remote,
        restic,
        previous,
        manifest,
        added_bytes: 0,
        is_retry,
        has_new_data: false,
    };

    wait_for_operations(control, offsite).await;
    let exported = cluster_backup::export_state(control).await?;
    let (state, created_at) = (control.cluster.state(), (control.cluster.now)());
    draft.save_images(&exported).await?;
    draft.keep_unavailable_images(&state);
    draft.save_volumes(&state, &offsite.settings).await?;

    let Draft { remote, restic, mut manifest, added_bytes, has_new_data, .. } = draft;
    // Another manifest of the same data would only expire an older backup.
    if is_retry && !has_new_data && !manifest.warnings.is_empty() {
        return Ok(finished(offsite.report.history.file.clone(), 0, manifest));
    }
    let saved = restic.save_stream(STATE_FILE, &exported[..]).await?;
    manifest.state = saved.snapshot_id;
    manifest.format = manifest.required_format();
    let backup = Backup {
        cluster: remote.cluster,
        sequence: older.first().map_or(0, |it| it.sequence).saturating_add(1),
        created_at,
        volumes: manifest.volumes.len() as u64,
        holds: manifest.identities(),
        uses: manifest.snapshots(),
        ..Backup::default()
    };
    let bytes = serde_json::to_vec_pretty(&manifest).map_err(|it| ControlError::internal(&it))?;
    let id = restic.save_file(MANIFEST_FILE, bytes, &backup.tags()).await?.snapshot_id;

    let mut finished = finished(id, added_bytes + saved.data_added, manifest);
    let failure = delete_expired(&restic, before, &backup, &offsite.settings).await.err();
    finished.warnings.extend(failure.map(|error| format!("old backups were not deleted: {error}")));
    Ok(finished)
}

/// Applies retention to the snapshots that existed `before` the `new` backup.
async fn delete_expired(
    restic: &Restic,
    mut before: Vec<Snapshot>,
    new: &Backup,
    settings: &OffsiteSettings,
) -> Result<(), ControlError> {
    if settings.append_only {
        return Ok(());
    }
    for mut backup in backups(&before) {
        // A backup whose manifest cannot be read stays unknown, and is kept.
        if backup.cluster == new.cluster
            && backup.has_unknown_volumes()
            && let Ok(manifest) = Manifest::read(restic, &backup.id).await
            && let Some(snapshot) = before.iter_mut().find(|snapshot| snapshot.id == backup.id)
        {
            backup.holds = manifest.identities();
            snapshot.tags = backup.tags();
        }
    }
    let [manifests, data] = expired(&before, new, settings);
    restic.forget(&manifests, false).await?;
    Ok(restic.forget(&data, true).await?)
}

fn is_retry_due(control: &Control, offsite: &Offsite) -> bool {
    is_retry(offsite, control.cluster.state().settings().zone_history(), (control.cluster.now)())
}

fn finished(
    id: String,
    added_bytes: u64,
    Manifest { saved_at, warnings, .. }: Manifest,
) -> Finished {
    let saved = saved_at.iter().filter_map(|(id, time)| Some((id.parse().ok()?, *time))).collect();
    Finished { id, added_bytes, saved, is_incomplete: !warnings.is_empty(), warnings }
}

/// An application that stays locked for longer is left for a retry.
async fn wait_for_operations(control: &Control, offsite: &Offsite) {
    let mut states = control.cluster.states.clone();
    let unlocked = states.wait_for(|state| {
        !contents(state, &offsite.settings.exclude).iter().any(|group| group.is_locked(state))
    });
    let _ = tokio::time::timeout(OPERATION_TIMEOUT, unlocked).await;
}

impl Draft<'_> {
    /// Saves the images of an exported state that no registry has.
    async fn save_images(&mut self, state: &[u8]) -> Result<(), ControlError> {
        for image in cluster_backup::own_images(self.control, state).await? {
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
                    self.has_new_data = true;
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
}
