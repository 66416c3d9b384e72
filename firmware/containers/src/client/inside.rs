//! Looking into containers, from the daemon's side. None of it disturbs the keeper.

use std::{io, path::PathBuf};

use bramble_cluster::ContainerId;
use bramble_threads::spawn_blocking;

use super::Keeper;
use crate::{
    ContainerRoot, ContainerState, Layout, Process, Usage, processes, root,
    runtime_spec::RuntimeSpec, usage,
};

impl Keeper {
    /// What a container sees as `/`, with its volumes, whether it runs or not.
    pub async fn root(&self, id: impl Into<ContainerId>) -> io::Result<ContainerRoot> {
        let id = id.into();
        let pid = self.pid(id);
        self.blocking(move |layout| match pid.map(root::of_running) {
            Some(Ok(root)) => Ok(root),
            // It has ended meanwhile.
            Some(Err(_)) | None => root::of_ended(layout, id),
        })
        .await?
    }

    /// Where a container's root file system is mounted on the board, without its volumes.
    pub async fn rootfs(&self, id: impl Into<ContainerId>) -> io::Result<PathBuf> {
        Ok(self.spec(id.into()).await?.rootfs().to_owned())
    }

    /// The user and the group that a container's program began as.
    pub async fn user(&self, id: impl Into<ContainerId>) -> io::Result<(u32, u32)> {
        let spec = self.spec(id.into()).await?;
        Ok(spec.process().map_or((0, 0), |process| (process.user().uid(), process.user().gid())))
    }

    /// The processes of a container.
    pub async fn processes(&self, id: impl Into<ContainerId>) -> Vec<Process> {
        let id = id.into();
        self.blocking(move |layout| processes::list(layout, id)).await.unwrap_or_default()
    }

    /// What a container uses; nothing if it does not run.
    pub async fn usage(&self, id: impl Into<ContainerId>) -> Usage {
        let id = id.into();
        let Some(pid) = self.pid(id) else { return Usage::default() };
        self.blocking(move |layout| usage::look(layout, id, pid)).await.unwrap_or_default()
    }

    fn pid(&self, id: ContainerId) -> Option<u32> {
        match self.shared.containers.borrow().get(&id)?.state {
            ContainerState::Running { pid, .. } => Some(pid),
            _ => None,
        }
    }

    async fn spec(&self, id: ContainerId) -> io::Result<RuntimeSpec> {
        self.blocking(move |layout| RuntimeSpec::load(layout, id)).await?
    }

    async fn blocking<T: Send + 'static>(
        &self,
        act: impl FnOnce(&Layout) -> T + Send + 'static,
    ) -> io::Result<T> {
        let layout = self.layout().clone();
        spawn_blocking(move || act(&layout)).await.map_err(io::Error::other)
    }
}
