//! Creates containers and their root file systems, and cleans up after them.

use std::{io, net::IpAddr, path::PathBuf};

use bramble_cluster::{ContainerId, Digest, chain};
use bramble_containers::{
    CreateError, NetworkMode, OwnNetwork, Owner, QuotaError, Supervisor, limit_size, logs::LogStore,
};
use bramble_images::{ImageStore, RootfsError};
use bramble_network::RESOLVER_INSIDE;
use bramble_threads::blocking;

use crate::{
    host_config::{HostConfig, InvalidConfig},
    request::Workload,
};

/// The prefix of a task's root file system in the image store.
pub const TASK_ROOTFS: &str = "task-";
/// The prefix for containers of [`Owner::Build`], which a new daemon removes.
pub const BUILD_ROOTFS: &str = "build-";

/// A container could not be prepared.
#[derive(Debug, thiserror::Error)]
pub enum PrepareError {
    /// Its configuration is invalid.
    #[error(transparent)]
    Invalid(#[from] InvalidConfig),
    /// Its root file system could not be mounted.
    #[error(transparent)]
    Rootfs(#[from] RootfsError),
    /// Its size could not be limited.
    #[error(transparent)]
    Quota(#[from] QuotaError),
    /// Its bundle could not be written.
    #[error(transparent)]
    Create(#[from] CreateError),
}

/// The supervisor and the image store of this node. Clones share them.
#[derive(Debug, Clone)]
pub struct Runtime {
    /// The supervisor.
    pub supervisor: Supervisor,
    /// The image store.
    pub images: ImageStore,
}

impl Runtime {
    /// Mounts a root file system, or returns the mounted one. A persistent one survives a reboot.
    pub async fn mount(
        &self,
        name: &str,
        image: Digest,
        is_persistent: bool,
    ) -> Result<PathBuf, RootfsError> {
        match is_persistent {
            true => self.images.mount_persistent(name, image).await,
            false => self.images.mount(name, image).await,
        }
    }

    /// Mounts a new root file system and applies its size limit.
    pub async fn create_rootfs(
        &self,
        name: &str,
        image: Digest,
        is_persistent: bool,
        host: &HostConfig,
    ) -> Result<PathBuf, PrepareError> {
        let bytes = host.storage_bytes()?;
        let rootfs = self.mount(name, image, is_persistent).await?;
        limit_size(self.images.writable_directories(name), bytes).await?;
        Ok(rootfs)
    }

    /// Creates a container, which the supervisor can then start.
    pub async fn create(&self, workload: Workload) -> Result<(), PrepareError> {
        self.supervisor.create(workload.request()?).await?;
        // A standalone container has its own record.
        if workload.owner.task().is_some() {
            let (layout, id) = (self.supervisor.layout(), workload.id);
            let failed = |source: io::Error| CreateError::File { path: layout.bundle(id), source };
            workload.spec.save(layout, id).map_err(failed)?;
        }
        // Older releases accepted any syslog options, and such containers must still start.
        let destination =
            workload.spec.host.log_destination(&workload.log_source).unwrap_or_else(|error| {
                tracing::warn!(id = %workload.id, %error, "ignoring the container's log driver");
                None
            });
        let log = workload.log.unwrap_or_else(|| self.supervisor.layout().log(workload.id));
        let logs = self.logs();
        let register = move || {
            logs.register(&log, destination)
                .map_err(|source| CreateError::File { path: log, source })
        };
        Ok(blocking(register).await?)
    }

    /// The saved logs of this node.
    pub fn logs(&self) -> LogStore {
        LogStore::new(self.supervisor.layout())
    }

    /// Finishes forwarding a log and removes its saved part. Logs a failure.
    pub async fn remove_log(&self, log: PathBuf) {
        let logs = self.logs();
        logs.drain(&log).await;
        if let Err(error) = blocking(move || logs.remove(&log)).await {
            tracing::warn!(%error, "failed to remove a saved log");
        }
    }

    /// Kills a container if it runs, and removes its bundle and anonymous volumes. Logs a failure.
    pub async fn remove(&self, id: ContainerId) {
        let log = self.supervisor.layout().log(id);
        // A log from before a reboot has no ring, and stays until its task is deleted.
        if log.exists() {
            self.remove_log(log).await;
        }
        if let Err(error) = self.supervisor.remove(id).await {
            tracing::warn!(%id, error = chain(&error), "failed to remove a container");
        }
    }

    /// Removes the containers that an earlier daemon created for these owners but did not start.
    pub async fn remove_unstarted(&self, is_selected: impl Fn(Owner) -> bool) {
        for (id, owner) in self.supervisor.unstarted() {
            if is_selected(owner) {
                self.remove(id).await;
            }
        }
    }

    /// Removes root file systems by name. Logs failures.
    pub async fn remove_rootfs(&self, names: Vec<String>) {
        for name in names {
            if let Err(error) = self.images.unmount(&name).await {
                tracing::warn!(name, error = chain(&error), "failed to remove a root file system");
            }
        }
    }
}

/// A container's own network namespace. With an address, the container uses the node's DNS server.
pub fn own_network(namespace: PathBuf, ip: Option<IpAddr>) -> NetworkMode {
    NetworkMode::Own(OwnNetwork { namespace, ip, resolver: ip.map(|_| RESOLVER_INSIDE.into()) })
}
