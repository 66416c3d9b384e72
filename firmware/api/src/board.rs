//! What the API needs of the board that it is on.

use std::{fmt, io, net::SocketAddr, path::PathBuf, sync::Arc};

use async_trait::async_trait;
use bramble_agent::LocalContainer;
use bramble_cluster::{ContainerId, Metric, NetworkMap, NodeDescription, TaskId};
use bramble_containers::{
    CallError, ContainerRoot, ExecIo, ExecRequest, LogEntry, LogError, LogQuery, Process, Usage,
};
use futures_util::{future::BoxFuture, stream::BoxStream};
use serde_json::Value;
use tokio::io::AsyncRead;

use crate::Diagnostics;

/// A file on its way in.
pub type Archive = Box<dyn AsyncRead + Send + Unpin + 'static>;

/// What a container wrote, entry by entry.
pub type Log = BoxStream<'static, Result<LogEntry, LogError>>;

/// The board itself.
#[async_trait]
pub trait Board: Diagnostics + Send + Sync + 'static {
    /// What the board is, and how.
    fn facts(&self) -> Facts;

    /// Waits until the cluster knows of the images that are here, but not for long.
    async fn images_listed(&self);

    /// Who is where in the cluster, as this board's network knows it.
    fn network_map(&self) -> Arc<NetworkMap>;

    /// What its kernel counts and measures, and how it is.
    async fn metrics(&self) -> Vec<Metric>;

    /// Connects to a program from this board, and hangs up.
    async fn connect(&self, address: SocketAddr) -> io::Result<()>;
}

/// The containers that are on the board, ended ones included.
#[async_trait]
pub trait Containers: Send + Sync + 'static {
    /// All of them.
    fn list(&self) -> Vec<LocalContainer>;

    /// What one of them wrote.
    fn log(&self, task: TaskId, query: LogQuery) -> Result<Log, LogError>;

    /// Runs a further program in one of them.
    async fn exec(
        &self,
        container: ContainerId,
        request: ExecRequest,
        io: ExecIo,
    ) -> Result<StartedExec, CallError>;

    /// What one of them sees as `/`, with its volumes.
    async fn root(&self, container: ContainerId) -> io::Result<ContainerRoot>;

    /// Where the root file system of one is mounted, without its volumes.
    async fn rootfs(&self, container: ContainerId) -> io::Result<PathBuf>;

    /// The processes of one.
    async fn processes(&self, container: ContainerId) -> Vec<Process>;

    /// What one uses.
    async fn usage(&self, container: ContainerId) -> Usage;
}

/// A further program that runs in a container.
pub struct StartedExec {
    /// Its number on the board.
    pub pid: u32,
    /// Returns its exit code when it has ended.
    pub exit: BoxFuture<'static, i32>,
}

impl fmt::Debug for StartedExec {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("StartedExec").field("pid", &self.pid).finish_non_exhaustive()
    }
}

/// What a board is, and how.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Facts {
    /// What it says of itself to its cluster.
    pub description: NodeDescription,
    /// The kernel's release.
    pub kernel: String,
    /// The machine as the kernel names it (`aarch64`).
    pub machine: String,
    /// `1` or `2`.
    pub cgroup_version: &'static str,
    /// Where it keeps its data.
    pub data_dir: PathBuf,
    /// What is wrong with it, each in words. It works nevertheless.
    pub problems: Vec<String>,
    /// What it wrote down of its start: `phases`, `kernel_ms`, `slot`, `disk`, `board`. `null` where
    /// Bramble is not the operating system.
    pub boot: Value,
}

impl Facts {
    /// Its address as the others see it.
    pub(crate) fn address(&self) -> String {
        let first = self.description.addresses.first();
        first.map(|address| address.ip().to_string()).unwrap_or_default()
    }
}

/// The board cannot do what the API asked of it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BoardError {
    /// What was given is wrong.
    #[error("{0}")]
    Invalid(String),
    /// It is in use.
    #[error("{0}")]
    InUse(String),
    /// This kind of board cannot.
    #[error("{0}")]
    Unsupported(String),
    /// The board failed.
    #[error("{0}")]
    Failed(String),
}
