//! Stopping a volume's containers while its files are replaced.

use std::time::Duration;

use bramble_containers::HeldVolume;
use bramble_engine::Id;
use tokio::time::timeout;

use super::{
    context::Backups,
    error::{BackupError, Result, cannot},
};

const STOP_TIMEOUT: Duration = Duration::from_secs(120);

/// The standalone containers that were stopped. Services replace their own tasks.
#[derive(Debug, Default)]
pub(super) struct StoppedContainers(Vec<Id>);

impl StoppedContainers {
    /// Stops everything that uses the volume. Call [`Self::restart`] even if this fails.
    pub(super) async fn stop(&mut self, backups: &Backups, held: &HeldVolume) -> Result<()> {
        let (users, name) = (held.users().await, held.name());
        let mut standalone = backups.engine.list();
        standalone.retain(|it| users.contains(&it.state.run) && it.is_running());
        if let Some(container) = standalone.iter().find(|it| it.host.auto_remove) {
            return Err(BackupError::Conflict(format!(
                "container {} uses volume {name} and was started with --rm, so it cannot be \
                 restarted: stop it first",
                container.name
            )));
        }
        for task in backups.cluster.tasks() {
            if users.contains(&task.container) {
                backups.cluster.stop_task(task.id).await?;
            }
        }
        for container in standalone {
            self.0.push(container.id);
            let stopped = Box::pin(backups.engine.stop(container.id, None, None)).await;
            stopped.map_err(cannot(format!("stop container {}", container.name)))?;
        }
        timeout(STOP_TIMEOUT, held.is_unused()).await.map_err(|_| {
            BackupError::Unavailable(format!("timed out stopping the containers of volume {name}"))
        })
    }

    /// Starts the containers again. The volume must no longer be held.
    pub(super) async fn restart(self, backups: &Backups) {
        for id in self.0 {
            if let Err(error) = Box::pin(backups.engine.start(id)).await {
                tracing::warn!(%id, %error, "failed to restart a container after a restore");
            }
        }
    }
}

/// Fails if a running container uses the volume.
pub(super) async fn require_unused(backups: &Backups, held: &HeldVolume) -> Result<()> {
    let users = held.users().await;
    if users.is_empty() {
        return Ok(());
    }
    let tasks = backups.cluster.tasks().into_iter().filter(|it| users.contains(&it.container));
    let standalone = backups.engine.list().into_iter().filter(|it| users.contains(&it.state.run));
    let names: Vec<_> =
        tasks.map(|it| it.service).chain(standalone.map(|it| it.name.clone())).collect();
    Err(BackupError::Conflict(format!(
        "volume {} is in use by {}: add --stop to stop and restart its containers",
        held.name(),
        names.join(", ")
    )))
}
