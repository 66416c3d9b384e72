//! Notices that a target on this node is filling up.
//!
//! A target is measured when a backup opens it, and again until the writes have ended. After that,
//! only a filling one is measured, so that disks can sleep.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use bramble_cluster::{BACKUP_TARGET_LABEL, BackupTarget, Medium};
use bramble_planner::backup::space::{TargetSpace, TargetWatch, UNUSED_AFTER, names_location};
use tokio::{task::JoinHandle, time::sleep};

use super::{
    context::{Backups, on_thread},
    error::{BackupError, Result, cannot},
    repository::Repository,
    state::TargetUse,
};

const POLL_INTERVAL: Duration = Duration::from_secs(60);
/// A target that has lost this much space since its last measurement is still being written to.
const ACTIVE_BYTES: u64 = 16 << 20;

impl Backups {
    /// Measures a target that is about to be written to.
    pub(super) async fn note_use(
        &self,
        target: &BackupTarget,
        repository: Repository,
    ) -> Result<Repository> {
        let (space, repository) =
            on_thread(move || Ok((repository.target_space(), repository))).await?;
        if let Ok(space) = space {
            let target = target.on_node(None);
            self.state.target_uses().insert(target.to_string(), TargetUse::now(space.spare));
            self.judge_space(&target, space).await;
        }
        Ok(repository)
    }

    /// Measures targets between backups, forever. Each has at most one check, so a dead share holds
    /// one thread and delays nothing.
    pub async fn watch_targets(self) -> ! {
        let filling = self.state.saved().filling.clone();
        for location in filling.into_keys() {
            self.state.target_uses().insert(location, TargetUse::now(0));
            self.state.status_changed.notify_one();
        }
        let mut checks = BTreeMap::<String, JoinHandle<()>>::new();
        loop {
            sleep(POLL_INTERVAL).await;
            checks.retain(|_, check| !check.is_finished());
            let uses = self.state.target_uses().clone();
            for (location, last) in uses {
                let Some(target) = BackupTarget::parse(&location) else { continue };
                let start = || bramble_threads::spawn(self.clone().recheck_space(target, last));
                checks.entry(location).or_insert_with(start);
            }
        }
    }

    async fn recheck_space(self, target: BackupTarget, last: TargetUse) {
        let location = target.to_string();
        let is_filling = self.state.saved().filling.contains_key(&location);
        if last.used_at.elapsed() >= UNUSED_AFTER
            || (is_filling && self.is_abandoned(&location).await)
        {
            self.state.target_uses().remove(&location);
            return self.end_filling(&location).await;
        }
        let may_sleep = self.can_be_mounted(&target).await;
        let interval = TargetWatch { is_active: last.is_active, is_filling, may_sleep }.interval();
        if interval.is_none_or(|interval| last.measured_at.elapsed() < interval) {
            return;
        }
        let measured = self.measure_target(&target).await;
        let spare = measured.as_ref().map_or(last.spare, |space| space.spare);
        let is_active = last.spare.saturating_sub(spare) >= ACTIVE_BYTES;
        self.state.target_uses().entry(location.clone()).and_modify(|current| {
            // A backup may have started during the measurement.
            if current.used_at == last.used_at {
                *current = TargetUse { measured_at: Instant::now(), spare, is_active, ..last };
            }
        });
        match measured {
            Ok(space) => self.judge_space(&target, space).await,
            Err(BackupError::NotFound(_)) if !may_sleep => self.end_filling(&location).await,
            Err(error) => tracing::debug!(%error, location, "failed to measure a backup target"),
        }
    }

    /// Whether no schedule names a location of this node. Without a leader, one may.
    async fn is_abandoned(&self, location: &str) -> bool {
        let Some(mut targets) = self.cluster.targets().await else { return false };
        for volume in self.engine.volumes().list().await {
            targets.extend(volume.labels.get(BACKUP_TARGET_LABEL).cloned());
        }
        !names_location(&targets, location, |target| self.remote_node(target) == Ok(None))
    }

    async fn measure_target(&self, target: &BackupTarget) -> Result<TargetSpace> {
        let markers = self.state.saved().markers.get(&target.to_string()).cloned();
        let repository = self.repository(target, false).await?;
        on_thread(move || {
            if let Some(markers) = markers
                && !repository.has_any(markers.keys()).map_err(cannot("read the target"))?
            {
                return Err(BackupError::Unavailable("its disk is not mounted".to_owned()));
            }
            repository.target_space().map_err(cannot("measure the target"))
        })
        .await
    }

    async fn judge_space(&self, target: &BackupTarget, space: TargetSpace) {
        let location = target.to_string();
        let was_filling = self.state.saved().filling.contains_key(&location);
        let is_filling = space.is_filling(was_filling);
        if is_filling && !was_filling {
            let is_share = matches!(self.target_medium(target).await, Medium::Share(_));
            self.state.update(|saved| saved.filling.extend([(location, is_share)])).await;
            self.state.status_changed.notify_one();
        } else if was_filling && !is_filling {
            self.end_filling(&location).await;
        }
    }

    async fn end_filling(&self, location: &str) {
        self.state.update(|saved| saved.filling.retain(|other, _| other != location)).await;
        self.state.status_changed.notify_one();
    }
}
