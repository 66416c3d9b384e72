//! Removes containers and their resources.

use std::path::PathBuf;

use bramble_cluster::chain;

use crate::{
    container::{Container, Phase},
    engine::Engine,
    error::EngineError,
    event::Event,
    id::Id,
    wait::Condition,
};

impl Engine {
    /// Removes a container. `is_forced` kills a running one, and `with_volumes` also removes its
    /// anonymous volumes.
    ///
    /// # Errors
    /// If it is running without `is_forced`, or a resource cannot be removed.
    pub async fn remove(
        &self,
        id: Id,
        is_forced: bool,
        with_volumes: bool,
    ) -> Result<(), EngineError> {
        let mut guard = self.lock(id).await?;
        let container = self.get(id)?;
        let is_restarting = container.state.phase == Phase::Restarting;
        if container.is_running() || (is_restarting && !is_forced) {
            if !is_forced {
                let (status, name) = (container.state.status(), &container.name);
                let advice = match status {
                    "paused" => "unpause and then stop",
                    _ => "stop",
                };
                return Err(EngineError::Conflict(format!(
                    "cannot remove container \"{name}\": container is {status}: {advice} the container \
                     before removing or force remove"
                )));
            }
            drop(guard);
            let removal = self.wait(id, Condition::Removed)?;
            let exited = self.wait(id, Condition::NextExit)?;
            match self.kill(id, 9).await {
                Err(EngineError::Conflict(_)) | Ok(()) => {}
                Err(error) => return Err(error),
            }
            exited.await;
            if container.host.auto_remove {
                removal.await;
                return Ok(());
            }
            guard = self.lock(id).await?;
        }
        let removed = self.remove_stopped(id, with_volumes).await;
        drop(guard);
        removed
    }

    /// Removes a stopped container. The caller must hold its lock.
    pub(crate) async fn remove_stopped(
        &self,
        id: Id,
        with_volumes: bool,
    ) -> Result<(), EngineError> {
        let container = self.get(id)?;
        let name = id.to_string();
        self.runtime().remove_log(self.supervisor().layout().persistent_log(&name)).await;
        let log = self.supervisor().layout().persistent_logs().join(&name);
        let (unmounted, removed) =
            tokio::join!(self.inner.runtime.images.unmount(&name), remove_directory(log));
        unmounted?;
        removed?;
        if with_volumes {
            for name in self.exclusive_anonymous_volumes(&container) {
                self.volumes().remove(&name).await?;
            }
        }
        self.remove_record(id).await?;
        self.emit(Event::of(&container, "destroy"));
        Ok(())
    }

    /// Removes the stopped containers that match the filter. Returns their IDs and the bytes
    /// reclaimed.
    pub async fn prune(&self, filter: impl Fn(&Container) -> bool) -> (Vec<Id>, u64) {
        let (mut removed, mut bytes) = (Vec::new(), 0);
        let exited = |it: &Container| matches!(it.state.phase, Phase::Created | Phase::Exited);
        for container in self.list().into_iter().filter(|it| exited(it) && filter(it)) {
            let written =
                self.inner.runtime.images.writable_layer_size(&container.id.to_string()).await;
            match self.remove(container.id, false, false).await {
                Ok(()) => {
                    removed.push(container.id);
                    bytes += written;
                }
                Err(error) => {
                    let (id, error) = (container.id, chain(&error));
                    tracing::warn!(%id, error, "failed to remove a container");
                }
            }
        }
        (removed, bytes)
    }
}

async fn remove_directory(directory: PathBuf) -> Result<(), EngineError> {
    let removed = bramble_durable::if_exists(tokio::fs::remove_dir_all(&directory).await);
    removed.map(drop).map_err(|source| EngineError::File { path: directory, source })
}
