//! Saves each application. One that fails is saved without its dumps or else keeps its previous
//! snapshots, which are consistent with each other. It does not stop the others.

use std::time::Duration;

use bramble_api_types::json::rfc3339;
use bramble_cluster::{ClusterState, OffsiteSettings, Volume};
use bramble_planner::backup::{
    Group, groups,
    offsite::{contents, descends_from},
};
use bramble_storage::backup::offsite::SavedVolume;
use tokio::time::{Instant, timeout_at};

use super::Draft;
use crate::{
    ControlError,
    backups::{coordinator, offsite::jobs::SaveJob},
    peer::NodeRequest,
};

/// Ends the upload of an application that hangs. A retry reuses what it has uploaded.
const GROUP_TIMEOUT: Duration = Duration::from_secs(6 * 3_600);
/// Leaves time for the manifest within the limit of an attempt.
const VOLUMES_TIMEOUT: Duration = Duration::from_secs(22 * 3_600);

#[derive(Clone, Copy)]
struct Limits {
    max_pause: Duration,
    deadline: Instant,
    skips_dumps: bool,
}

impl Draft<'_> {
    pub(super) async fn save_volumes(
        &mut self,
        state: &ClusterState,
        settings: &OffsiteSettings,
    ) -> Result<(), ControlError> {
        let max_pause = Duration::from_secs(settings.max_pause_seconds);
        let deadline = Instant::now() + VOLUMES_TIMEOUT;
        let limits = Limits { max_pause, deadline, skips_dumps: false };
        for group in contents(state, &settings.exclude) {
            if self.is_retry && self.is_up_to_date(state, &group) {
                for volume in &group.volumes {
                    self.carry_forward(volume);
                }
            } else if let Err(error) = self.save_group(state, &group, limits).await {
                let effects = self.salvage(state, &group, limits).await?;
                let names = Vec::from_iter(group.volumes.iter().map(|volume| &*volume.copy.name));
                let warning = format!("cannot save {}: {error}; {effects}", names.join(", "));
                let index = self.manifest.warnings.len();
                let links = group.volumes.iter().map(|volume| (volume.copy.id.to_string(), index));
                self.manifest.volume_warnings.extend(links);
                self.manifest.warnings.push(warning);
            }
        }
        Ok(())
    }

    async fn save_group(
        &mut self,
        state: &ClusterState,
        group: &Group<'_>,
        Limits { max_pause, deadline, skips_dumps }: Limits,
    ) -> Result<(), ControlError> {
        let (control, remote) = (self.control, &self.remote);
        let started = (control.cluster.now)();
        let jobs = coordinator::capture(control, state, group, |node, volumes, participant| {
            let participant = Some(participant);
            SaveJob { remote: remote.clone(), volumes, max_pause, participant, skips_dumps }
                .run_on(control, node)
        });
        let parts = timeout_at(deadline.min(Instant::now() + GROUP_TIMEOUT), jobs).await;
        for part in
            parts.map_err(|_| ControlError::Unavailable("the upload timed out".to_owned()))??
        {
            self.added_bytes += part.added_bytes;
            let times = part.volumes.iter().map(|saved| (saved.id.to_string(), started));
            self.manifest.saved_at.extend(times);
            self.manifest.volumes.extend(part.volumes);
        }
        self.has_new_data = true;
        Ok(())
    }

    /// Fills in for a group that failed, and describes the result. A volume that belongs to no
    /// consistent set yet is saved alone, which is better than not at all.
    async fn salvage(
        &mut self,
        state: &ClusterState,
        group: &Group<'_>,
        limits: Limits,
    ) -> Result<String, ControlError> {
        // Without the previous manifest, retention could delete a volume's last copy.
        let separate = self.previous.as_ref().map_err(Clone::clone)?.separate.clone();
        // A retry only tries the dumps again, or each would expire an older backup.
        let has_files = !self.is_retry
            && group.has_dump(state)
            && self.save_group(state, group, Limits { skips_dumps: true, ..limits }).await.is_ok();
        let mut effects = Vec::new();
        for &volume in &group.volumes {
            let id = volume.copy.id.to_string();
            let is_separate =
                !has_files && (separate.contains(&id) || self.earlier(volume).is_none());
            self.manifest.separate.extend(is_separate.then(|| id.clone()));
            self.manifest.failed.insert(id);
            let alone = groups(state, [volume]).remove(0);
            let may_try = is_separate && !self.is_retry && group.volumes.len() > 1;
            let effect = if has_files {
                "was saved as files"
            } else if may_try && self.save_group(state, &alone, limits).await.is_ok() {
                "was saved separately"
            } else if self.carry_forward(volume) {
                "has the data of an earlier backup"
            } else {
                "is missing"
            };
            let read_at = self.manifest.saved_at.get(&volume.copy.id.to_string());
            let time = read_at.map(|at| format!(" ({})", rfc3339(*at))).unwrap_or_default();
            effects.push(format!("{} {effect}{time}", volume.copy.name));
        }
        Ok(effects.join(", "))
    }

    fn earlier(&self, volume: &Volume) -> Option<&SavedVolume> {
        let all = &self.previous.as_ref().ok()?.volumes;
        let own = all.iter().find(|saved| saved.id == volume.copy.id);
        own.or_else(|| all.iter().find(|saved| descends_from(volume, saved.id)))
    }

    /// Whether the previous backup saved a whole group, under the definition that it has now.
    fn is_up_to_date(&self, state: &ClusterState, group: &Group<'_>) -> bool {
        let Ok(previous) = &self.previous else { return false };
        group.volumes.iter().all(|volume| {
            let id = volume.copy.id.to_string();
            self.earlier(volume).is_some_and(|saved| saved.id == volume.copy.id)
                && !previous.failed.contains(&id)
                && previous
                    .saved_at
                    .get(&id)
                    .is_some_and(|at| !group.was_deployed_after(state, *at))
        })
    }

    /// Returns whether the previous backup has the volume.
    fn carry_forward(&mut self, volume: &Volume) -> bool {
        let (Some(earlier), Ok(previous)) = (self.earlier(volume).cloned(), &self.previous) else {
            return false;
        };
        if self.manifest.volumes.iter().all(|saved| saved.id != earlier.id) {
            let id = earlier.id.to_string();
            self.manifest.saved_at.extend(previous.saved_at.get(&id).map(|time| (id, *time)));
            self.manifest.volumes.push(earlier);
        }
        true
    }
}
