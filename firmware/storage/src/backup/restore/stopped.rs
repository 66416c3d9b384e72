//! Stopping a volume's containers while its files are replaced.

use std::{fs, sync::Arc, time::Duration};

use bramble_cluster::operation::RestoreSource;
use bramble_containers::LockedVolume;
use bramble_durable::if_exists;
use bramble_engine::Container;
use tokio::time::timeout;

use super::StagedVolume;
use crate::{
    backup::{
        context::Backups,
        error::{BackupError, Result, cannot},
    },
    deletion::{Reason, delete_file},
};

const STOP_TIMEOUT: Duration = Duration::from_secs(120);
/// Lists the standalone containers to restart. Services replace their own tasks.
const STOPPED: &str = "stopped";

impl Backups {
    /// Shuts down the tasks that use a volume, and returns the standalone containers that do.
    pub(in crate::backup) async fn stop_tasks(
        &self,
        held: &LockedVolume,
    ) -> Result<Vec<Arc<Container>>> {
        let users = held.users().await;
        let name = held.name();
        let mut standalone = self.engine.list();
        standalone
            .retain(|container| users.contains(&container.state.run) && container.is_running());
        if let Some(container) = standalone.iter().find(|container| container.host.auto_remove) {
            return Err(BackupError::Conflict(format!(
                "container {} uses volume {name} and was started with --rm, so it cannot be \
                 restarted: stop it first",
                container.name
            )));
        }
        for task in self.cluster.tasks() {
            if users.contains(&task.container) {
                self.cluster.stop_task(task.id).await?;
            }
        }
        Ok(standalone)
    }

    pub(in crate::backup) async fn wait_until_unused(held: &LockedVolume) -> Result<()> {
        let name = held.name();
        timeout(STOP_TIMEOUT, held.wait_until_unused()).await.map_err(|_| {
            BackupError::Conflict(format!("timed out stopping the containers of volume {name}"))
        })
    }
}

impl StagedVolume {
    /// Fails if a running container uses the volume.
    pub async fn require_unused(&self) -> Result<()> {
        let (backups, name) = (&self.backups, &self.part.name);
        let users = backups.engine.supervisor().volume_users(name, self.directory.clone()).await;
        if users.is_empty() {
            return Ok(());
        }
        let tasks =
            backups.cluster.tasks().into_iter().filter(|task| users.contains(&task.container));
        let mut names: Vec<_> = tasks.map(|task| task.service).collect();
        let standalone = backups.engine.list().into_iter();
        names.extend(
            standalone
                .filter(|other| users.contains(&other.state.run))
                .map(|other| other.name.clone()),
        );
        Err(BackupError::Conflict(format!(
            "volume {name} is in use by {}: add --stop to stop and restart its containers",
            names.join(", ")
        )))
    }

    pub(super) async fn stop_users(&self, held: &LockedVolume) -> Result<()> {
        let backups = &self.backups;
        for container in backups.stop_tasks(held).await? {
            let list = format!("{}{}\n", self.stopped().await?, container.id);
            self.on_disk("record the stopped containers", move |staging| {
                bramble_durable::write(&staging.file(STOPPED), list.as_bytes())
            })
            .await?;
            if self.is_local() {
                backups.set_pending_start(&container.id.to_string(), true).await;
            }
            let stopped = Box::pin(backups.engine.stop(container.id, None, None)).await;
            stopped.map_err(cannot(format!("stop container {}", container.name)))?;
        }
        Backups::wait_until_unused(held).await
    }

    /// The volume must no longer be held.
    pub(super) async fn restart_users(&self) -> Result<()> {
        let (engine, mut result) = (&self.backups.engine, Ok(()));
        for id in self.stopped().await?.lines() {
            let Ok(container) = engine.find(id) else { continue };
            let started = Box::pin(engine.start(container.id)).await;
            if self.is_local() {
                self.backups.set_pending_start(id, false).await;
            }
            if let Err(error) = started {
                result = Err(cannot(format!("restart container {}", container.name))(error));
            }
        }
        result
    }

    /// Keeps a later job from starting containers that a user has stopped since.
    pub(super) async fn forget_users(&self) -> Result<()> {
        self.on_disk("record the restarted containers", |staging| match staging.has(STOPPED)? {
            true => delete_file(&staging.file(STOPPED), Reason::Scratch),
            false => Ok(()),
        })
        .await
    }

    /// Whether it belongs to no operation, so that nothing resumes it after a restart.
    const fn is_local(&self) -> bool {
        self.key.is_none() && !matches!(self.part.source, RestoreSource::Checkpoint(_))
    }

    async fn stopped(&self) -> Result<String> {
        self.on_disk("list the stopped containers", |staging| {
            Ok(if_exists(fs::read_to_string(staging.file(STOPPED)))?.unwrap_or_default())
        })
        .await
    }
}
