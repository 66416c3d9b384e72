//! Inspects containers from the daemon, without involving the supervisor.

use std::{collections::BTreeMap, io, path::PathBuf};

use bramble_cluster::ContainerId;

use super::Supervisor;
use crate::{
    ContainerRoot, ContainerState, Counters, Layout, Process, Usage, processes, root,
    runtime_spec::RuntimeSpec, usage,
};

impl Supervisor {
    /// A container's root directory including its volumes, whether or not it is running.
    pub async fn root(&self, id: impl Into<ContainerId>) -> io::Result<ContainerRoot> {
        let id = id.into();
        let pid = self.pid(id);
        self.blocking(move |layout| match pid.map(root::of_running) {
            Some(Ok(root)) => Ok(root),
            // It may have exited in the meantime.
            Some(Err(_)) | None => root::of_exited(layout, id),
        })
        .await
    }

    /// Where a container's root file system is mounted on the node, without its volumes.
    pub async fn rootfs(&self, id: impl Into<ContainerId>) -> io::Result<PathBuf> {
        let id = id.into();
        self.blocking(move |layout| Ok(RuntimeSpec::load(layout, id)?.rootfs().to_owned())).await
    }

    /// The processes of a container.
    pub async fn processes(&self, id: impl Into<ContainerId>) -> Vec<Process> {
        let id = id.into();
        self.blocking(move |layout| processes::list(layout, id)).await
    }

    /// A container's resource usage; all zero if it is not running.
    pub async fn usage(&self, id: impl Into<ContainerId>) -> Usage {
        let id = id.into();
        let Some(pid) = self.pid(id) else { return Usage::default() };
        self.blocking(move |layout| usage::sample(layout, id, pid)).await
    }

    /// How many processes of each container the kernel has killed for lack of memory.
    pub async fn oom_kills(&self, ids: Vec<ContainerId>) -> BTreeMap<ContainerId, u64> {
        self.blocking(move |layout| usage::oom_kills(layout, &ids)).await
    }

    /// The CPU time and memory of several containers.
    pub async fn counters(&self, ids: Vec<ContainerId>) -> BTreeMap<ContainerId, Counters> {
        if ids.is_empty() {
            return BTreeMap::new();
        }
        self.blocking(move |layout| usage::counters(layout, &ids)).await
    }

    /// Waits until a container exits or fails to start; `None` if it or the supervisor is gone.
    pub async fn wait(&self, id: ContainerId) -> Option<ContainerState> {
        let mut containers = self.containers();
        let all = containers
            .wait_for(|all| !all.get(&id).is_some_and(|it| it.state.is_live()))
            .await
            .ok()?;
        all.get(&id).map(|container| container.state.clone())
    }

    pub(super) fn pid(&self, id: ContainerId) -> Option<u32> {
        match self.shared.containers.borrow().get(&id)?.state {
            ContainerState::Running { pid, .. } => Some(pid),
            _ => None,
        }
    }

    /// Runs blocking work that needs the layout.
    pub(super) async fn blocking<T: Send + 'static>(
        &self,
        action: impl FnOnce(&Layout) -> T + Send + 'static,
    ) -> T {
        let layout = self.layout().clone();
        bramble_threads::blocking(move || action(&layout)).await
    }
}
