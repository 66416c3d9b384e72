//! Reports and accepts backups that shrank sharply.
//!
//! The target decides, because it has the sizes and applies retention. The volume's node reports the
//! result, so that the warning ends with the volume or its schedule.

use std::time::Duration;

use bramble_cluster::{BackupRule, BackupTarget, VolumeId};
use bramble_planner::backup::Shrinkage;
use tokio::time::timeout;

use super::{
    context::{Backups, on_thread},
    error::{BackupError, Result, cannot},
    source::Source,
};

/// Long enough for a disk to spin up.
const CHECK_TIMEOUT: Duration = Duration::from_secs(20);

impl Backups {
    /// The drop in size that suspends the retention of a series in a target of this node. With
    /// `accepts`, it accepts the drop first.
    pub async fn check_shrinkage(
        &self,
        target: &BackupTarget,
        series: VolumeId,
        accepts: bool,
    ) -> Result<Option<Shrinkage>> {
        let repository = self.repository(target, false).await?;
        on_thread(move || {
            if accepts {
                repository
                    .accept_shrinkage(series)
                    .map_err(cannot("accept the smaller backups"))?;
            }
            repository.shrinkage(series).map_err(cannot("compare the sizes of the backups"))
        })
        .await
    }

    /// Accepts that the stored backups of a volume have shrunk, so that its retention resumes.
    pub async fn accept_shrinkage(&self, name: &str) -> Result<()> {
        let source = self.unlocked_source(name).await?;
        let rule = BackupRule::of(&source.labels)
            .map_err(|error| BackupError::Invalid(error.to_string()))?;
        let rule = rule.ok_or_else(|| {
            BackupError::Conflict(format!("volume {name} has no backup schedule"))
        })?;
        self.update_shrinkage(&source, &rule.target, true).await
    }

    /// Updates a volume's warning after a backup. It stays as it is if the target does not respond.
    pub(super) async fn review_shrinkage(&self, source: &Source, target: &BackupTarget) {
        if let Err(error) = self.update_shrinkage(source, target, false).await {
            tracing::debug!(volume = source.name, %error, "failed to compare backup sizes");
        }
    }

    async fn update_shrinkage(
        &self,
        source: &Source,
        target: &BackupTarget,
        accepts: bool,
    ) -> Result<()> {
        let node = self.receiver(target)?;
        let check = self.cluster.check_shrinkage(node, target, source.series, accepts);
        let found = timeout(CHECK_TIMEOUT, check).await.map_err(cannot("list the backups"))??;
        let update = self.state.update(|saved| {
            saved.shrunk.remove(&source.name);
            saved.shrunk.extend(found.map(|shrinkage| (source.name.clone(), shrinkage)));
        });
        update.await;
        self.state.status_changed.notify_one();
        Ok(())
    }
}
