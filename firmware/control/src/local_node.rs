//! The interfaces to the local node and its containers.

use std::{fmt, io, net::SocketAddr, path::PathBuf, sync::Arc};

use async_trait::async_trait;
use bramble_agent::{LocalContainer, StopOptions, StopRequest};
use bramble_api_types::{overview::BootReport, trace::Finding};
use bramble_cluster::{ContainerId, Metric, NetworkMap, NodeDescription, PortConfig, TaskId};
use bramble_containers::{
    CallError, ContainerRoot, ExecIo, ExecRequest, LogEntry, LogError, LogQuery, Process, Usage,
};
use futures_util::{future::BoxFuture, stream::BoxStream};

use crate::diagnostics::Diagnostics;

/// The entries of a container log.
pub type Log = BoxStream<'static, Result<LogEntry, LogError>>;

/// The local node.
#[async_trait]
pub trait LocalNode: Diagnostics + Send + Sync + 'static {
    /// Its description and health.
    fn facts(&self) -> Facts;

    /// Waits briefly until the cluster lists the local images.
    async fn images_listed(&self);

    /// The latest network map.
    fn network_map(&self) -> Arc<NetworkMap>;

    /// Its kernel and sensor metrics.
    async fn metrics(&self) -> Vec<Metric>;

    /// Opens a TCP connection and closes it.
    async fn connect(&self, address: SocketAddr) -> io::Result<()>;

    /// How the host's firewall, if any, treats requests to a service with these ports.
    async fn firewall(&self, _ports: &[PortConfig]) -> Vec<(Finding, String)> {
        Vec::new()
    }
}

/// The containers on the node, including exited ones.
#[async_trait]
pub trait Containers: Send + Sync + 'static {
    /// Lists all containers.
    fn list(&self) -> Vec<LocalContainer>;

    /// The last tasks of stopped slots, whether or not their containers still exist.
    fn stopped_tasks(&self) -> Vec<bramble_cluster::AssignedTask>;

    /// Chooses how a task is stopped, if the leader orders that while the result is held. `None` if
    /// this node has no agent.
    fn request_stop(&self, task: TaskId, options: StopOptions) -> Option<StopRequest>;

    /// A task's log.
    fn log(&self, task: TaskId, query: LogQuery) -> Result<Log, LogError>;

    /// Starts an exec.
    async fn exec(
        &self,
        container: ContainerId,
        request: ExecRequest,
        io: ExecIo,
    ) -> Result<StartedExec, CallError>;

    /// A container's root directory, with its volumes.
    async fn root(&self, container: ContainerId) -> io::Result<ContainerRoot>;

    /// The mount point of a container's root file system, without its volumes.
    async fn rootfs(&self, container: ContainerId) -> io::Result<PathBuf>;

    /// A container's processes.
    async fn processes(&self, container: ContainerId) -> Vec<Process>;

    /// A container's resource usage.
    async fn usage(&self, container: ContainerId) -> Usage;
}

/// A running exec.
pub struct StartedExec {
    /// Its PID on the node.
    pub pid: u32,
    /// Returns its exit code when it exits.
    pub exit: BoxFuture<'static, i32>,
}

impl fmt::Debug for StartedExec {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("StartedExec").field("pid", &self.pid).finish_non_exhaustive()
    }
}

/// A node's description and health.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Facts {
    /// The description that it reports to the cluster.
    pub description: NodeDescription,
    /// The kernel's release.
    pub kernel: String,
    /// The machine as the kernel names it (`aarch64`).
    pub machine: String,
    /// `1` or `2`.
    pub cgroup_version: &'static str,
    /// Its data directory.
    pub data_dir: PathBuf,
    /// Its health warnings.
    pub problems: Vec<String>,
    /// How it booted, if it is an appliance.
    pub boot: Option<BootReport>,
}

impl Facts {
    /// Its advertised address.
    pub fn address(&self) -> String {
        let first = self.description.addresses.first();
        first.map(|address| address.ip().to_string()).unwrap_or_default()
    }
}
