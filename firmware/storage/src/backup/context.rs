//! The shared context of backup operations.

use std::{collections::BTreeSet, fmt, path::PathBuf, sync::Arc};

use async_trait::async_trait;
use bramble_cluster::{BackupTarget, ContainerId, NetworkMap, NodeId, TaskId, VolumeId};
use bramble_engine::Engine;
use bramble_planner::backup::{ServiceRules, Shrinkage};
use tokio::{
    net::UnixStream,
    sync::{Semaphore, oneshot},
};

use super::{
    barrier::Arrival,
    error::{BackupError, Result, cannot},
    repository::{Deposit, StoredBackup},
    spool::SpoolReader,
    state::BackupState,
};

/// Bounds the threads that slow or hung disks can occupy.
static THREADS: Semaphore = Semaphore::const_new(32);

/// The backup operations of one node. Cheap to create and to clone.
#[derive(Clone)]
pub struct Backups {
    /// The node's volumes and containers.
    pub engine: Engine,
    /// The node's persistent backup state.
    pub state: Arc<BackupState>,
    /// The rest of the cluster.
    pub cluster: Arc<dyn ClusterAccess>,
}

/// The cluster operations that backups need. This trait keeps the transport out of this crate.
#[async_trait]
pub trait ClusterAccess: Send + Sync + 'static {
    /// This node.
    fn node(&self) -> NodeId;
    /// The latest map of nodes and volumes that this node has received.
    fn map(&self) -> Arc<NetworkMap>;
    /// Whether this node is outside any cluster, so that no map will arrive.
    fn is_standalone(&self) -> bool {
        false
    }
    /// The tasks that have a container on this node.
    fn tasks(&self) -> Vec<LocalTask>;
    /// Fetches the rules for this node's volumes from the leader.
    async fn rules(&self) -> Result<ServiceRules>;
    /// The targets that the cluster's services and volumes name; `None` if they are unknown.
    async fn targets(&self) -> Option<BTreeSet<String>> {
        None
    }
    /// Fails if a change to the files of this node's volume could be lost.
    async fn check_writable(&self, id: VolumeId, name: &str) -> Result<()>;
    /// Shuts down a task, which its service then replaces.
    async fn stop_task(&self, task: TaskId) -> Result<()>;
    /// Calls [`Backups::store`] on another node.
    async fn store(
        &self,
        node: NodeId,
        deposit: Deposit,
        data: SpoolReader,
    ) -> Result<StoredBackup>;
    /// Calls [`Backups::check_shrinkage`] on any node.
    async fn check_shrinkage(
        &self,
        node: NodeId,
        target: &BackupTarget,
        series: VolumeId,
        accepts: bool,
    ) -> Result<Option<Shrinkage>>;
    /// Joins a socket to the result of [`Backups::serve_target`] on another node.
    async fn connect_target(
        &self,
        node: NodeId,
        target: &BackupTarget,
        engine: UnixStream,
    ) -> Result<()>;
    /// Calls [`Arrival::record`] on a backup's coordinator.
    async fn arrive(&self, coordinator: NodeId, arrival: Arrival) -> Result<bool>;
    /// Records whether a volume's backups pause its application too long to run every hour.
    async fn set_long_pauses(&self, volume: VolumeId, are_long: bool) -> Result<()>;
    /// Has the leader back up a stack. Returns `false` if the stack is busy.
    async fn back_up_stack(&self, stack: &str, target: &BackupTarget) -> Result<bool>;
}

/// A task with a container on this node.
#[derive(Debug, Clone)]
pub struct LocalTask {
    /// The task.
    pub id: TaskId,
    /// Its container.
    pub container: ContainerId,
    /// Its service's name.
    pub service: String,
}

impl Backups {
    /// The directory for unnamed temporary files.
    pub(super) fn scratch(&self) -> PathBuf {
        self.engine.supervisor().layout().data_dir().to_owned()
    }
}

impl fmt::Debug for Backups {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Backups").finish_non_exhaustive()
    }
}

/// Starts long blocking work on its own thread, because the daemon's shared pool is small.
pub(super) fn spawn_thread(work: impl FnOnce() + Send + 'static) -> Result<()> {
    let permit = THREADS.try_acquire().map_err(|_| {
        BackupError::Unavailable("too many backup operations are running on this node".to_owned())
    })?;
    let work: Box<dyn FnOnce() + Send> = Box::new(move || {
        work();
        drop(permit);
    });
    let thread = std::thread::Builder::new().name("backup".to_owned()).spawn(work);
    thread.map(drop).map_err(cannot("start a thread"))
}

/// Runs long blocking work on its own thread and waits for it.
pub(super) async fn on_thread<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    let (sender, result) = oneshot::channel();
    spawn_thread(move || drop(sender.send(work())))?;
    result.await.map_err(cannot("finish the operation"))?
}
